//! A TCP relay that makes a far, slow or bad link of this machine, and counts its bytes.
//! A test can take the link down, or let a connection fall silent.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak, mpsc};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use fastrand::Rng;

/// Bytes that a modem takes before it delivers them, for each connection; the kernel doubles it.
const MODEM_QUEUE_BYTES: usize = 4 << 10;
const PACKET_BYTES: usize = 1_400;
/// Pieces in flight in one direction of a far link: 64 MB, more than any link here holds.
const PIECES_MAX: usize = 1_024;

/// The kind of link.
pub enum Link {
    /// It has this round trip, and no limit of its rate.
    Far(Duration),
    /// It delivers so many bytes a second and lets senders wait. All connections share the way
    /// there; the way back is quick.
    Modem(u32),
    /// It holds some pieces back, and ends some connections in the middle of an exchange. The last
    /// piece may still arrive: a commit whose answer is lost.
    Bad(Rng),
}

/// A running relay; it ends with the process, or when it is stopped.
#[derive(Clone)]
pub struct Relay {
    pub address: SocketAddr,
    listener: Arc<TcpListener>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    bytes: AtomicU64,
    /// The count of bytes at which a connection falls silent; 0 if none is to.
    silent_at: AtomicU64,
    connections: Mutex<Connections>,
}

#[derive(Default)]
struct Connections {
    is_down: bool,
    passed: u64,
    refused: u64,
    open: Vec<Weak<Connection>>,
}

struct Connection {
    /// The caller's socket, and the one to the server.
    ends: [TcpStream; 2],
    is_silent: AtomicBool,
}

/// Passes one piece on, and says whether the connection goes on.
type Carrier = Box<dyn FnMut(&[u8]) -> bool + Send>;

impl Relay {
    /// Listens at `address` and passes everything on to `to`.
    pub fn start(address: SocketAddr, to: SocketAddr, mut link: Link) -> Relay {
        let listener = Arc::new(TcpListener::bind(address).expect("the relay's port"));
        if let Link::Modem(_) = link {
            // Before a connection comes: its window follows from it.
            rustix::net::sockopt::set_socket_recv_buffer_size(&listener, MODEM_QUEUE_BYTES)
                .unwrap();
        }
        let shared = Arc::<Shared>::default();
        let relay = Relay {
            address,
            listener: listener.clone(),
            shared: shared.clone(),
        };
        let free_at = Arc::new(Mutex::new(Instant::now()));
        spawn(move || {
            let callers = listener.incoming().map_while(Result::ok);
            for connection in callers.filter_map(|near| shared.connect(near, to)) {
                for (from, line) in [(0, Some(free_at.clone())), (1, None)] {
                    let to = connection.ends[1 - from].try_clone().unwrap();
                    to.set_nodelay(true).unwrap();
                    let (carrier, piece) = (link.carrier(to, line), vec![0; link.piece_bytes()]);
                    let (connection, shared) = (connection.clone(), shared.clone());
                    spawn(move || connection.pass(from, piece, carrier, &shared));
                }
            }
        });
        relay
    }

    /// Bytes passed so far, both ways.
    pub fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// The number of connections that were passed on so far.
    pub fn connections(&self) -> u64 {
        self.shared.connections.lock().unwrap().passed
    }

    /// The number of callers that were turned away while the link was down.
    pub fn refusals(&self) -> u64 {
        self.shared.connections.lock().unwrap().refused
    }

    /// Closes every connection, and each new one until [`Relay::bring_up`].
    pub fn take_down(&self) {
        let mut connections = self.shared.connections.lock().unwrap();
        connections.is_down = true;
        let open = connections.open.iter().filter_map(Weak::upgrade);
        open.for_each(|connection| connection.close());
    }

