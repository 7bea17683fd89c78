//! Remembers when the records of a partition entered the log, by the uplink's monotonic clock. This
//! module does no I/O.
//!
//! An age that is counted from there depends neither on the date nor on a producer's timestamps. It
//! can be too low by a sixteenth, or by a tenth of a second, but never too high.

use uplink::Ms;

/// Commits within a period of this length share a sample.
const SPACING_MS: Ms = 100;
/// At this number of samples, the older ones are thinned out. Ten years then take fewer than 480.
const SAMPLES_MAX: usize = 512;

/// All records before the offset `end` were in the log at the time `at`.
#[derive(Clone, Copy)]
struct Sample {
    end: i64,
    at: Ms,
}

pub(super) struct Arrivals {
    /// The partition as it was first seen.
    first: Sample,
    later: Vec<Sample>,
}

impl Arrivals {
    /// Begins with a partition that has the records before `end` already.
    pub(super) fn new(end: i64, now: Ms) -> Arrivals {
        Arrivals {
            first: Sample { end, at: now },
            later: Vec::new(),
        }
    }

    /// Records that the partition now ends at `end`.
    pub(super) fn handle_end(&mut self, end: i64, now: Ms) {
        if end <= self.later.last().unwrap_or(&self.first).end {
            return;
        }
        self.later
            .pop_if(|last| last.at / SPACING_MS == now / SPACING_MS);
        self.later.push(Sample { end, at: now });
        if self.later.len() >= SAMPLES_MAX {
            self.thin_out(now);
        }
    }

    /// Divides the past into periods that get longer with age, and keeps the last sample of each.
    /// Their lengths are powers of two, so periods only ever merge.
    fn thin_out(&mut self, now: Ms) {
        let mut next_at = Ms::MAX;
        self.later.reverse();
        self.later.retain(|sample| {
            let shift = ((now - sample.at) / 16).max(1).ilog2();
            std::mem::replace(&mut next_at, sample.at) >> shift != sample.at >> shift
        });
        self.later.reverse();
    }

    /// Whether the record was there before the partition was first seen, so that it may be of any
    /// age.
    pub(super) fn was_there(&self, offset: i64) -> bool {
        offset < self.first.end
    }

    /// For how long the record has been seen in the log.
    pub(super) fn age_ms(&self, offset: i64, now: Ms) -> u64 {
        if self.was_there(offset) {
            return now.saturating_sub(self.first.at);
        }
        let index = self.later.partition_point(|sample| sample.end <= offset);
        let sample = self.later.get(index);
        sample.map_or(0, |sample| now.saturating_sub(sample.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_never_too_high_and_the_samples_are_bounded() {
        for interval_ms in [7, 1000, 3_600_000] {
            let mut arrivals = Arrivals::new(0, 0);
            let count = 20_000;
            for offset in 0..count {
                arrivals.handle_end(offset as i64 + 1, offset * interval_ms);
                assert!(arrivals.later.len() < SAMPLES_MAX);
            }
            for offset in 0..count {
                let true_ms = (count - offset) * interval_ms;
                let least_ms = (true_ms - true_ms / 16).saturating_sub(SPACING_MS);
                let age_ms = arrivals.age_ms(offset as i64, count * interval_ms);
                assert!(
                    (least_ms..=true_ms).contains(&age_ms),
                    "{age_ms} for {true_ms}"
                );
            }
        }
    }
}
