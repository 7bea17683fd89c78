//! Tracks the records that a disk has lost, and detects missing records at startup.
//!
//! ```text
//! state     start ───────────────────────── end       what there should be
//! slices    [0,2860)      [3547,…)                     what there is
//! missing            2860..3547                        an unrecorded loss: ledger and alarm
//! ```
//! Topics that were ever compacted are not checked, because compaction leaves gaps. This module
//! does no I/O. The core calls it once after a start, when it knows what the slices hold.

use std::collections::{BTreeMap, BTreeSet};

use edge_log::{SliceInfo, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::State;

/// A partition and offsets `from..to` of it.
pub type Span = (TopicPartition, i64, i64);

/// Records that the disk lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostOffsets {
    /// The topic's name at the time of the loss.
    #[serde(rename = "topic")]
    pub topic_name: String,
    /// The partition number.
    pub partition: u32,
    /// The first lost offset.
    pub first: i64,
    /// The last lost offset, inclusive.
    pub last: i64,
}

/// The known gaps in the log, as part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holes {
    lost: Vec<LostOffsets>,
    /// Topics that were compacted at any time.
    compacted: BTreeSet<TopicId>,
    /// [`State::first_stored`] of the partitions in which it is below the start. Stored from log
    /// level 11 on.
    #[serde(skip)]
    pub(super) kept_from: BTreeMap<TopicPartition, i64>,
}

/// The most lost ranges that are remembered. Older ones are dropped, but the ledger still counts
/// their records.
const LOST_MAX: usize = 256;

impl Holes {
    /// Lost records, in the order in which they were found.
    pub fn lost(&self) -> &[LostOffsets] {
        &self.lost
    }

    /// How many of these records have not been recorded as lost before.
    pub fn not_told(&self, lost: &LostOffsets) -> u64 {
        let same_partition = |known: &&LostOffsets| {
            known.topic_name == lost.topic_name && known.partition == lost.partition
        };
        let known = self.lost.iter().filter(same_partition);
        let known = known.map(|known| (known.first, known.last + 1)).collect();
        let unrecorded = uncovered(lost.first, lost.last + 1, known).into_iter();
        unrecorded.map(|(from, to)| (to - from) as u64).sum()
    }

    /// Takes note of lost records.
    pub fn add(&mut self, lost: LostOffsets) {
        let adjacent = self.lost.last_mut().filter(|known| {
            known.topic_name == lost.topic_name
                && known.partition == lost.partition
                && known.last + 1 == lost.first
        });
        match adjacent {
            Some(known) => known.last = lost.last,
            None => self.lost.push(lost),
        }
        let excess = self.lost.len().saturating_sub(LOST_MAX);
        self.lost.drain(..excess);
    }

    /// Forgets the lost records, which were another gateway's.
    pub(super) fn forget_lost(&mut self) {
        self.lost.clear();
    }

    /// Records that a topic is compacted from now on.
    pub fn note_compacted(&mut self, topic: TopicId) {
        self.compacted.insert(topic);
    }

    /// Forgets a deleted topic.
    pub fn forget(&mut self, topic: TopicId) {
        self.compacted.remove(&topic);
        self.kept_from.retain(|tp, _| tp.topic != topic);
    }
}

/// The end of every partition that slices must cover.
pub fn ends(state: &State) -> BTreeMap<TopicPartition, i64> {
    let mut ends = BTreeMap::new();
    for (&topic, topic_state) in &state.topics {
        for (partition, marks) in (0..).zip(&topic_state.partitions) {
            ends.insert(TopicPartition { topic, partition }, marks.end);
        }
    }
    ends
}

/// Finds the records below `ends` that should exist according to the state, but that are in no
/// slice and are not known to be lost.
pub fn missing(
    state: &State,
    ends: &BTreeMap<TopicPartition, i64>,
    slices: &[SliceInfo],
) -> Vec<Span> {
    let mut held: BTreeMap<TopicPartition, Vec<(i64, i64)>> = BTreeMap::new();
    for span in slices.iter().flat_map(|slice| &slice.partitions) {
        let held = held.entry(span.partition).or_default();
        held.push((span.first_offset, span.next_offset));
    }
    let mut missing = Vec::new();
    for (&tp, &end) in ends {
        for (from, to) in uncovered(0, end, held.remove(&tp).unwrap_or_default()) {
            missing.extend(expected(state, (tp, from, to)));
        }
    }
    missing
}

/// Returns the offsets of a span that should have a record, according to the state.
pub fn expected(state: &State, (tp, from, to): Span) -> Vec<Span> {
    let marks = state.partition(tp);
    let Some(marks) = marks.filter(|_| !state.holes.compacted.contains(&tp.topic)) else {
        return Vec::new();
    };
    let parts = uncovered(from.max(marks.start), to.min(marks.end), marks.gaps.clone());
    parts.into_iter().map(|(from, to)| (tp, from, to)).collect()
}

/// Parts of `start..end` that no range covers.
fn uncovered(start: i64, end: i64, mut ranges: Vec<(i64, i64)>) -> Vec<(i64, i64)> {
    ranges.sort_unstable();
    let mut out = Vec::new();
    let mut next = start;
    for (from, to) in ranges {
        if from.min(end) > next {
            out.push((next, from.min(end)));
        }
        next = next.max(to);
    }
    if next < end {
        out.push((next, end));
    }
    out
}

#[cfg(test)]
mod tests;
