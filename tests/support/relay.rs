//! A TCP relay that makes a far, slow or bad link of this machine, and counts its bytes.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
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

/// A running relay; it ends with the process.
pub struct Relay {
    pub address: SocketAddr,
    bytes: Arc<AtomicU64>,
}

/// Passes one piece on, and says whether the connection goes on.
type Carrier = Box<dyn FnMut(&[u8]) -> bool + Send>;

impl Relay {
    /// Listens at `address` and passes everything on to `to`.
    pub fn start(address: SocketAddr, to: SocketAddr, mut link: Link) -> Relay {
        let listener = TcpListener::bind(address).expect("the relay's port");
        if let Link::Modem(_) = link {
            // Before a connection comes: its window follows from it.
            rustix::net::sockopt::set_socket_recv_buffer_size(&listener, MODEM_QUEUE_BYTES)
                .unwrap();
        }
        let bytes = Arc::<AtomicU64>::default();
        let (counted, free_at) = (bytes.clone(), Arc::new(Mutex::new(Instant::now())));
        spawn(move || {
            for near in listener.incoming().map_while(Result::ok) {
                let Ok(far) = TcpStream::connect(to) else {
                    continue;
                };
                for (from, to, line) in [(&near, &far, Some(free_at.clone())), (&far, &near, None)]
                {
                    to.set_nodelay(true).unwrap();
                    let carrier = link.carrier(to.try_clone().unwrap(), line);
                    let ends = [from, to].map(|end| end.try_clone().unwrap());
                    let (piece, counted) = (vec![0; link.piece_bytes()], counted.clone());
                    spawn(move || pass(&ends, piece, carrier, &counted));
                }
            }
        });
        Relay { address, bytes }
    }

    /// Bytes passed so far, both ways.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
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

/// Carries what the first end sends. When one side closes, both do.
fn pass(ends: &[TcpStream; 2], mut piece: Vec<u8>, mut carry: Carrier, counted: &AtomicU64) {
    while let Ok(bytes @ 1..) = (&ends[0]).read(&mut piece) {
        counted.fetch_add(bytes as u64, Ordering::Relaxed);
        if !carry(&piece[..bytes]) {
            break;
        }
    }
    for end in ends {
        let _ = end.shutdown(Shutdown::Both);
    }
}
