//! The metrics of the device door since the start.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use firmware_client::gateway;
use serde::{Deserialize, Serialize};

/// Counters of the door.
#[derive(Default)]
pub struct Counters {
    received: AtomicU64,
    refused: AtomicU64,
    repeats: AtomicU64,
    damaged: AtomicU64,
}

/// The same for status and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceStats {
    /// Devices that are connected.
    pub connected: u64,
    /// Messages that came, each once.
    pub received: u64,
    /// Messages that were refused for ever.
    pub refused: u64,
    /// Messages that came again; of sessions that ended.
    pub repeats: u64,
    /// Frames that were damaged on the line; of sessions that ended.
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

    /// Adds the counters of a session that ended.
    pub fn add(&self, of_session: &gateway::Counters) {
        self.repeats.fetch_add(of_session.repeats, Relaxed);
        self.damaged.fetch_add(of_session.damaged, Relaxed);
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
