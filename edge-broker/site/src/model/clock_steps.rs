//! Tracks the forward steps of a trusted wall clock that this process has observed. This module
//! does no I/O.
//!
//! Such a step must not age a message that was stamped earlier in the same boot. Either the new
//! date or the old one is wrong, but the time since boot is right in both cases. For a message from
//! before the boot, only the date can give its age.

use crate::model::{ClockTrust, Now};

/// Smaller steps are the ordinary work of a time service.
const CLOCK_STEP_MS_MIN: i64 = 2000;

/// The most clock steps that are remembered. The oldest is dropped first.
const STEPS_MAX: usize = 8;

/// The forward clock steps that have not been reversed, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClockSteps {
    /// The clocks at the last check.
    last: Option<Now>,
    is_trusted: bool,
    steps: Vec<ClockStep>,
}

#[derive(Clone, Copy, Debug)]
struct ClockStep {
    /// The start of the range of timestamps to correct. The range covers the dates that the clock
    /// had shown since the boot. It also covers the skipped dates, because a gateway whose clock
    /// has not jumped continues to use them.
    from_ms: i64,
    to_ms: i64,
    /// The size of the step.
    by_ms: i64,
}

impl ClockSteps {
    /// Checks whether the wall clock has jumped. The time since boot must include any time asleep.
    pub fn handle_time(&mut self, now: Now) {
        let booted_ms = |at: Now| at.wall_ms.saturating_sub_unsigned(at.mono_ms);
        let Some(last) = self.last.replace(now) else {
            return;
        };
        let mut by_ms = booted_ms(now) - booted_ms(last);
        if by_ms >= CLOCK_STEP_MS_MIN && self.is_trusted {
            self.steps.drain(..self.steps.len() / STEPS_MAX);
            let earlier_ms: i64 = self.steps.iter().map(|step| step.by_ms).sum();
            self.steps.push(ClockStep {
                from_ms: booted_ms(last) - earlier_ms,
                to_ms: (now.wall_ms - by_ms).max(last.wall_ms + by_ms - 1),
                by_ms,
            });
        }
        while by_ms <= -CLOCK_STEP_MS_MIN
            && let Some(mut step) = self.steps.pop()
        {
            by_ms += step.by_ms;
            step.by_ms = by_ms;
            step.to_ms = step.to_ms.min(now.wall_ms - CLOCK_STEP_MS_MIN);
            self.steps
                .extend((by_ms >= CLOCK_STEP_MS_MIN).then_some(step));
        }
    }

    /// Records how far the date of the last check can be trusted.
    pub fn handle_trust(&mut self, trust: ClockTrust) {
        self.is_trusted = trust == ClockTrust::Right;
    }

    /// Adjusts a timestamp by the clock steps that happened after it was taken.
    pub fn corrected_ms(&self, ms: i64) -> i64 {
        let is_later = |step: &&ClockStep| (step.from_ms..=step.to_ms).contains(&ms);
        let later = self.steps.iter().filter(is_later);
        later.fold(ms, |ms, step| ms.saturating_add(step.by_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOOTED_MS: i64 = 1_800_000_000_000;
    const DAY_MS: i64 = 86_400_000;

    /// The steps after one check per minute, with the clock ahead by the given number of days at
    /// each.
    fn seen(days: &[i64], trust: ClockTrust) -> ClockSteps {
        let mut steps = ClockSteps::default();
        for (minute, days) in (1..).zip(days) {
            steps.handle_time(Now {
                mono_ms: minute * 60_000,
                wall_ms: BOOTED_MS + minute as i64 * 60_000 + days * DAY_MS,
            });
            steps.handle_trust(trust);
        }
        steps
    }

    #[test]
    fn timestamps_of_this_boot_follow_each_unreversed_step() {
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
    fn setting_an_untrusted_clock_is_not_a_step() {
        let stamp_ms = BOOTED_MS + 60_000;
        let steps = seen(&[0, 10], ClockTrust::Unsynced);
        assert_eq!(steps.corrected_ms(stamp_ms), stamp_ms);
    }
}
