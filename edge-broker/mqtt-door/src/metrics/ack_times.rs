//! A histogram of the times from PUBLISH to PUBACK. Unlike percentiles, histograms of several
//! gateways or periods can be added up.

const BUCKETS: usize = 16;

/// Acknowledged publishes since the start, by how long they took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AckTimes {
    /// The publishes of each bucket of [`AckTimes::BOUNDS_US`]. They are not cumulative.
    pub counts: [u64; BUCKETS],
    /// The sum of all times, in microseconds.
    pub sum_us: u64,
}

impl AckTimes {
    /// The longest time in each bucket, in microseconds. The last bucket has no limit.
    pub const BOUNDS_US: [u64; BUCKETS] = [
        250,
        500,
        1_000,
        2_500,
        5_000,
        10_000,
        25_000,
        50_000,
        100_000,
        250_000,
        500_000,
        1_000_000,
        2_500_000,
        10_000_000,
        60_000_000,
        u64::MAX,
    ];

    /// Adds publishes that were acknowledged together.
    pub(crate) fn add(&mut self, us: u64, count: u64) {
        self.counts[Self::BOUNDS_US.partition_point(|bound| *bound < us)] += count;
        self.sum_us = self.sum_us.saturating_add(us.saturating_mul(count));
    }

    /// A percentile of the times since an earlier reading, in microseconds, or `None` if there were
    /// no publishes.
    ///
    /// The value is interpolated within its bucket, as Prometheus does.
    pub fn percentile_us_since(&self, earlier: &AckTimes, percent: u8) -> Option<u64> {
        let counts: [u64; BUCKETS] =
            std::array::from_fn(|at| self.counts[at].saturating_sub(earlier.counts[at]));
        let mut rank = counts.iter().sum::<u64>() as f64 * f64::from(percent.min(100)) / 100.0;
        let mut lower = 0;
        for (count, upper) in counts.into_iter().zip(Self::BOUNDS_US) {
            if count > 0 && rank <= count as f64 {
                let width = if upper == u64::MAX { 0 } else { upper - lower };
                return Some(lower + (width as f64 * rank / count as f64) as u64);
            }
            (rank, lower) = (rank - count as f64, upper);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::AckTimes;

    #[test]
    fn bounds_are_inclusive_and_percentiles_cover_only_the_period() {
        let mut times = AckTimes::default();
        times.add(250, 2);
        times.add(251, 1);
        assert_eq!((&times.counts[..3], times.sum_us), (&[2, 1, 0][..], 751));
        let earlier = times;
        assert_eq!(times.percentile_us_since(&earlier, 50), None);
        times.add(7_000, 98);
        times.add(u64::MAX, 2);
        assert_eq!(times.percentile_us_since(&earlier, 49), Some(7_500));
        assert_eq!(times.percentile_us_since(&earlier, 99), Some(60_000_000));
    }
}
