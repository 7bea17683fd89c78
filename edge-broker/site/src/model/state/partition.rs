//! One partition's marks: where it begins and ends, how far central has it, where it has gaps.

use serde::{Deserialize, Serialize};

use super::losses::INCARNATION_JUMP;

/// One partition's applied marks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionState {
    /// First offset there is.
    pub start: i64,
    /// First offset there is not: `committed_end`.
    pub end: i64,
    /// First offset that central does not have; follows the start.
    pub forwarded: i64,
    /// Offsets `from..to` without records, ascending: never given away (jumps), or lost by the
    /// disk. Below the start only jumps are kept: a gateway that the site went on without finds by
    /// them which of its records the site lacks, however late it returns.
    pub gaps: Vec<(i64, i64)>,
    /// Some (offset, site time) along the way, for "waiting since"; thinned out as it grows.
    pub samples: Vec<(i64, i64)>,
}

/// Samples per partition; every second one goes when there are more.
pub(super) const SAMPLES_MAX: usize = 32;

/// Gaps per partition; the two that are closest become one when there are more.
pub(super) const GAPS_MAX: usize = 256;

/// Adds `from..to` to spans that are ascending and apart; neighbours become one.
pub(super) fn add_span(spans: &mut Vec<(i64, i64)>, from: i64, to: i64) {
    spans.push((from, to));
    spans.sort_unstable();
    spans.dedup_by(|later, earlier| {
        let joins = later.0 <= earlier.1;
        if joins {
            earlier.1 = earlier.1.max(later.1);
        }
        joins
    });
}

/// Estimates the site time of the record at a mark.
pub(super) fn sampled_ms(samples: &[(i64, i64)], mark: i64) -> Option<i64> {
    let at = samples.partition_point(|&(offset, _)| offset <= mark);
    Some(samples.get(at.saturating_sub(1))?.1)
}

/// Notes the site time of an offset, and forgets the samples that a mark has passed.
pub(super) fn add_sample(samples: &mut Vec<(i64, i64)>, mark: i64, offset: i64, time_ms: i64) {
    // The least time between two samples. Nothing needs a finer resolution.
    const SPACING_MS: i64 = 1000;
    if samples.last().is_some_and(|it| time_ms - it.1 < SPACING_MS) {
        return;
    }
    let waiting = samples.partition_point(|&(offset, _)| offset <= mark);
    samples.drain(..waiting.saturating_sub(1));
    samples.push((offset, time_ms));
    if samples.len() > SAMPLES_MAX {
        // The one goes that leaves the smallest gap.
        let gaps = samples.windows(3).map(|w| w[2].1 - w[0].1);
        if let Some((at, _)) = gaps.enumerate().min_by_key(|&(_, gap)| gap) {
            samples.remove(at + 1);
        }
    }
}

impl PartitionState {
    /// How many records there are or were within `from..to`.
    pub fn records_between(&self, from: i64, to: i64) -> u64 {
        if to <= from {
            return 0;
        }
        let overlap = |&(a, b): &(i64, i64)| (b.min(to) - a.max(from)).max(0);
        let gaps = self.gaps.iter().filter(|(_, end)| *end > self.start);
        (to - from - gaps.map(overlap).sum::<i64>()).max(0) as u64
    }

    /// Estimates the site time of the first record that central lacks.
    pub fn waiting_since_ms(&self) -> Option<i64> {
        sampled_ms(&self.samples, self.forwarded).filter(|_| self.forwarded < self.end)
    }

    pub(super) fn sample(&mut self, offset: i64, site_time_ms: i64) {
        add_sample(&mut self.samples, self.forwarded, offset, site_time_ms);
    }

    pub(super) fn move_start(&mut self, start: i64) {
        self.start = start.clamp(self.start, self.end);
        self.forwarded = self.forwarded.max(self.start);
        let start = self.start;
        self.gaps
            .retain(|&(from, to)| to > start || to - from >= INCARNATION_JUMP);
    }

    pub(super) fn jump_to(&mut self, base: i64) {
        if base > self.end {
            self.add_gap(self.end, base);
            self.end = base;
        }
    }

    /// Notes that there are no records within `from..to`.
    pub(super) fn add_gap(&mut self, from: i64, to: i64) {
        if from >= to {
            return;
        }
        add_span(&mut self.gaps, from, to);
        if self.gaps.len() > GAPS_MAX {
            let between = self.gaps.windows(2).map(|pair| pair[1].0 - pair[0].1);
            if let Some((at, _)) = between.enumerate().min_by_key(|&(_, records)| records) {
                self.gaps[at].1 = self.gaps.remove(at + 1).1;
            }
        }
    }
}
