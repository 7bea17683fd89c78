//! Decides which of two messages of an MQTT topic is the newer one. Retained values, repeats, last
//! values and rules all ask here.
//!
//! ```text
//! the log   A: CLOSE, at 12:01 │ B: OPEN, late, at 12:00 │ B: STOP, late, at 12:02
//! newest    CLOSE              │ CLOSE                   │ STOP
//! ```
//! The order of the log decides, because clients choose their own timestamps. Only a *late* message
//! is compared by time, and only with those of other gateways.

use std::fmt;

use kafka_wire::RecordView;
use serde::{Deserialize, Serialize};

use crate::model::committed_frame::CommittedFrame;
use crate::model::headers::SITE_TIME;
use crate::model::set_back::SetBack;

/// When a message was new.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recency {
    /// When it was accepted, by the site's time without any step back.
    pub site_ms: i64,
    /// The gateway that accepted it, or 0 if it did not enter the log in that gateway's order.
    pub gateway: u64,
    /// Whether newer messages can precede it in the log.
    pub is_late: bool,
}

impl Recency {
    /// The recency of the live messages in a frame.
    pub fn of_frame(frame: &CommittedFrame, set_back: &SetBack) -> Recency {
        let logged_ms = set_back.ordering_ms(frame.index, frame.site_time_ms);
        let accepted_ms = frame.late.map_or(logged_ms, |late| late.accepted_ms);
        Recency {
            site_ms: accepted_ms.min(logged_ms),
            gateway: frame.gateway,
            is_late: frame.late.is_some(),
        }
    }

    /// The recency of a message that is imported or copied, and was new at this time.
    pub fn of_copy(site_ms: i64) -> Recency {
        Recency {
            site_ms,
            gateway: 0,
            is_late: true,
        }
    }

    /// Whether this message is older than one that precedes it in the log.
    pub fn is_older_than(self, earlier: Recency) -> bool {
        let keeps_order = self.gateway != 0 && self.gateway == earlier.gateway;
        self.is_late && !keeps_order && self.site_ms < earlier.site_ms
    }
}

/// How closely the stamps of two gateways agree. Messages with closer ones keep their order.
const STAMP_TOLERANCE_MS: i64 = 100;

/// The header [`SITE_TIME`], which dates a record of `_retained` where
/// its frame does not: in the spool, at a start, and in a copy. The default is that of a record
/// without one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// The last site time that the publishing gateway saw, plus the time since. It is too early by
    /// the length of a commit, and after a restart also by the time for which the gateway was down.
    pub site_ms: i64,
    /// Identifies the publishing gateway. 0 marks a copy, which is written after its time.
    pub gateway: u16,
}

impl Stamp {
    /// A header with the stamp's name and this value precedes the stamp of a record that the disk
    /// had refused, and that is written late.
    pub const WRITTEN_LATE: &str = "late";

    /// The stamp of a gateway with this store id.
    pub fn new(site_ms: i64, store_id: u64) -> Stamp {
        let gateway = (store_id % u64::from(u16::MAX)) as u16 + 1;
        Stamp { site_ms, gateway }
    }

    /// The stamp of a record of `_retained`, and whether the record's frame has another date.
    pub fn of(record: &RecordView<'_>) -> (Stamp, bool) {
        let (mut stamp, mut is_written_late) = (Stamp::default(), false);
        for (_, text) in record.headers().filter(|(name, _)| *name == SITE_TIME) {
            is_written_late |= text == Some(Stamp::WRITTEN_LATE.as_bytes());
            stamp = text.and_then(Stamp::parse).unwrap_or_default();
        }
        (stamp, is_written_late || stamp.gateway == 0)
    }

    /// The stamp for a copy of this message.
    pub fn for_copy(self) -> Stamp {
        Stamp { gateway: 0, ..self }
    }

    /// Whether this is the stamp of a copy.
    pub fn is_copy(self) -> bool {
        self.gateway == 0 && self.site_ms != 0
    }

    /// The recency of a message that may be late. It names its gateway as stamps do.
    pub fn recency(self) -> Recency {
        Recency {
            site_ms: self.site_ms,
            gateway: self.gateway.into(),
            is_late: self.site_ms != 0,
        }
    }

    /// Whether this message is older than one that precedes it, if only their stamps can tell.
    pub fn is_older_than(self, earlier: Stamp) -> bool {
        let mut latest = self.recency();
        if !self.is_copy() {
            latest.site_ms += STAMP_TOLERANCE_MS;
        }
        latest.is_older_than(earlier.recency())
    }

    /// Reads the text that `Display` writes.
    fn parse(text: &[u8]) -> Option<Stamp> {
        let (site_ms, gateway) = str::from_utf8(text).ok()?.split_once('/')?;
        let site_ms = site_ms.parse().ok();
        Some(Stamp {
            site_ms: site_ms.filter(|ms| (0..i64::MAX / 2).contains(ms))?,
            gateway: gateway.parse().ok()?,
        })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.site_ms, self.gateway)
    }
}

/// When the message in a record of `_retained` was new.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecordDate {
    /// What the record says.
    pub stamp: Stamp,
    /// What its frame says, if that is at hand and dates it. All other readers go by this.
    pub frame: Option<Recency>,
}

/// What a record does to the value of its topic.
#[derive(Debug)]
pub struct Succession {
    /// Whether it becomes the value.
    pub replaces: bool,
    /// Whether the last record or the stamps would give another value.
    pub needs_copy: bool,
}

impl RecordDate {
    /// The later one of its two times.
    pub fn site_ms(self) -> i64 {
        (self.stamp.site_ms).max(self.frame.map_or(0, |it| it.site_ms))
    }

    /// Whether this message is older than one that precedes it in the log.
    pub fn is_older_than(self, earlier: Stamp) -> bool {
        let Some(frame) = self.frame else {
            return self.stamp.is_older_than(earlier);
        };
        let mut recency = self.stamp.recency();
        recency.site_ms = self.site_ms();
        recency.is_late = frame.is_late;
        recency.is_older_than(earlier.recency())
    }

    /// Whether this is the leader's copy of the message with another stamp.
    pub fn is_copy_of(self, other: Stamp) -> bool {
        self.stamp.is_copy() && self.stamp.site_ms == other.site_ms
    }

    /// Compares a record with the present value. Only one that could not be read at first is not
    /// later in the log.
    pub fn judge(self, present: Stamp, is_later: bool) -> Succession {
        let is_last_older = if is_later {
            self.is_older_than(present)
        } else {
            present.is_older_than(self.stamp)
        };
        Succession {
            replaces: is_later != is_last_older,
            needs_copy: is_last_older || is_later && self.stamp.is_older_than(present),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(site_ms: i64, gateway: u64, is_late: bool) -> Recency {
        Recency {
            site_ms,
            gateway,
            is_late,
        }
    }

    #[test]
    fn only_a_late_message_of_another_gateway_is_compared_by_time() {
        let earlier = at(500, 1, false);
        assert!(at(499, 2, true).is_older_than(earlier));
        assert!(!at(500, 2, true).is_older_than(earlier));
        assert!(!at(10, 2, false).is_older_than(earlier));
        assert!(!at(10, 1, true).is_older_than(earlier));
    }

    #[test]
    fn copies_are_compared_by_time_with_all_others() {
        assert!(Recency::of_copy(10).is_older_than(at(500, 1, false)));
        assert!(Recency::of_copy(10).is_older_than(Recency::of_copy(11)));
        assert!(at(10, 1, true).is_older_than(Recency::of_copy(11)));
    }
}
