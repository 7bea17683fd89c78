//! Decides which of the writes found on a disk count, that is, belong to the log.
//!
//! ```text
//! found      … 66 <- 67?  68 <- 67   71 <- 66   72 <- 71   73 <- 72   75 <- 74?
//!                 torn, given up │       durable up to 72 │    whole        torn
//! valid      … 66                    71         72             73
//! ```
//! Every write names the write that was accepted before it. Up to the durable mark, this chain is
//! followed backwards from the mark. Writes that it skips were abandoned by a later writer, and a
//! break means that data was lost. After the mark, the chain is followed forwards. A break there is
//! a torn tail, which was never acknowledged.
//!
//! This module does no I/O. `judge` passes in what was found, and acts on the verdict.

use std::ops::RangeInclusive;

/// An intact write that was found on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Write {
    pub sequence: u64,
    /// The write accepted before it.
    pub previous: u64,
    pub index: u64,
}

/// A slice that was found on the disk. Sections are passed in write order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Section {
    /// A sealed slice or a copy. All of its writes count.
    Closed {
        continues: u64,
        last_sequence: u64,
        indexes: RangeInclusive<u64>,
    },
    /// A slice that was scanned write by write. `continues` is `None` if its header is lost.
    Open {
        continues: Option<u64>,
        writes: Vec<Write>,
    },
}

/// A range of writes that were durable but are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The missing write sequences lie after `after`, up to `to`.
    pub after: u64,
    pub to: u64,
    /// The position of the section that should contain the missing writes, or that precedes them.
    pub section: usize,
    /// The Raft index of the last write before the gap.
    pub index_before: u64,
    /// The Raft index of the first write after the gap.
    pub index_after: Option<u64>,
    /// The lowest Raft index written after the gap. Lost entries from that index on had been
    /// overwritten anyway.
    pub void_from: Option<u64>,
}

/// The writes that count, and the gaps between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// For each section, the write sequences that count. Empty for closed sections.
    pub counts: Vec<Vec<u64>>,
    /// The gaps, oldest first.
    pub gaps: Vec<Gap>,
}

/// Judges all writes, given the last one known to have been durable.
pub fn judge(sections: &[Section], durable: u64) -> Verdict {
    let sections = &without_copied(sections);
    let mut verdict = Verdict {
        counts: vec![Vec::new(); sections.len()],
        gaps: Vec::new(),
    };
    follow_back(sections, durable, &mut verdict);
    follow_forward(sections, durable, &mut verdict);
    verdict
}

/// Removes from the open sections all writes within the range of a closed one. The closed slice
/// holds everything that counts in its range, so these writes are leftovers from copying.
fn without_copied(sections: &[Section]) -> Vec<Section> {
    let closed: Vec<RangeInclusive<u64>> = sections
        .iter()
        .filter_map(|section| match section {
            Section::Closed {
                continues,
                last_sequence,
                ..
            } => Some(continues + 1..=*last_sequence),
            Section::Open { .. } => None,
        })
        .collect();
    let mut sections = sections.to_vec();
    for section in &mut sections {
        if let Section::Open { writes, .. } = section {
            writes.retain(|write| !closed.iter().any(|range| range.contains(&write.sequence)));
        }
    }
    sections
}

/// The state of the backward walk along the chain.
struct BackwardWalk {
    /// The write sequence that the walk expects next.
    expected: u64,
    index_after: Option<u64>,
    void_from: Option<u64>,
    gaps: Vec<Gap>,
}

impl BackwardWalk {
    /// Arrives at a write or at the boundary of a slice. Records a gap if `sequence` is below the
    /// expected one.
    fn arrive_at(&mut self, sequence: u64, section: usize, index_before: u64) {
        if sequence < self.expected {
            self.gaps.push(Gap {
                after: sequence,
                to: self.expected,
                section,
                index_before,
                index_after: self.index_after,
                void_from: self.void_from,
            });
        }
    }

    /// Steps back over a write with this Raft index, and expects `previous` next.
    fn step_back(&mut self, index: u64, previous: u64) {
        self.index_after = Some(index);
        self.void_from = Some(self.void_from.map_or(index, |lowest| lowest.min(index)));
        self.expected = previous;
    }

    /// Goes through the writes of an open slice; returns those of the chain, oldest first.
    fn walk(&mut self, writes: &[Write], section: usize) -> Vec<u64> {
        let mut accepted = Vec::new();
        for write in writes.iter().rev() {
            // Writes that the chain skips were abandoned by a later writer.
            if write.sequence <= self.expected {
                self.arrive_at(write.sequence, section, write.index);
                self.step_back(write.index, write.previous);
                accepted.push(write.sequence);
            }
        }
        accepted.reverse();
        accepted
    }
}

fn follow_back(sections: &[Section], durable: u64, verdict: &mut Verdict) {
    let mut back = BackwardWalk {
        expected: durable,
        index_after: None,
        void_from: None,
        gaps: Vec::new(),
    };
    for (at, section) in sections.iter().enumerate().rev() {
        match section {
            Section::Closed {
                continues,
                last_sequence,
                indexes,
            } => {
                back.arrive_at(*last_sequence, at, *indexes.end());
                back.step_back(*indexes.start(), *continues);
            }
            Section::Open { continues, writes } => {
                let accepted = back.walk(writes, at);
                // A slice in which no write counts was itself abandoned, so its header is ignored.
                let predecessor = continues.filter(|_| !accepted.is_empty());
                verdict.counts[at] = accepted;
                if let Some(continues) = predecessor.filter(|continues| *continues < back.expected)
                {
                    let before = index_before(sections, at);
                    back.arrive_at(continues, at, before);
                    back.expected = continues;
                }
            }
        }
    }
    if back.expected > 0 {
        back.arrive_at(0, 0, 0);
    }
    back.gaps.reverse();
    verdict.gaps = back.gaps;
}

/// Returns the last Raft index in the sections before `at`.
fn index_before(sections: &[Section], at: usize) -> u64 {
    let last = |section: &Section| match section {
        Section::Closed { indexes, .. } => Some(*indexes.end()),
        Section::Open { writes, .. } => writes.last().map(|write| write.index),
    };
    sections[..at].iter().rev().find_map(last).unwrap_or(0)
}

/// Follows the chain forwards from the durable mark. Where it forks, the later branch wins.
fn follow_forward(sections: &[Section], durable: u64, verdict: &mut Verdict) {
    // (section, sequence, index) of what is accepted after the mark.
    let mut accepted: Vec<(usize, u64, u64)> = Vec::new();
    for (at, section) in sections.iter().enumerate() {
        let Section::Open { writes, .. } = section else {
            continue;
        };
        for write in writes.iter().filter(|write| write.sequence > durable) {
            let predecessor = accepted
                .iter()
                .rposition(|(_, sequence, _)| *sequence == write.previous);
            match predecessor {
                Some(position) => accepted.truncate(position + 1),
                None if write.previous == durable => accepted.clear(),
                None => continue,
            }
            accepted.push((at, write.sequence, write.index));
        }
    }
    for (at, sequence, index) in accepted {
        for gap in &mut verdict.gaps {
            gap.void_from = Some(gap.void_from.map_or(index, |lowest| lowest.min(index)));
        }
        verdict.counts[at].push(sequence);
    }
}

#[cfg(test)]
mod tests;
