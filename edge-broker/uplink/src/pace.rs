//! How many bytes may be on the way to a broker: what the link carries in four seconds.
//!
//! More would only lie in sockets and modems, in front of an alarm of another connection; less
//! would let a far link run empty. Nobody tells the rate of a link, so each answer does:
//!
//! ```text
//! 64 kbit/s   16 kB were on the way, 2.1 s   window 32 kB    requests of  8 to  16 kB
//! 1 Mbit/s    16 kB were on the way, 0.2 s   window 330 kB   requests of 80 to 160 kB
//! LAN         16 kB were on the way, 2 ms    the configured maximum
//! ```
//!
//! Pure arithmetic. The caller knows what is on the way, and how long it took.

use crate::Ms;

/// How long the link may take for all that is on the way.
pub const WINDOW_MS: Ms = 4_000;
/// Before anything is known: 4 s of 64 kbit/s.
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
    /// A new connection begins carefully: its way may be another one.
    pub fn restart(&mut self) {
        self.window_bytes = self.window_bytes.min(WINDOW_BYTES_START);
    }

    /// Halves the window, because a connection ended before it had carried all that was on the way.
    pub fn slow_down(&mut self) {
        self.window_bytes = (self.window_bytes / 2).max(WINDOW_BYTES_MIN);
    }

    /// Bytes that may be on the way together.
    pub fn window_bytes(&self) -> usize {
        self.window_bytes
    }

    /// How long the link takes for so many bytes, as far as that is known.
    pub fn way_ms(&self, bytes: usize) -> Ms {
        bytes as Ms * WINDOW_MS / self.window_bytes as Ms
    }

    /// Bytes of one request at most, unless it is a single record.
    pub fn request_bytes_max(&self) -> usize {
        self.window_bytes.div_ceil(2)
    }

    /// Bytes of one batch to aim at: compression decides what comes out.
    pub fn batch_bytes(&self) -> usize {
        self.window_bytes / 4
    }

    /// Learns from an answer: so many bytes were on the way when its request had been sent, and
    /// all of them took `way_ms`.
    ///
    /// A quick answer says what the link carries at least, a slow one what it carries at most.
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
