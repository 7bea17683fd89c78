//! Timeouts that expire only when a connection stops transferring bytes.
//!
//! A slow link must not be mistaken for a dead one: 200 kB take 25 s at 64 kbit/s, and three
//! minutes at 9.6 kbit/s. A timeout therefore counts from the last byte sent or received. A proxy
//! accepts bytes long before it delivers them, so a large request also gets the extra time of
//! [`transit_ms`].
//!
//! For that extra time, the forwarder assumes half the measured rate, or 32 kbit/s on a new link.
//! Each timeout of a batch halves the assumed rate, down to 2 kbit/s.

use std::time::{Duration, Instant};

use crate::{Ms, Traffic};

/// How long to wait for a response while no bytes are transferred.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How many times the connection is checked during one timeout period.
const POLLS: u32 = 30;
/// The rate initially assumed beyond a proxy, which is 32 kbit/s.
const ASSUMED_BYTES_PER_S: u64 = 4_000;
/// How often the assumed rate can be halved, which gives a minimum of 2 kbit/s.
const HALVINGS_MAX: u32 = 4;

/// Returns how long a proxy may need to deliver `bytes` after accepting them. Each earlier timeout
/// halves the assumed rate.
pub fn transit_ms(bytes: usize, timeouts: u32) -> Ms {
    bytes as Ms * 1000 / (ASSUMED_BYTES_PER_S >> timeouts.min(HALVINGS_MAX))
}

/// Measures how long a connection's byte count has been unchanged.
#[derive(Debug)]
pub struct IdleTimer {
    moved_bytes: u64,
    since: Instant,
}

impl IdleTimer {
    /// Starts the timer at the current value of [`Traffic::moved_bytes`].
    pub fn new(moved_bytes: u64, now: Instant) -> Self {
        Self {
            moved_bytes,
            since: now,
        }
    }

    /// Updates the timer, and returns how long the byte count has been unchanged.
    pub fn quiet(&mut self, moved_bytes: u64, now: Instant) -> Duration {
        if moved_bytes > self.moved_bytes {
            *self = Self::new(moved_bytes, now);
        }
        now - self.since
    }

    /// Returns how long a connection has been idle, excluding any period set by `expect_silence`.
    pub fn idle_time_on(&mut self, traffic: &Traffic, now: Instant) -> Duration {
        let unannounced = now.saturating_duration_since(traffic.silent_until());
        self.quiet(traffic.moved_bytes(), now).min(unannounced)
    }
}

/// Resolves once no bytes have been transferred for `limit`.
pub async fn stalled(traffic: &Traffic, limit: Duration) {
    let mut idle_timer = IdleTimer::new(traffic.moved_bytes(), Instant::now());
    while idle_timer.idle_time_on(traffic, Instant::now()) < limit {
        smol::Timer::after(limit / POLLS).await;
    }
}

#[cfg(test)]
mod tests;
