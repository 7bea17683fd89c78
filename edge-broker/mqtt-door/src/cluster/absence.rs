//! Decides when the leader considers another gateway failed. Does no I/O.
//!
//! A long silence is not enough. After an outage of the whole network, or after the leader itself
//! was stalled, every gateway has been silent for a long time, and the links come back one by one.
//! So the leader also counts the consecutive checks, one per second, in which it heard nothing.

/// A live gateway is heard from within this many checks, since connection attempts pause for at
/// most 10 s.
const CHECKS_MAX: u64 = 15;

/// The leader's record of one other gateway.
#[derive(Debug, Default)]
pub(super) struct Absence {
    checked_ms: Option<u64>,
    silent_checks: u64,
    is_failed: bool,
}

impl Absence {
    /// Records a check. Returns true when the gateway is considered failed, at most once per
    /// silence.
    pub(super) fn handle_check(&mut self, now_ms: u64, silent_ms: u64, will_after_s: u64) -> bool {
        let checked_ms = self.checked_ms.replace(now_ms);
        if checked_ms.is_none_or(|checked_ms| checked_ms + silent_ms < now_ms) {
            (self.silent_checks, self.is_failed) = (0, false);
            return false;
        }
        self.silent_checks += 1;
        let has_listened = self.silent_checks >= will_after_s.min(CHECKS_MAX);
        let is_gone = has_listened && silent_ms >= will_after_s * 1000;
        is_gone && !std::mem::replace(&mut self.is_failed, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds among `checks` at which a gateway that was last heard at `heard_s` is given up.
    fn given_up(absence: &mut Absence, checks: std::ops::Range<u64>, heard_s: u64) -> Vec<u64> {
        let check = |now_s: &u64| absence.handle_check(now_s * 1000, (now_s - heard_s) * 1000, 30);
        checks.filter(check).collect()
    }

    #[test]
    fn a_gateway_is_given_up_once_in_each_silence() {
        let absence = &mut Absence::default();
        assert_eq!(given_up(absence, 5..100, 0), [30]);
        assert_eq!(given_up(absence, 100..200, 100), [130]);
    }

    #[test]
    fn a_new_or_stalled_leader_waits_before_declaring_a_failure() {
        let absence = &mut Absence::default();
        assert_eq!(given_up(absence, 500..600, 0), [515]);
        assert_eq!(given_up(absence, 9000..9100, 600), [9015]);
    }
}
