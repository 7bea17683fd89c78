//! A logarithmic histogram of durations. It takes a few kilobytes, and its quantiles are accurate
//! to 3 %.
//!
//! `edge_log::Durations` is not used because it remembers only the newest values. A load test must
//! count all acknowledgements, including those around a restart.

/// Buckets per doubling.
const STEPS: f64 = 32.0;

/// Durations in microseconds.
#[derive(Debug, Clone, Default)]
pub struct Histogram {
    buckets: Vec<u64>,
    count: u64,
    max_us: u64,
}

impl Histogram {
    /// Counts one duration.
    pub fn add(&mut self, us: u64) {
        let at = ((us.max(1) as f64).log2() * STEPS) as usize;
        if self.buckets.len() <= at {
            self.buckets.resize(at + 1, 0);
        }
        self.buckets[at] += 1;
        self.count += 1;
        self.max_us = self.max_us.max(us);
    }

    /// The duration at `quantile` (0 to 1), or 0 if the histogram is empty.
    pub fn quantile_us(&self, quantile: f64) -> u64 {
        let wanted = ((self.count as f64 * quantile).ceil() as u64).max(1);
        let mut seen = 0;
        let reached = self.buckets.iter().position(|count| {
            seen += count;
            seen >= wanted
        });
        let end_us = |at: usize| ((at + 1) as f64 / STEPS).exp2() as u64;
        reached.map_or(0, end_us).min(self.max_us)
    }
}

#[cfg(test)]
mod tests {
    use super::Histogram;

    #[test]
    fn quantiles_are_within_three_percent() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.quantile_us(0.99), 0, "nothing counted");
        (0..=100_000).for_each(|us| histogram.add(us));
        for (quantile, exact) in [(0.5, 50_000.0), (0.99, 99_000.0), (0.001, 100.0)] {
            let found = histogram.quantile_us(quantile) as f64;
            assert!((found / exact - 1.0).abs() < 0.032, "{quantile}: {found}");
        }
        assert_eq!(histogram.quantile_us(1.0), 100_000);
    }
}
