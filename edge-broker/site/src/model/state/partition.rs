//! The replicated state of one partition: its start and end offsets, central's progress, and its
//! gaps.

use serde::{Deserialize, Serialize};

use super::losses::INCARNATION_JUMP;

/// The offsets of one partition, as of the last applied entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionState {
    /// The first available offset.
    pub start: i64,
    /// The offset after the last committed record, which `Marks` calls `committed_end`.
    pub end: i64,
    /// The first offset that central does not have. It moves with `start` if that overtakes it.
    pub forwarded: i64,
    /// The offset ranges `from..to` that have no records, in ascending order. They were either lost
    /// by the disk, or skipped by a jump of all offsets (see `INCARNATION_JUMP`). Below `start`,
    /// only jumps are remembered. If the site has continued without a gateway, they show that
    /// gateway which of its records the site lacks, however late it returns.
    pub gaps: Vec<(i64, i64)>,
    /// Samples of (offset, site time), for estimating how long a record has waited. They are
    /// thinned out as the list grows.
    pub samples: Vec<(i64, i64)>,
}

/// The most samples per partition. Beyond it, the sample whose neighbours are closest in time is
/// removed.
pub(super) const SAMPLES_MAX: usize = 32;

/// The most gaps per partition. Beyond it, the two closest gaps are merged.
pub(super) const GAPS_MAX: usize = 256;

/// Adds `from..to` to a sorted list of disjoint spans, merging those that touch or overlap.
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

/// Estimates the site time of the record at the offset `mark`.
pub(super) fn sampled_ms(samples: &[(i64, i64)], mark: i64) -> Option<i64> {
    let at = samples.partition_point(|&(offset, _)| offset <= mark);
    Some(samples.get(at.saturating_sub(1))?.1)
}

/// Records the site time of an offset, and drops the samples that are no longer needed for offsets
/// from `mark` on.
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
        // Remove the sample whose removal leaves the smallest gap.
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
