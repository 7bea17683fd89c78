//! The steps forward of a wall clock that was believed, as one process has seen them. Pure.
//!
//! A message that was stamped before such a clock step and since the boot is not older for it:
//! either the new date is wrong, or the old one was, and the time since boot is right in both
//! cases. The age of a message from before the boot is only known by the date.

use crate::model::{ClockTrust, Now};

/// Smaller steps are the ordinary work of a time service.
const CLOCK_STEP_MS_MIN: i64 = 2000;

/// Beyond so many clock steps the oldest is forgotten.
const STEPS_MAX: usize = 8;

/// The clock steps that have not been taken back, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClockSteps {
    /// The clocks at the last check.
    last: Option<Now>,
    is_believed: bool,
    steps: Vec<ClockStep>,
}

#[derive(Clone, Copy, Debug)]
struct ClockStep {
    /// The dates that the clock had shown since the boot, and those that it has skipped. Another
    /// gateway, whose clock has not jumped, goes on to stamp with these.
    from_ms: i64,
    to_ms: i64,
    by_ms: i64,
}

impl ClockSteps {
    /// Looks at the clocks. The time since boot has to include any time asleep.
    pub fn handle_time(&mut self, now: Now) {
        let booted_ms = |at: Now| at.wall_ms.saturating_sub_unsigned(at.mono_ms);
        let Some(last) = self.last.replace(now) else {
            return;
        };
        let mut by_ms = booted_ms(now) - booted_ms(last);
        if by_ms >= CLOCK_STEP_MS_MIN && self.is_believed {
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

    /// Takes how far the date of the last check can be believed.
    pub fn handle_trust(&mut self, trust: ClockTrust) {
        self.is_believed = trust == ClockTrust::Right;
    }

    /// A timestamp as the clock would have made it if it had always run as it does now.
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

    /// After a look at each minute, with the clock so many days ahead.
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
    fn a_stamp_since_the_boot_moves_with_each_step_that_stays() {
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
    fn a_clock_that_was_not_believed_is_set_and_does_not_jump() {
        let stamp_ms = BOOTED_MS + 60_000;
        let steps = seen(&[0, 10], ClockTrust::Unsynced);
        assert_eq!(steps.corrected_ms(stamp_ms), stamp_ms);
    }
}
