//! Decides which reads of the line are left out while central denies the login or a right.
//!
//! A gateway reads the line every 20 s while that fails, only to show whether the referee works.
//! Those reads wait as all tries of an uplink do. A gateway that needs a decision asks every
//! second, and never waits.

use uplink::{Denial, Ms};

use super::RefereeError;

/// A read that follows the previous one within this time is needed for a decision.
const URGENT_MS: Ms = 5000;

#[derive(Default)]
pub(super) struct DeniedReads {
    ms_max: Ms,
    denial: Denial,
    /// The error of the last read, and the time until which it is repeated.
    repeated: Option<(RefereeError, Ms)>,
    asked_at: Ms,
}

impl DeniedReads {
    pub fn new(ms_max: Ms) -> Self {
        Self {
            ms_max,
            ..Self::default()
        }
    }

    /// Returns the error with which to answer a read, unless central is to be asked.
    pub fn handle_read(&mut self, now: Ms) -> Option<RefereeError> {
        let is_urgent = now < std::mem::replace(&mut self.asked_at, now) + URGENT_MS;
        let (error, until) = self.repeated.as_ref()?;
        (now < *until && !is_urgent).then(|| error.clone())
    }

    pub fn handle_failure(&mut self, error: RefereeError, is_denied: bool, now: Ms) {
        self.denial.handle_failure(is_denied, now);
        self.repeated = Some((error, now + self.denial.wait_ms(self.ms_max)));
    }

    pub fn handle_success(&mut self) {
        *self = Self::new(self.ms_max);
    }

    /// Lets the next read pass, because the cause may be gone.
    pub fn retry(&mut self) {
        self.repeated = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_read_waits_unless_a_decision_is_needed() {
        let (error, day) = (RefereeError::refused("no right", "grant it"), 86_400_000);
        let mut reads = DeniedReads::new(900_000);
        reads.handle_failure(error.clone(), true, 0);
        reads.handle_failure(error.clone(), true, day);
        assert_eq!(reads.handle_read(day + 20_000), Some(error.clone()));
        assert_eq!(reads.handle_read(day + 21_000), None);
        assert_eq!(reads.handle_read(day + 880_000), Some(error));
        assert_eq!(reads.handle_read(day + 900_000), None);
    }
}
