//! The time at which a reading was taken, if a rule has found one in its payload.
//!
//! It is stored in a header, and is never corrected. The record's timestamp remains its arrival.

use std::ops::Range;

use bytes::Bytes;
use edge_site::Header;

use crate::{Kind, View};

/// The header, or MQTT user property, that has the time in milliseconds since 1970.
pub const OWN_TIME: &[u8] = b"edge-timestamp";

/// A reading's own time is at most this far ahead of its arrival.
pub const AHEAD_MS_MAX: i64 = 3_600_000;

/// The years from 2000 to 2199. Seconds and microseconds lie outside them.
const PLAUSIBLE_MS: Range<i64> = 946_684_800_000..7_258_118_400_000;

/// Why a time is not used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Implausible {
    /// It is before the year 2000.
    TooEarly,
    /// It is more than [`AHEAD_MS_MAX`] after the arrival.
    Ahead,
}

/// Checks the own time of a reading. An arrival by a clock that was never set proves nothing.
pub fn check_own_time(own_ms: i64, arrival_ms: i64) -> Result<i64, Implausible> {
    let is_ahead = PLAUSIBLE_MS.contains(&arrival_ms) && own_ms > arrival_ms + AHEAD_MS_MAX;
    if own_ms < PLAUSIBLE_MS.start {
        Err(Implausible::TooEarly)
    } else if is_ahead || own_ms >= PLAUSIBLE_MS.end {
        Err(Implausible::Ahead)
    } else {
        Ok(own_ms)
    }
}

/// The header that stores a reading's own time.
pub fn own_time_header(own_ms: i64) -> Header {
    Header {
        key: Bytes::from_static(OWN_TIME),
        value: Some(own_ms.to_string().into()),
    }
}

impl View<'_> {
    /// The stored own time, whether plausible or not. An MQTT client cannot set it, so it cannot
    /// hide a message in the past. A Kafka client can, as it can choose any timestamp.
    pub fn claimed_time_ms(&self) -> Option<i64> {
        let text = self.record.header(OWN_TIME)?;
        if self.kind() == Kind::Published && !self.is_published_by_rule() {
            return None;
        }
        str::from_utf8(text).ok()?.parse().ok()
    }

    /// The reading's own time, if the record has a plausible one.
    pub fn own_time_ms(&self, arrival_ms: i64) -> Option<i64> {
        check_own_time(self.claimed_time_ms()?, arrival_ms).ok()
    }
}
