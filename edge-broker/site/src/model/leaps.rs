//! The leaps forward of a wall clock that was believed, as one process has seen them. Pure.
//!
//! A message that was stamped before such a leap and since the boot is not older for it: either the
//! new date is wrong, or the old one was, and the time since boot is right in both cases. The age
//! of a message from before the boot is only known by the date.

use crate::model::{ClockTrust, Now};

/// Smaller steps are the ordinary work of a time service.
const LEAP_MS_MIN: i64 = 2000;

/// Beyond so many leaps the oldest is forgotten.
const LEAPS_MAX: usize = 8;

/// The leaps that have not been taken back, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leaps {
    /// The clocks at the last look.
    last: Option<Now>,
    is_believed: bool,
    leaps: Vec<Leap>,
}

#[derive(Clone, Copy, Debug)]
struct Leap {
    /// The dates that the clock had shown since the boot, and those that it has skipped. Another
    /// gateway, whose clock has not leapt, goes on to stamp with these.
    from_ms: i64,
    to_ms: i64,
    by_ms: i64,
}

impl Leaps {
    /// Looks at the clocks. The time since boot has to include any time asleep.
    pub fn handle_time(&mut self, now: Now) {
        let booted_ms = |at: Now| at.wall_ms.saturating_sub_unsigned(at.mono_ms);
        let Some(last) = self.last.replace(now) else {
            return;
        };
        let mut by_ms = booted_ms(now) - booted_ms(last);
        if by_ms >= LEAP_MS_MIN && self.is_believed {
            self.leaps.drain(..self.leaps.len() / LEAPS_MAX);
            let earlier_ms: i64 = self.leaps.iter().map(|leap| leap.by_ms).sum();
            self.leaps.push(Leap {
                from_ms: booted_ms(last) - earlier_ms,
                to_ms: (now.wall_ms - by_ms).max(last.wall_ms + by_ms - 1),
                by_ms,
            });
        }
        while by_ms <= -LEAP_MS_MIN
            && let Some(mut leap) = self.leaps.pop()
        {
            by_ms += leap.by_ms;
            leap.by_ms = by_ms;
            leap.to_ms = leap.to_ms.min(now.wall_ms - LEAP_MS_MIN);
            self.leaps.extend((by_ms >= LEAP_MS_MIN).then_some(leap));
        }
    }

    /// Takes how far the date of the last look can be believed.
    pub fn handle_trust(&mut self, trust: ClockTrust) {
        self.is_believed = trust == ClockTrust::Right;
    }

    /// A timestamp as the clock would have made it if it had always run as it does now.
    pub fn corrected_ms(&self, ms: i64) -> i64 {
        let is_later = |leap: &&Leap| (leap.from_ms..=leap.to_ms).contains(&ms);
        let later = self.leaps.iter().filter(is_later);
        later.fold(ms, |ms, leap| ms.saturating_add(leap.by_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOOTED_MS: i64 = 1_800_000_000_000;
    const DAY_MS: i64 = 86_400_000;

    /// After a look at each minute, with the clock so many days ahead.
    fn seen(days: &[i64], trust: ClockTrust) -> Leaps {
        let mut leaps = Leaps::default();
        for (minute, days) in (1..).zip(days) {
            leaps.handle_time(Now {
                mono_ms: minute * 60_000,
                wall_ms: BOOTED_MS + minute as i64 * 60_000 + days * DAY_MS,
            });
            leaps.handle_trust(trust);
        }
        leaps
    }

    #[test]
    fn a_stamp_since_the_boot_moves_with_each_leap_that_stays() {
        let moved_days =
            |days: &[i64], ms: i64| (seen(days, ClockTrust::Right).corrected_ms(ms) - ms) / DAY_MS;
        let stamp_ms = BOOTED_MS + 60_000;
        assert_eq!(moved_days(&[0, 0], stamp_ms), 0);
        assert_eq!(moved_days(&[0, 10], stamp_ms), 10);
        assert_eq!(moved_days(&[0, 10, 30], stamp_ms), 30);
        assert_eq!(moved_days(&[0, 10, 30, 4], stamp_ms), 4);
        assert_eq!(moved_days(&[0, 10, 30, 0], stamp_ms), 0);
        let between_ms = BOOTED_MS + 150_000 + 10 * DAY_MS;
        assert_eq!(moved_days(&[0, 10, 30], between_ms), 20);
        assert_eq!(moved_days(&[0, 10], BOOTED_MS - 1), 0, "an earlier boot");
        let skipped_ms = BOOTED_MS + 5 * DAY_MS;
        assert_eq!(moved_days(&[0, 10], skipped_ms), 10, "another gateway");
        assert_eq!(moved_days(&[0, 30, 4], skipped_ms), 0);
    }

    #[test]
    fn a_clock_that_was_not_believed_is_set_and_does_not_leap() {
        let stamp_ms = BOOTED_MS + 60_000;
        let leaps = seen(&[0, 10], ClockTrust::Unsynced);
        assert_eq!(leaps.corrected_ms(stamp_ms), stamp_ms);
    }
}
