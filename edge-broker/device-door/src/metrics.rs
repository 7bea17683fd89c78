//! The metrics of the device door since the start.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde::{Deserialize, Serialize};

/// Counters of the door.
#[derive(Default)]
pub struct Counters {
    received: AtomicU64,
    refused: AtomicU64,
    repeats: AtomicU64,
    damaged: AtomicU64,
}

/// The errors of a line, as its sessions have counted them.
#[derive(Clone, Copy, Default)]
pub struct Errors {
    pub repeats: u64,
    pub damaged: u64,
}

/// The counters of the door for status and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceStats {
    /// Devices that are connected.
    pub connected: u64,
    /// Messages that came, each once.
    pub received: u64,
    /// Messages that were refused for ever.
    pub refused: u64,
    /// Messages that came again.
    pub repeats: u64,
    /// Frames that were damaged on the line.
    pub damaged: u64,
}

impl Counters {
    /// One more message came.
    pub fn received(&self) {
        self.received.fetch_add(1, Relaxed);
    }

    /// One more was refused.
    pub fn refused(&self) {
        self.refused.fetch_add(1, Relaxed);
    }

    /// Adds what the sessions of a line have counted since `before`.
    pub fn add(&self, before: Errors, now: Errors) {
        let repeats = now.repeats - before.repeats;
        self.repeats.fetch_add(repeats, Relaxed);
        let damaged = now.damaged - before.damaged;
        self.damaged.fetch_add(damaged, Relaxed);
    }

    /// All of them.
    pub fn stats(&self, connected: usize) -> DeviceStats {
        DeviceStats {
            connected: connected as u64,
            received: self.received.load(Relaxed),
            refused: self.refused.load(Relaxed),
            repeats: self.repeats.load(Relaxed),
            damaged: self.damaged.load(Relaxed),
        }
    }
}
