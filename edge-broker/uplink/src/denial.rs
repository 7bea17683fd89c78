//! Computes the wait while a server denies a login or a right, or a certificate is not accepted.
//!
//! Each try costs kilobytes for TLS and the login, and only a person can remove the cause. So the
//! wait grows to a tenth of the time that the denial has lasted. It only ever lengthens the usual
//! [`Backoff`](crate::Backoff), and any other failure is followed by the usual one alone.

use crate::Ms;

/// The longest wait, unless the uplink's settings name another one.
pub const DENIED_MS_MAX: Ms = 900_000;
/// The time that a denial has lasted is divided by this to give the wait.
const AGE_DIVISOR: Ms = 10;

/// How long the tries of one connection or request have been denied. A success replaces it with
/// the default.
#[derive(Debug, Clone, Copy, Default)]
pub struct Denial {
    /// The time from each denied try to the next failure, so that an outage does not count.
    lasted_ms: Ms,
    /// The time of the latest failure, if that was a denial.
    denied_at: Option<Ms>,
}

impl Denial {
    /// Records a failed try.
    pub fn handle_failure(&mut self, is_denied: bool, now: Ms) {
        self.lasted_ms += self.denied_at.map_or(0, |at| now.saturating_sub(at));
        self.denied_at = is_denied.then_some(now);
    }

    /// Whether the latest try was denied.
    pub fn is_current(&self) -> bool {
        self.denied_at.is_some()
    }

    /// Returns the least wait after the latest failure.
    pub fn wait_ms(&self, ms_max: Ms) -> Ms {
        self.denied_at
            .map_or(0, |_| Self::wait_for_age(self.lasted_ms, ms_max))
    }

    /// Returns the least wait after a denial that has lasted `age_ms`.
    pub fn wait_for_age(age_ms: Ms, ms_max: Ms) -> Ms {
        (age_ms / AGE_DIVISOR).min(ms_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: Ms = 3_600_000;

    #[test]
    fn the_wait_is_a_tenth_of_the_denied_time_without_outages() {
        let mut denial = Denial::default();
        let mut wait_after = |is_denied, now| {
            denial.handle_failure(is_denied, now);
            denial.wait_ms(DENIED_MS_MAX)
        };
        assert_eq!(wait_after(true, HOUR_MS), 0);
        assert_eq!(wait_after(true, 2 * HOUR_MS), 360_000);
        assert_eq!(wait_after(false, 2 * HOUR_MS + 360_000), 0);
        assert_eq!(wait_after(true, 100 * HOUR_MS), 396_000);
        assert_eq!(wait_after(true, 200 * HOUR_MS), 900_000);
        assert_eq!(denial.wait_ms(500), 500);
    }
}
