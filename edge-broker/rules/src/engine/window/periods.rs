//! Divides time into the periods of a rule's windows.
//!
//! A local period begins when the local clock first reaches its time. So the shift with the change
//! to or from summer time is an hour shorter or longer. Periods that divide an hour keep their
//! length, and the repeated hour has periods of its own.

use std::ops::Range;

use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

const HOUR_MS: i64 = 3_600_000;

#[derive(Debug)]
pub struct Periods {
    length_ms: i64,
    /// The time of day at which a period begins, and its zone.
    local: Option<(i64, TimeZone)>,
}

impl Periods {
    /// Periods that count from 1970.
    pub fn in_utc(length_ms: i64) -> Periods {
        let local = None;
        Periods { length_ms, local }
    }

    /// Periods of which one begins each day at `from_ms` after midnight. They must divide a day.
    pub fn local(length_ms: i64, from_ms: i64, zone: TimeZone) -> Periods {
        let local = Some((from_ms, zone));
        Periods { length_ms, local }
    }

    /// The period that has this time.
    pub fn around(&self, time_ms: i64) -> Range<i64> {
        let local = || self.local_around(time_ms);
        local().unwrap_or_else(|| self.shifted_around(time_ms, 0))
    }

    fn shifted_around(&self, time_ms: i64, shift_ms: i64) -> Range<i64> {
        let elapsed_ms = time_ms.saturating_add(shift_ms).rem_euclid(self.length_ms);
        let start_ms = time_ms.saturating_sub(elapsed_ms);
        start_ms..start_ms.saturating_add(self.length_ms)
    }

    /// Returns `None` for periods in UTC, and for a time beyond the calendar.
    fn local_around(&self, time_ms: i64) -> Option<Range<i64>> {
        let (from_ms, zone) = self.local.as_ref()?;
        let offset_ms = in_ms(zone.to_offset(Timestamp::from_millisecond(time_ms).ok()?));
        let even = self.shifted_around(time_ms, offset_ms - from_ms);
        if HOUR_MS % self.length_ms == 0 {
            return Some(even);
        }
        let mut clock_ms = even.start + offset_ms;
        // In the repeated hour, the clock may have reached later periods already.
        while first_reaching(zone, clock_ms + self.length_ms)? <= time_ms {
            clock_ms += self.length_ms;
        }
        Some(first_reaching(zone, clock_ms)?..first_reaching(zone, clock_ms + self.length_ms)?)
    }
}

fn in_ms(offset: Offset) -> i64 {
    i64::from(offset.seconds()) * 1000
}

/// The first moment at which the local clock shows this time or a later one.
fn first_reaching(zone: &TimeZone, clock_ms: i64) -> Option<i64> {
    let clock = Offset::UTC.to_datetime(Timestamp::from_millisecond(clock_ms).ok()?);
    match zone.to_ambiguous_timestamp(clock).offset() {
        AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Fold { before: offset, .. } => {
            Some(clock_ms - in_ms(offset))
        }
        AmbiguousOffset::Gap { after, .. } => {
            let earlier = Timestamp::from_millisecond(clock_ms - in_ms(after)).ok()?;
            Some(zone.following(earlier).next()?.timestamp().as_millisecond())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_berlin(length_min: i64, from_min: i64) -> Periods {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        Periods::local(length_min * 60_000, from_min * 60_000, zone)
    }

    fn ms(time: &str) -> i64 {
        time.parse::<Timestamp>().unwrap().as_millisecond()
    }

    #[test]
    fn the_night_shift_follows_the_local_clock() {
        for (within, start, hours) in [
            ("2026-01-10T23:00+01", "2026-01-10T22:00+01", 8),
            ("2026-03-29T05:59+02", "2026-03-28T22:00+01", 7),
            ("2026-03-29T06:00+02", "2026-03-29T06:00+02", 8),
            ("2026-10-25T02:30+01", "2026-10-24T22:00+02", 9),
        ] {
            let period = in_berlin(480, 360).around(ms(within));
            assert_eq!(period, ms(start)..ms(start) + hours * HOUR_MS, "{within}");
        }
    }

    #[test]
    fn periods_leave_no_gap_and_never_overlap() {
        for (length_min, from_min) in [(15, 0), (40, 0), (60, 30), (90, 0), (480, 150), (1440, 150)]
        {
            let periods = in_berlin(length_min, from_min);
            for day in ["2026-03-28T00:00Z", "2026-10-24T00:00Z"] {
                let mut last = periods.around(ms(day));
                for time_ms in (0..2880).map(|minute| ms(day) + minute * 60_000) {
                    let period = periods.around(time_ms);
                    assert!(period.contains(&time_ms), "{length_min} {time_ms}");
                    assert!(
                        period == last || period.start == last.end,
                        "{length_min} {time_ms}"
                    );
                    last = period;
                }
            }
        }
    }
}
