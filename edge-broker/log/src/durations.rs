//! Percentiles over a sliding window of recent durations.
//!
//! This crate uses it for syncs, `edge-site` for commits, and the MQTT door for acknowledgements.
//! It does no I/O.

/// How many durations the window holds.
const SAMPLES_MAX: usize = 1024;

/// The newest durations, in microseconds.
#[derive(Debug, Default)]
pub struct Durations {
    us: Vec<u32>,
    next: usize,
}

/// Percentiles of durations; 0 while there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Percentiles {
    /// The median, in microseconds.
    pub p50_us: u64,
    /// The 99th percentile, in microseconds.
    pub p99_us: u64,
}

impl Durations {
    /// Adds a duration, which replaces the oldest one.
    pub fn add(&mut self, us: u64) {
        let us = u32::try_from(us).unwrap_or(u32::MAX);
        match self.us.get_mut(self.next) {
            Some(old) => *old = us,
            None => self.us.push(us),
        }
        self.next = (self.next + 1) % SAMPLES_MAX;
    }

    /// Computes the percentiles. This scans the whole window, so call it for a status report rather
    /// than after every `add`.
    pub fn percentiles(&self) -> Percentiles {
        let Some(last) = self.us.len().checked_sub(1) else {
            return Percentiles::default();
        };
        let mut all = self.us.clone();
        let mut at = |percent: usize| u64::from(*all.select_nth_unstable(last * percent / 100).1);
        Percentiles {
            p50_us: at(50),
            p99_us: at(99),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Durations, Percentiles, SAMPLES_MAX};

    #[test]
    fn percentiles_cover_only_the_newest_samples() {
        let mut durations = Durations::default();
        assert_eq!(durations.percentiles(), Percentiles::default());
        (0..5_000).for_each(|_| durations.add(1 << 40));
        (0..SAMPLES_MAX as u64).for_each(|us| durations.add(us));
        let of_the_newest = Percentiles {
            p50_us: 511,
            p99_us: 1012,
        };
        assert_eq!(durations.percentiles(), of_the_newest);
    }
}
