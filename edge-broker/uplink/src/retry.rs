//! How long to wait before a connection is tried again.
//!
//! A try that ends before there is a TCP connection costs about a hundred bytes, and its success is
//! how the return of central is noticed: it is repeated every 5 s at least. So an outage costs
//! about 30 bytes a second for each configured address. One that came further costs
//! kilobytes of TLS and login, and somebody has to repair something: it may wait longer. The two
//! are counted apart, so that an hour of refused connections does not make the first failure behind
//! it wait, and a lost packet does not speed up a wrong password.

use crate::Ms;

/// The longest wait after an early end is this part of `retry_ms_max`: 5 s of the default 30.
const EARLY_PART: Ms = 6;

/// Tries in a row that failed, of one connection.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tries {
    early: u32,
    late: u32,
}

impl Tries {
    /// One more failed.
    pub fn failed(&mut self, early: bool) {
        let count = if early {
            &mut self.early
        } else {
            &mut self.late
        };
        *count = count.saturating_add(1);
    }

    /// Whether a try has failed.
    pub fn any(&self) -> bool {
        self.early > 0 || self.late > 0
    }

    /// Whether all that is known is that nobody answers.
    pub fn only_early(&self) -> bool {
        self.early > 0 && self.late == 0
    }
}

/// Waits that double with each failure, with jitter that is repeatable from a seed.
#[derive(Debug, Default)]
pub struct Backoff {
    ms_min: Ms,
    ms_max: Ms,
    random: u64,
}

impl Backoff {
    /// Waits from `retry_ms_min` to `retry_ms_max`.
    pub fn new(ms_min: Ms, ms_max: Ms, seed: u64) -> Self {
        Self {
            ms_min,
            ms_max,
            random: seed | 1,
        }
    }

    /// The wait after so many failures in a row.
    pub fn wait(&mut self, failures: u32) -> Ms {
        self.wait_within(failures, self.ms_max)
    }

    /// Returns the backoff delay, with `ms_max` as its upper limit.
    pub fn wait_within(&mut self, failures: u32, ms_max: Ms) -> Ms {
        let wait = Self::doubled(self.ms_min, ms_max, failures);
        wait / 2 + self.random_below(wait / 2 + 1)
    }

    /// The wait after so many failures in a row, without jitter.
    pub fn doubled(ms_min: Ms, ms_max: Ms, failures: u32) -> Ms {
        (ms_min << failures.saturating_sub(1).min(20)).min(ms_max)
    }

    /// The wait that keeps the repeats of so many refused bytes at 22 MB a day, or 29 with jitter.
    pub fn for_bytes(bytes: usize) -> Ms {
        bytes as Ms * 4
    }

    /// The longest wait for a fault of this age, so that data flows soon after its repair.
    pub fn for_age(age_ms: Ms) -> Ms {
        (age_ms / 10).max(60_000)
    }

    /// The wait after a connection that failed, `early` if that was before there was a socket.
    pub fn wait_after(&mut self, tries: Tries, early: bool) -> Ms {
        if early {
            self.wait_within(tries.early, (self.ms_max / EARLY_PART).max(self.ms_min))
        } else {
            self.wait(tries.late)
        }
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
    fn refused_connections_are_tried_often_and_count_nothing_against_what_follows() {
        let mut backoff = Backoff::new(250, 30_000, 1);
        let mut tries = Tries::default();
        for _ in 0..100 {
            tries.failed(true);
            assert!(backoff.wait_after(tries, true) <= 5_000);
        }
        tries.failed(false);
        assert!(backoff.wait_after(tries, false) <= 250);
        (0..20).for_each(|_| tries.failed(false));
        let waits: Vec<Ms> = (0..50).map(|_| backoff.wait_after(tries, false)).collect();
        assert!(waits.iter().all(|ms| (15_000..=30_000).contains(ms)));
    }
}
