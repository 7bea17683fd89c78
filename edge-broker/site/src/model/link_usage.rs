//! Counts this month's traffic on a metered link. The count is part of the replicated state, so it
//! survives restarts.
//!
//! This module does no I/O. The caller reports the bytes since its last report, and the month that
//! they belong to.

use serde::{Deserialize, Serialize};

/// A clock that shows a date before this (2025-01-01) was never set. Traffic counted under such a
/// clock goes to the first known month, and never ends a month. Compaction expires nothing by such
/// a clock.
pub(crate) const CLOCK_SET_MS: i64 = 1_735_689_600_000;

/// The traffic of the latest calendar month that has been seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkMonth {
    /// Months since March of year 0, UTC.
    pub month: u32,
    /// The wall-clock time at which counting began in this month.
    pub began_ms: i64,
    /// The bytes sent to central.
    pub sent_bytes: u64,
    /// The bytes received from central.
    pub received_bytes: u64,
}

/// Bytes to add to a month.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkUse {
    /// The month that the wall clock shows.
    pub month: u32,
    /// The wall-clock time of the report.
    pub at_ms: i64,
    /// The bytes sent since the last report.
    pub sent_bytes: u64,
    /// The bytes received since the last report.
    pub received_bytes: u64,
}

impl LinkUse {
    /// Merges a later report into this one. Returns false if it is for another month.
    pub(crate) fn join(&mut self, later: &LinkUse) -> bool {
        if self.month == later.month {
            self.sent_bytes += later.sent_bytes;
            self.received_bytes += later.received_bytes;
        }
        self.month == later.month
    }
}

impl LinkMonth {
    /// Adds traffic, starting a new month if necessary. A clock that is set back starts a new month
    /// only if it goes back beyond the previous month.
    pub fn add(&mut self, used: LinkUse) {
        let was_set = self.began_ms >= CLOCK_SET_MS;
        let restarts = used.at_ms >= CLOCK_SET_MS && (!was_set || used.month + 1 < self.month);
        if used.month > self.month || restarts {
            *self = LinkMonth {
                month: used.month,
                began_ms: used.at_ms,
                sent_bytes: if was_set { 0 } else { self.sent_bytes },
                received_bytes: if was_set { 0 } else { self.received_bytes },
            };
        }
        self.sent_bytes = self.sent_bytes.saturating_add(used.sent_bytes);
        self.received_bytes = self.received_bytes.saturating_add(used.received_bytes);
    }

    /// Returns the bytes of both directions together.
    pub fn bytes(&self) -> u64 {
        self.sent_bytes.saturating_add(self.received_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOVEMBER: i64 = 1_795_219_200_000;
    const DAY_MS: i64 = 86_400_000;

    fn used(month: u32, at_ms: i64, sent_bytes: u64) -> LinkUse {
        LinkUse {
            month,
            at_ms,
            sent_bytes,
            received_bytes: 1,
        }
    }

    #[test]
    fn a_month_adds_up_and_the_next_begins_at_nothing() {
        let mut month = LinkMonth::default();
        month.add(used(100, NOVEMBER, 10));
        month.add(used(100, NOVEMBER + DAY_MS, 20));
        assert_eq!((month.bytes(), month.began_ms), (32, NOVEMBER));
        month.add(used(101, NOVEMBER + 15 * DAY_MS, 5));
        assert_eq!((month.bytes(), month.month), (6, 101));
    }

    #[test]
    fn a_clock_that_was_never_set_ends_no_month_and_counts_for_the_first_known_one() {
        let mut month = LinkMonth::default();
        month.add(used(3, 1_000, 10));
        month.add(used(100, NOVEMBER, 20));
        assert_eq!((month.month, month.bytes()), (100, 32));
        month.add(used(3, 2_000, 5));
        assert_eq!((month.month, month.bytes()), (100, 38), "a reboot in 1970");
    }

    #[test]
    fn a_clock_that_was_far_ahead_does_not_stop_the_calendar() {
        let mut month = LinkMonth::default();
        month.add(used(900, NOVEMBER + 25_000 * DAY_MS, 10));
        month.add(used(100, NOVEMBER, 20));
        assert_eq!((month.month, month.bytes()), (100, 21));
        month.add(used(99, NOVEMBER - 25 * DAY_MS, 7));
        assert_eq!((month.month, month.bytes()), (100, 29), "a little back");
    }
}
