//! Computes the backoff between connection attempts.
//!
//! An attempt that fails *early*, before a TCP connection exists, costs about a hundred bytes.
//! Retrying is the only way to notice that the server is back, so it is repeated at least every 5
//! s. An outage then costs about 30 bytes a second for each configured address.
//!
//! An attempt that fails *late* costs kilobytes for TLS and login, and usually needs a manual fix,
//! so its backoff may be longer. An explicit refusal lengthens it further, see [`Denial`].
//!
//! The two kinds are counted separately, so that an hour of refused connections does not lengthen
//! the wait after the first late failure, and a lost packet does not speed up retries with a wrong
//! password.

use crate::{DENIED_MS_MAX, Denial, Ms};

/// The default wait after a first failure.
pub const RETRY_MS_MIN: Ms = 250;
/// The default for the longest wait between two tries.
pub const RETRY_MS_MAX: Ms = 30_000;
const PARKED_MS_MIN: Ms = 30_000;
const PARKED_MS_MAX: Ms = 900_000;
/// `retry_ms_max` is divided by this to give the longest wait after an early failure, which is 5 s
/// for the default of 30 s.
const EARLY_DIVISOR: Ms = 6;

/// The numbers of consecutive early and late failures of one connection.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tries {
    early: u32,
    late: u32,
    /// How long they have been explicit refusals of a login or a certificate.
    pub denial: Denial,
}

impl Tries {
    /// Records a failed attempt.
    pub fn failed(&mut self, early: bool, is_denied: bool, now: Ms) {
        self.denial.handle_failure(is_denied, now);
        let count = if early {
            &mut self.early
        } else {
            &mut self.late
        };
        *count = count.saturating_add(1);
    }

    /// Whether any attempt has failed.
    pub fn any(&self) -> bool {
        self.early > 0 || self.late > 0
    }

    /// Whether there have been failures, and all of them were early.
    pub fn only_early(&self) -> bool {
        self.early > 0 && self.late == 0
    }
}

/// Exponential backoff, with jitter that is deterministic for a given seed.
#[derive(Debug, Default)]
pub struct Backoff {
    ms_min: Ms,
    ms_max: Ms,
    denied_ms_max: Ms,
    random: u64,
}

impl Backoff {
    /// Creates a backoff that grows from `ms_min` to `ms_max`.
    pub fn new(ms_min: Ms, ms_max: Ms, seed: u64) -> Self {
        Self {
            ms_min,
            ms_max,
            denied_ms_max: DENIED_MS_MAX,
            random: seed | 1,
        }
    }

    /// Creates the backoff of an uplink with default settings.
    pub fn standard(seed: u64) -> Self {
        Self::new(RETRY_MS_MIN, RETRY_MS_MAX, seed)
    }

    /// Sets the longest wait that a [`Denial`] causes.
    #[must_use]
    pub fn denied_up_to(self, denied_ms_max: Ms) -> Self {
        Self {
            denied_ms_max,
            ..self
        }
    }

    /// Returns the delay after `failures` consecutive failures.
    pub fn wait(&mut self, failures: u32) -> Ms {
        self.wait_within(failures, self.ms_max)
    }

    /// Returns the backoff delay, with `ms_max` as its upper limit.
    pub fn wait_within(&mut self, failures: u32, ms_max: Ms) -> Ms {
        let wait = Self::doubled(self.ms_min, ms_max, failures);
        wait / 2 + self.random_below(wait / 2 + 1)
    }

    /// Returns the delay after `failures` consecutive failures, without jitter.
    pub fn doubled(ms_min: Ms, ms_max: Ms, failures: u32) -> Ms {
        (ms_min << failures.saturating_sub(1).min(20)).min(ms_max)
    }

    /// Returns the delay that limits retries of a rejected request of `bytes` to 22 MB a day, or 29
    /// MB with jitter.
    pub fn for_bytes(bytes: usize) -> Ms {
        bytes as Ms * 4
    }

    /// Returns the maximum delay for a fault that has lasted `age_ms`, so that forwarding resumes
    /// soon after it is fixed.
    pub fn for_age(age_ms: Ms) -> Ms {
        (age_ms / 10).max(60_000)
    }

    /// Returns how long a topic is parked after its `times`-th refusal in `age_ms`, if each try
    /// costs `bytes`.
    pub fn for_parked(times: u32, age_ms: Ms, bytes: usize) -> Ms {
        let ms_max = PARKED_MS_MAX.max(Self::for_bytes(bytes));
        Self::doubled(PARKED_MS_MIN, ms_max, times).min(Self::for_age(age_ms))
    }

    /// Returns the delay after a failed attempt. `early` means that no TCP connection was
    /// established.
    pub fn wait_after(&mut self, tries: Tries, early: bool) -> Ms {
        let wait = if early {
            self.wait_within(tries.early, (self.ms_max / EARLY_DIVISOR).max(self.ms_min))
        } else {
            self.wait(tries.late)
        };
        wait.max(tries.denial.wait_ms(self.denied_ms_max))
    }

    /// A random number, by xorshift64.
    pub fn random_below(&mut self, bound: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random % bound.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_failures_retry_quickly_and_do_not_lengthen_the_late_backoff() {
        let mut backoff = Backoff::new(250, 30_000, 1);
        let mut tries = Tries::default();
        for _ in 0..100 {
            tries.failed(true, false, 0);
            assert!(backoff.wait_after(tries, true) <= 5_000);
        }
        tries.failed(false, false, 0);
        assert!(backoff.wait_after(tries, false) <= 250);
        (0..20).for_each(|_| tries.failed(false, false, 0));
        let waits: Vec<Ms> = (0..50).map(|_| backoff.wait_after(tries, false)).collect();
        assert!(waits.iter().all(|ms| (15_000..=30_000).contains(ms)));
    }
}
