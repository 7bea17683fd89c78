//! How long to wait for a connection that says nothing: as long as bytes move.
//!
//! A slow link is no dead one. 200 kB take 25 s at 64 kbit/s, and three minutes at 9.6; the time
//! counts from the last byte that left or came. A proxy takes bytes long before it has delivered
//! them, so a large request gets the time of [`transit_ms`] as well.
//!
//! The forwarder assumes half the measured rate for that, or 32 kbit/s on a new link. Each timeout
//! of a batch halves the assumed rate, down to 2 kbit/s.

use std::time::{Duration, Instant};

use crate::{Ms, Traffic};

/// How long an answer is waited for while nothing moves.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Looks at the connection in so many steps of the limit.
const POLLS: u32 = 30;
/// The rate that is assumed behind a proxy: 32 kbit/s at first, and 2 kbit/s at the least.
const ASSUMED_BYTES_PER_S: u64 = 4_000;
const HALVINGS_MAX: u32 = 4;

/// How long bytes may be on their way unseen. Each timeout halves the rate that is assumed.
pub fn transit_ms(bytes: usize, timeouts: u32) -> Ms {
    bytes as Ms * 1000 / (ASSUMED_BYTES_PER_S >> timeouts.min(HALVINGS_MAX))
}

/// Bytes that had moved when the connection was last looked at, and since when.
#[derive(Debug)]
pub struct IdleTimer {
    moved_bytes: u64,
    since: Instant,
}

impl IdleTimer {
    /// Begins to wait, with the count of [`Traffic::moved_bytes`].
    pub fn new(moved_bytes: u64, now: Instant) -> Self {
        Self {
            moved_bytes,
            since: now,
        }
    }

    /// How long nothing has moved.
    pub fn quiet(&mut self, moved_bytes: u64, now: Instant) -> Duration {
        if moved_bytes > self.moved_bytes {
            *self = Self::new(moved_bytes, now);
        }
        now - self.since
    }

    /// How long nothing has moved on a connection, without a silence that was announced.
    pub fn quiet_on(&mut self, traffic: &Traffic, now: Instant) -> Duration {
        let unannounced = now.saturating_duration_since(traffic.silent_until());
        self.quiet(traffic.moved_bytes(), now).min(unannounced)
    }
}

/// Ends when nothing has moved for `limit`.
pub async fn stalled(traffic: &Traffic, limit: Duration) {
    let mut idle_timer = IdleTimer::new(traffic.moved_bytes(), Instant::now());
    while idle_timer.quiet_on(traffic, Instant::now()) < limit {
        smol::Timer::after(limit / POLLS).await;
    }
}

#[cfg(test)]
mod tests;
