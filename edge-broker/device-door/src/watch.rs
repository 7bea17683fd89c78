//! `device watch`: what is said on the lines, as people read it.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use door::{escape, lock};
use host::units::show_time;
use smol::channel::{Receiver, Sender, bounded};

/// Lines that wait for a slow reader; what comes after them is left out.
const LINES_MAX: usize = 1000;

/// Everybody who watches.
#[derive(Default)]
pub struct Watchers {
    list: Mutex<Vec<(String, Sender<String>)>>,
    /// How many, to be looked at for each frame.
    count: AtomicUsize,
}

impl Watchers {
    /// Whether somebody watches at all.
    pub fn is_any(&self) -> bool {
        self.count.load(Relaxed) > 0
    }

    /// Watches a device, or a line by its name.
    pub fn add(&self, what: String) -> Receiver<String> {
        let (sender, receiver) = bounded(LINES_MAX);
        let mut list = lock(&self.list);
        list.push((what, sender));
        self.count.store(list.len(), Relaxed);
        receiver
    }

    /// Tells those who watch this device or this line. The times show how long an answer took.
    pub fn tell(&self, device: &str, line: &str, text: &str) {
        let time = show_time(door::wall_ms());
        let mut list = lock(&self.list);
        list.retain(|(what, sender)| {
            if what == device || what == line {
                // Full, the reader is too slow.
                let _ = sender.try_send(format!("{time}  {}  {}", escape(device), escape(text)));
            }
            !sender.is_closed()
        });
        self.count.store(list.len(), Relaxed);
    }
}
