//! Assigns an uplink's traffic to calendar months, and projects the total for the current month.
//!
//! Times are Unix milliseconds, and months are in UTC, as on a bill. This module does no I/O.

use edge_site::{LinkMonth, LinkUse};
use time::UtcDateTime;

const DAY_MS: i64 = 86_400_000;
/// The minimum period over which traffic is averaged, so that a backlog sent after an outage does
/// not inflate the projection.
const PERIOD_MS_MIN: i64 = 3 * DAY_MS;

/// A calendar month and the time left in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Calendar {
    /// Months since March of year 0.
    month: u32,
    left_ms: i64,
}

fn calendar(wall_ms: i64) -> Calendar {
    let now = UtcDateTime::from_unix_timestamp(wall_ms.max(0) / 1000).unwrap_or(UtcDateTime::MAX);
    // The lengths are those of 1970, so the 29th of February counts as the last of 28.
    let days_left = i64::from(now.month().length(1970)) - i64::from(now.day()) + 1;
    Calendar {
        month: now.year().unsigned_abs() * 12 + now.month() as u32 - 3,
        left_ms: (days_left * DAY_MS - wall_ms.rem_euclid(DAY_MS)).max(0),
    }
}

/// Creates a usage entry for the month that contains `wall_ms`.
pub(super) fn used(wall_ms: i64, sent_bytes: u64, received_bytes: u64) -> LinkUse {
    LinkUse {
        month: calendar(wall_ms).month,
        at_ms: wall_ms,
        sent_bytes,
        received_bytes,
    }
}

/// Projects the month's total from the average rate so far. Returns 0 during the first day of
/// counting, when there is too little data, and if `wall_ms` is in another month.
pub(super) fn projected_bytes(month: &LinkMonth, wall_ms: i64) -> u64 {
    let calendar = calendar(wall_ms);
    if calendar.month != month.month || wall_ms - month.began_ms < DAY_MS {
        return 0;
    }
    let period_ms = (wall_ms - month.began_ms).max(PERIOD_MS_MIN) as f64;
    let rest = month.bytes() as f64 / period_ms * calendar.left_ms as f64;
    month.bytes().saturating_add(rest as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-11-21 as days since 1970.
    const NOVEMBER_21: i64 = 20_778 * DAY_MS;

    #[test]
    fn months_have_their_lengths() {
        assert_eq!(calendar(0).left_ms, 31 * DAY_MS);
        assert_eq!(calendar(31 * DAY_MS).left_ms, 28 * DAY_MS);
        assert_eq!(calendar(31 * DAY_MS).month, calendar(58 * DAY_MS).month);
        assert_eq!(calendar(58 * DAY_MS).month + 1, calendar(59 * DAY_MS).month);
        assert_eq!(calendar(NOVEMBER_21).left_ms, 10 * DAY_MS);
        let december = calendar(NOVEMBER_21 + 10 * DAY_MS);
        assert_eq!(december.month, calendar(NOVEMBER_21).month + 1);
        assert_eq!(december.left_ms, 31 * DAY_MS);
    }

    fn month(began_ms: i64, sent_bytes: u64) -> LinkMonth {
        let mut month = LinkMonth::default();
        month.add(used(began_ms, sent_bytes, 0));
        month
    }

    #[test]
    fn the_projection_is_what_was_used_and_the_rate_for_the_rest() {
        let month = month(NOVEMBER_21 - 10 * DAY_MS, 1_000);
        assert_eq!(projected_bytes(&month, NOVEMBER_21), 2_000);
        assert_eq!(
            projected_bytes(&month, NOVEMBER_21 + 10 * DAY_MS),
            0,
            "another month"
        );
    }

    #[test]
    fn an_initial_backlog_does_not_inflate_the_projection() {
        let month = month(NOVEMBER_21, 300);
        assert_eq!(projected_bytes(&month, NOVEMBER_21 + 60_000), 0);
        assert_eq!(
            projected_bytes(&month, NOVEMBER_21 + DAY_MS).div_ceil(10),
            120
        );
    }
}
