//! Message expiry (MQTT 5 §3.3.2.3.3): how long a message is still worth something.
//!
//! Its age is the time since it was stored. A clock that was wrong then is mended as everywhere
//! (`Site::mends`). Right after the clock leapt nothing expires: what the leap did to the stamps is
//! known a moment later.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use edge_site::{Site, mended_ms};

use crate::message::Delivery;
use crate::notes::{Notes, wall_ms};

/// The clock, as far as expiry has to know it.
pub(crate) struct Expiry {
    /// Wall clock minus running time when it was looked at last.
    offset_ms: AtomicI64,
    /// Running time until which nothing expires.
    pause_until_ms: AtomicU64,
}

/// A clock that is off by more has leapt.
const LEAP_MS: u64 = 500;

/// How long nothing expires after that.
const PAUSE_MS: u64 = 10_000;

impl Expiry {
    /// With the clock as it is now.
    pub(crate) fn new(notes: &Notes) -> Expiry {
        Expiry {
            offset_ms: AtomicI64::new(offset_ms(notes)),
            pause_until_ms: AtomicU64::new(0),
        }
    }

    /// Looks at the clock; called once a second.
    pub(crate) fn watch(&self, notes: &Notes) {
        if self.has_leapt(notes) {
            let until_ms = notes.now_ms() + PAUSE_MS;
            self.pause_until_ms.store(until_ms, Ordering::Relaxed);
        }
        self.offset_ms.store(offset_ms(notes), Ordering::Relaxed);
    }

    fn has_leapt(&self, notes: &Notes) -> bool {
        offset_ms(notes).abs_diff(self.offset_ms.load(Ordering::Relaxed)) > LEAP_MS
    }

    /// Writes the seconds that a message has left into its delivery; false = it is expired.
    pub(crate) fn apply(&self, site: &Site, notes: &Notes, delivery: &mut Delivery) -> bool {
        let message = &delivery.message;
        let properties = message.publish.properties.as_ref();
        let Some(expiry_s) = properties.and_then(|properties| properties.expiry_s) else {
            return true;
        };
        let now_ms = wall_ms();
        let stored_ms = delivery.position.map_or(message.stored_ms, |at| {
            mended_ms(&site.mends(at.partition), at.offset, message.stored_ms)
        });
        let age_s = (now_ms - stored_ms).max(0) / 1000;
        let left_s = i64::from(expiry_s) - age_s;
        delivery.expiry_s = Some(left_s.clamp(1, i64::from(u32::MAX)) as u32);
        left_s > 0 || !self.is_steady(notes)
    }

    /// Whether messages may expire now: the clock has not just leapt.
    pub(crate) fn is_steady(&self, notes: &Notes) -> bool {
        notes.now_ms() >= self.pause_until_ms.load(Ordering::Relaxed) && !self.has_leapt(notes)
    }
}

/// Wall clock minus running time.
fn offset_ms(notes: &Notes) -> i64 {
    wall_ms() - notes.now_ms() as i64
}
