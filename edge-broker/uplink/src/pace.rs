//! Limits the bytes in flight to a broker to what the link can carry in four seconds.
//!
//! A larger window would only queue data in sockets and modems, delaying urgent messages on other
//! connections. A smaller one would leave a high-latency link idle. The link's rate is not known in
//! advance, so it is estimated from each response:
//!
//! ```text
//! 64 kbit/s   16 kB were in flight, 2.1 s   window 32 kB    requests of  8 to  16 kB
//! 1 Mbit/s    16 kB were in flight, 0.2 s   window 330 kB   requests of 80 to 160 kB
//! LAN         16 kB were in flight, 2 ms    the configured maximum
//! ```
//!
//! This module does no I/O. The caller tracks the bytes in flight and measures the time.

use crate::Ms;

/// The target time for the link to carry one full window.
pub const WINDOW_MS: Ms = 4_000;
/// The initial window, which is 4 s at 64 kbit/s.
const WINDOW_BYTES_START: usize = 32 << 10;
const WINDOW_BYTES_MIN: usize = 8 << 10;

/// The window of one connection.
#[derive(Debug)]
pub struct Pace {
    window_bytes: usize,
}

impl Default for Pace {
    /// The window of a link about which nothing is known.
    fn default() -> Self {
        Self {
            window_bytes: WINDOW_BYTES_START,
        }
    }
}

impl Pace {
    /// Caps the window at its initial size for a new connection, which may take a different network
    /// path.
    pub fn restart(&mut self) {
        self.window_bytes = self.window_bytes.min(WINDOW_BYTES_START);
    }

    /// Halves the window, after a connection has ended with data still in flight.
    pub fn slow_down(&mut self) {
        self.window_bytes = (self.window_bytes / 2).max(WINDOW_BYTES_MIN);
    }

    /// The maximum number of bytes in flight.
    pub fn window_bytes(&self) -> usize {
        self.window_bytes
    }

    /// Estimates how long the link takes to carry `bytes`.
    pub fn way_ms(&self, bytes: usize) -> Ms {
        bytes as Ms * WINDOW_MS / self.window_bytes as Ms
    }

    /// The maximum size of a request, unless it holds only a single record.
    pub fn request_bytes_max(&self) -> usize {
        self.window_bytes.div_ceil(2)
    }

    /// The target size of a batch. The actual size depends on compression.
    pub fn batch_bytes(&self) -> usize {
        self.window_bytes / 4
    }

    /// Updates the window from a response. `bytes` were in flight once its request had been sent,
    /// and they took `way_ms` to deliver.
    ///
    /// A fast response gives a lower bound for the link's rate, and a slow one gives an upper
    /// bound.
    pub fn learn(&mut self, bytes: usize, way_ms: Ms, window_bytes_max: usize) {
        let carried = (bytes as u64).saturating_mul(WINDOW_MS) / way_ms.max(1);
        let carried = usize::try_from(carried).unwrap_or(usize::MAX);
        let window = if way_ms > WINDOW_MS {
            self.window_bytes.min(carried)
        } else {
            self.window_bytes.max(carried)
        };
        self.window_bytes = window.min(window_bytes_max).max(WINDOW_BYTES_MIN);
    }
}
