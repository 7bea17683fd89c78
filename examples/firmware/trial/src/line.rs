//! The line between board and gateway, which loses, doubles and spoils bytes, and can be cut.
//!
//! ```text
//!  board ── TCP ──▶ up ───▶ gateway      a TCP connection, or a pseudo terminal in place of
//!        ◀───────── down ◀──             a serial cable
//! ```

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};

/// One byte in so many begins a disturbance.
const BYTES_PER_FAULT: u32 = 4000;
/// Longest piece that is lost or doubled.
const PIECE: usize = 12;

/// Both directions and their faults.
pub struct Line {
    state: Arc<State>,
    /// Address that the board's UART calls.
    pub board: SocketAddr,
    /// The end for the gateway, if it is a serial line.
    pub serial: Option<PathBuf>,
}

#[derive(Default)]
struct State {
    /// Address of the gateway's door, while it runs.
    door: Mutex<Option<String>>,
    /// The way to the gateway, while there is one.
    gateway: Mutex<Option<End>>,
    is_cut: AtomicBool,
    is_calm: AtomicBool,
    faults: AtomicU32,
}

/// The gateway's end of the line.
enum End {
    Tcp(TcpStream),
    Serial(File),
}

impl Line {
    /// A line whose faults follow from the seed.
    pub fn start(seed: u64, is_serial: bool) -> io::Result<Self> {
        let state = Arc::new(State::default());
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let board = listener.local_addr()?;
        let (master, serial) = if is_serial {
            let (master, path) = pseudo_terminal()?;
            (Some(master), Some(path))
        } else {
            (None, None)
        };
        thread::spawn({
            let state = Arc::clone(&state);
            move || -> io::Result<()> {
                let (board, _) = listener.accept()?;
                board.set_nodelay(true)?;
                let up = Faults::new(seed);
                let down = Faults::new(!seed);
                thread::spawn({
                    let (state, board) = (Arc::clone(&state), board.try_clone()?);
                    move || state.carry_down(&board, master, down)
                });
                state.carry_up(&board, up)
            }
        });
        Ok(Self {
            state,
            board,
            serial,
        })
    }

    /// Tells it at which address the gateway answers now.
    pub fn connect(&self, door: String) {
        *lock(&self.state.door) = Some(door);
    }

    /// Cuts it, and repairs it after this time.
    pub fn cut(&self, time: Duration) {
        self.state.is_cut.store(true, Ordering::Relaxed);
        if let Some(End::Tcp(stream)) = &*lock(&self.state.gateway) {
            // Closed already is as good.
            let _ = stream.shutdown(Shutdown::Both);
        }
        thread::sleep(time);
        self.state.is_cut.store(false, Ordering::Relaxed);
    }

    /// Ends the faults.
    pub fn calm(&self) {
        self.state.is_calm.store(true, Ordering::Relaxed);
    }

    /// How many pieces were lost, doubled or spoilt.
    pub fn faults(&self) -> u32 {
        self.state.faults.load(Ordering::Relaxed)
    }
}

impl State {
    fn carry_up(&self, mut board: &TcpStream, mut faults: Faults) -> io::Result<()> {
        let mut bytes = [0; 4096];
        loop {
            let len = board.read(&mut bytes)?;
            if len == 0 {
                return Ok(());
            }
            let bytes = self.pass(&bytes[..len], &mut faults);
            let end = lock(&self.gateway);
            // A line without a gateway swallows everything.
            let _ = match &*end {
                Some(End::Tcp(stream)) => (&*stream).write_all(&bytes),
                Some(End::Serial(file)) => (&*file).write_all(&bytes),
                None => Ok(()),
            };
        }
    }

    fn carry_down(&self, board: &TcpStream, serial: Option<File>, mut faults: Faults) {
        if let Some(serial) = serial {
            let from = serial.try_clone().expect("a descriptor is free");
            *lock(&self.gateway) = Some(End::Serial(serial));
            return self.copy_down(from, board, &mut faults);
        }
        loop {
            let door = lock(&self.door).clone();
            let is_cut = self.is_cut.load(Ordering::Relaxed);
            let stream = door
                .filter(|_| !is_cut)
                .and_then(|door| TcpStream::connect(door).ok());
            if let Some(stream) = stream
                && let Ok(from) = stream.try_clone()
            {
                let _ = stream.set_nodelay(true);
                *lock(&self.gateway) = Some(End::Tcp(stream));
                self.copy_down(from, board, &mut faults);
                *lock(&self.gateway) = None;
            }
            thread::sleep(Duration::from_millis(5));
        }
    }

    fn copy_down(&self, mut from: impl Read, mut board: &TcpStream, faults: &mut Faults) {
        let mut bytes = [0; 4096];
        while let Ok(len @ 1..) = from.read(&mut bytes) {
            if board.write_all(&self.pass(&bytes[..len], faults)).is_err() {
                return;
            }
        }
    }

    /// The bytes that arrive.
    fn pass(&self, bytes: &[u8], faults: &mut Faults) -> Vec<u8> {
        if self.is_cut.load(Ordering::Relaxed) {
            return Vec::new();
        }
        if self.is_calm.load(Ordering::Relaxed) {
            return bytes.to_vec();
        }
        let (bytes, count) = faults.spoil(bytes);
        self.faults.fetch_add(count, Ordering::Relaxed);
        bytes
    }
}

/// Faults of one direction.
struct Faults {
    dice: Rng,
    /// Bytes that are still to be lost.
    losing: usize,
    /// The newest bytes, to be doubled.
    recent: Vec<u8>,
}

impl Faults {
    fn new(seed: u64) -> Self {
        Self {
            dice: Rng::with_seed(seed),
            losing: 0,
            recent: Vec::new(),
        }
    }

    fn spoil(&mut self, bytes: &[u8]) -> (Vec<u8>, u32) {
        let (mut out, mut count) = (Vec::with_capacity(bytes.len()), 0);
        for byte in bytes {
            self.recent.push(*byte);
            if self.losing > 0 {
                self.losing -= 1;
                continue;
            }
            out.push(*byte);
            if self.dice.u32(..BYTES_PER_FAULT) > 0 {
                continue;
            }
            count += 1;
            let len = self.dice.usize(1..=PIECE);
            match self.dice.u8(..3) {
                0 => self.losing = len,
                1 => out.extend(&self.recent[self.recent.len().saturating_sub(len)..]),
                _ => *out.last_mut().expect("a byte was added") ^= 1 << self.dice.u8(..8),
            }
        }
        let old = self.recent.len().saturating_sub(PIECE);
        self.recent.drain(..old);
        (out, count)
    }
}

/// A serial cable: one end as a file, the other one as a path. The path stays open, so that the
/// cable outlives the gateway.
fn pseudo_terminal() -> io::Result<(File, PathBuf)> {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY)?;
    grantpt(&master)?;
    unlockpt(&master)?;
    let name = ptsname(&master, Vec::new())?;
    let path = PathBuf::from(name.to_string_lossy().into_owned());
    let other = File::options().read(true).write(true).open(&path)?;
    let mut settings = tcgetattr(&other)?;
    settings.make_raw();
    tcsetattr(&other, OptionalActions::Now, &settings)?;
    std::mem::forget(other);
    Ok((File::from(master), path))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
