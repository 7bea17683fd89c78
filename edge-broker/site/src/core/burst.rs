//! Detects the end of a burst of writes, so that the memory used for it can be released.

const PERIOD_MS: u64 = 30_000;

/// A period is quiet if the log grows by less than this, which is about 60 unbatched messages a
/// second.
const QUIET_BYTES_MAX: u64 = 1 << 20;

/// The growth of the log, period by period.
#[derive(Default)]
pub(crate) struct Burst {
    period_end_ms: u64,
    /// The total bytes committed at the start of the current period.
    total_bytes: u64,
    /// The growth in the periods since the last quiet one.
    bytes: u64,
}

impl Burst {
    /// Takes the total bytes committed so far. If a burst has just ended, returns its size.
    pub fn handle_total(&mut self, now_ms: u64, total_bytes: u64) -> Option<u64> {
        if now_ms < self.period_end_ms {
            return None;
        }
        self.period_end_ms = now_ms + PERIOD_MS;
        let growth = total_bytes - std::mem::replace(&mut self.total_bytes, total_bytes);
        if growth >= QUIET_BYTES_MAX {
            self.bytes += growth;
            return None;
        }
        Some(std::mem::take(&mut self.bytes)).filter(|bytes| *bytes > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second and the size of each end of a burst, in ten minutes with this growth a second.
    fn ends(growth: impl Fn(u64) -> u64) -> Vec<(u64, u64)> {
        let (mut burst, mut total) = (Burst::default(), 0);
        let end = |second| {
            total += growth(second);
            Some((second, burst.handle_total(second * 1000, total)?))
        };
        (0..600).filter_map(end).collect()
    }

    #[test]
    fn a_burst_ends_once_despite_occasional_messages() {
        let growth = |second| 5000 + u64::from((20..40).contains(&second)) * 1_000_000;
        assert_eq!(ends(growth), [(90, 20_300_000)]);
    }

    #[test]
    fn a_steady_load_never_ends_a_burst() {
        for growth in [0, 5000, 1_000_000] {
            assert_eq!(ends(|_| growth), []);
        }
    }
}