    /// Closes every connection, and frees the port.
    pub fn stop(&self) {
        self.take_down();
        rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both).unwrap();
    }

    /// Passes new connections on again.
    pub fn bring_up(&self) {
        self.shared.connections.lock().unwrap().is_down = false;
    }

    /// After so many more bytes, the connection that carries them loses everything in both
    /// directions, and neither end is told: a router has forgotten it. New connections work.
    pub fn cut_silently_after(&self, bytes: u64) {
        let at = self.bytes() + bytes.max(1);
        self.shared.silent_at.store(at, Ordering::Relaxed);
    }

    /// Whether the silent cut that was asked for has happened.
    pub fn has_cut(&self) -> bool {
        self.shared.silent_at.load(Ordering::Relaxed) == 0
    }
}

impl Shared {
    fn connect(&self, near: TcpStream, to: SocketAddr) -> Option<Arc<Connection>> {
        let mut connections = self.connections.lock().unwrap();
        if connections.is_down {
            connections.refused += 1;
            return None;
        }
        let connection = Arc::new(Connection {
            ends: [near, TcpStream::connect(to).ok()?],
            is_silent: AtomicBool::new(false),
        });
        connections.passed += 1;
        connections.open.retain(|one| one.strong_count() > 0);
        connections.open.push(Arc::downgrade(&connection));
        Some(connection)
    }

    /// Counts a piece, and says whether the silent cut falls on it.
    fn count(&self, bytes: u64) -> bool {
        let order = Ordering::Relaxed;
        let total = self.bytes.fetch_add(bytes, order) + bytes;
        let spend = |at: u64| (1..=total).contains(&at).then_some(0);
        self.silent_at.try_update(order, order, spend).is_ok()
    }
}

impl Link {
    fn piece_bytes(&self) -> usize {
        match self {
            Link::Far(_) => 64 << 10,
            Link::Modem(_) => PACKET_BYTES,
            Link::Bad(_) => 4 << 10,
        }
    }

    /// One direction. The way there has `free_at`, the time when a modem has delivered all.
    fn carrier(&mut self, mut to: TcpStream, free_at: Option<Arc<Mutex<Instant>>>) -> Carrier {
        match *self {
            Link::Far(round_trip) => delayed(to, round_trip / 2),
            Link::Modem(bytes_per_s) => Box::new(move |piece| {
                if let Some(free_at) = &free_at {
                    let mut free_at = free_at.lock().unwrap();
                    let takes = Duration::from_secs(piece.len() as u64) / bytes_per_s;
                    let over = (*free_at).max(Instant::now()) + takes;
                    *free_at = over;
                    drop(free_at);
                    sleep(over.saturating_duration_since(Instant::now()));
                }
                to.write_all(piece).is_ok()
            }),
            Link::Bad(ref mut rng) => {
                let mut rng = rng.fork();
                Box::new(move |piece| {
                    let fate = rng.u32(..100);
                    if fate < 3 {
                        sleep(Duration::from_millis(rng.u64(20..600)));
                    }
                    fate != 3 && to.write_all(piece).is_ok() && fate != 4
                })
            }
        }
    }
}

fn delayed(mut to: TcpStream, delay: Duration) -> Carrier {
    let (sender, pieces) = mpsc::sync_channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    spawn(move || {
        pieces.iter().try_for_each(|(due, piece)| {
            sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&piece)
        })
    });
    Box::new(move |piece| sender.send((Instant::now() + delay, piece.into())).is_ok())
}

impl Connection {
    /// Carries what one end sends. When one side closes, both do, unless the connection is silent.
    fn pass(&self, from: usize, mut piece: Vec<u8>, mut carry: Carrier, shared: &Shared) {
        let is_silent = || self.is_silent.load(Ordering::Relaxed);
        while let Ok(bytes @ 1..) = (&self.ends[from]).read(&mut piece) {
            if !is_silent() && shared.count(bytes as u64) {
                self.is_silent.store(true, Ordering::Relaxed);
            }
            if !is_silent() && !carry(&piece[..bytes]) {
                break;
            }
        }
        if !is_silent() {
            self.close();
        }
    }

    fn close(&self) {
        for end in &self.ends {
            let _ = end.shutdown(Shutdown::Both);
        }
    }
}
