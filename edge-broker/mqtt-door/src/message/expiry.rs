//! Message expiry (MQTT 5 §3.3.2.3.3).
//!
//! The age of a message is the time since it was stored. Timestamps from a wrong clock are
//! corrected by `Site::dates`. That correction is known only a moment after the clock jumps, so
//! nothing expires right after a jump.
//!
//! This pause lasts ten seconds. After a boot with a wrong date, a session can therefore get a
//! message that has already expired.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use base::wall_ms;
use edge_site::Site;

use crate::message::Delivery;
use crate::metrics::Monitor;

/// Applies message expiry, and pauses it when the wall clock jumps.
pub(crate) struct Expiry {
    /// The wall clock minus the running time at the last check.
    offset_ms: AtomicI64,
    /// Running time until which nothing expires.
    pause_until_ms: AtomicU64,
}

/// A larger change of the clock offset counts as a jump.
const CLOCK_STEP_MS: u64 = 500;

/// How long expiry is paused after a jump.
const PAUSE_MS: u64 = 10_000;

impl Expiry {
    /// Starts from the current clock offset.
    pub(crate) fn new(monitor: &Monitor) -> Expiry {
        Expiry {
            offset_ms: AtomicI64::new(offset_ms(monitor)),
            pause_until_ms: AtomicU64::new(0),
        }
    }

    /// Checks for a clock jump. Called once a second.
    pub(crate) fn watch(&self, monitor: &Monitor) {
        if self.has_jumped(monitor) {
            let until_ms = monitor.now_ms() + PAUSE_MS;
            self.pause_until_ms.store(until_ms, Ordering::Relaxed);
        }
        self.offset_ms.store(offset_ms(monitor), Ordering::Relaxed);
    }

    fn has_jumped(&self, monitor: &Monitor) -> bool {
        offset_ms(monitor).abs_diff(self.offset_ms.load(Ordering::Relaxed)) > CLOCK_STEP_MS
    }

    /// Writes the seconds that a message has left into its delivery. False means that it is
    /// expired.
    pub(crate) fn apply(&self, site: &Site, monitor: &Monitor, delivery: &mut Delivery) -> bool {
        let message = &delivery.message;
        let properties = message.publish.properties.as_ref();
        let Some(expiry_s) = properties.and_then(|properties| properties.expiry_s) else {
            return true;
        };
        let age_ms = match delivery.position {
            Some(at) => site.dates(at.partition).age_ms(at, message.stored_ms),
            None => wall_ms() - message.stored_ms,
        };
        let age_s = age_ms.max(0) / 1000;
        let left_s = i64::from(expiry_s) - age_s;
        delivery.expiry_s = Some(left_s.clamp(1, i64::from(u32::MAX)) as u32);
        left_s > 0 || !self.is_steady(monitor)
    }

    /// Whether messages may expire now: the clock has not just jumped.
    pub(crate) fn is_steady(&self, monitor: &Monitor) -> bool {
        monitor.now_ms() >= self.pause_until_ms.load(Ordering::Relaxed) && !self.has_jumped(monitor)
    }
}

/// Wall clock minus running time.
fn offset_ms(monitor: &Monitor) -> i64 {
    wall_ms() - monitor.now_ms() as i64
}
