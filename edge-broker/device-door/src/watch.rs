//! Supplies `device watch` with a readable trace of the frames sent and received.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use base::{escape, lock};
use host::units::show_time;
use smol::channel::{Receiver, Sender, bounded};

/// The most trace lines buffered for a slow reader. Further ones are dropped.
const LINES_MAX: usize = 1000;

/// The running `device watch` commands.
#[derive(Default)]
pub struct Watchers {
    list: Mutex<Vec<(String, Sender<String>)>>,
    /// The length of `list`, so that each frame can check it without locking.
    count: AtomicUsize,
}

impl Watchers {
    /// Whether there are any watchers.
    pub fn is_any(&self) -> bool {
        self.count.load(Relaxed) > 0
    }

    /// Adds a watcher for the device or connection with this name.
    pub fn add(&self, name: String) -> Receiver<String> {
        let (sender, receiver) = bounded(LINES_MAX);
        let mut list = lock(&self.list);
        list.push((name, sender));
        self.count.store(list.len(), Relaxed);
        receiver
    }

    /// Sends `text` to the watchers of this device or connection, with a timestamp that shows how
    /// long an answer took.
    pub fn trace(&self, device: &str, line: &str, text: &str) {
        let time = show_time(base::wall_ms());
        let mut list = lock(&self.list);
        list.retain(|(watched, sender)| {
            if watched == device || watched == line {
                // If the channel is full, the reader is too slow and misses this line.
                let _ = sender.try_send(format!("{time}  {}  {}", escape(device), escape(text)));
            }
            !sender.is_closed()
        });
        self.count.store(list.len(), Relaxed);
    }
}
