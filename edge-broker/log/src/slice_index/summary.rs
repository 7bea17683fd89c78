//! The summary of a slice, which is available without reading its index.
//!
//! The summary is updated while the slice grows, and stored at the start of the index file when it
//! is sealed. Start-up normally reads nothing else of a sealed slice. The catalogue holds all
//! summaries in memory.

use serde::{Deserialize, Serialize};

use super::FrameLocation;
use crate::PartitionSpan;
use crate::value::NUMBER_MAX;

/// The summary of a slice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The store that wrote the slice.
    pub store_id: u64,
    /// The write that was accepted before the slice's first. Earlier slices are valid up to that
    /// write.
    pub continues: u64,
    pub first_sequence: u64,
    pub last_sequence: u64,
    /// The slice's live frames, `first..=last`; `last < first` when there are none.
    pub first_index: u64,
    pub last_index: u64,
    /// The lowest Raft index written to this slice. It overwrites earlier slices from there on.
    pub voids_from: u64,
    /// The Raft index from which later slices have overwritten this one.
    pub void_from: u64,
    /// (first index, term) of each run of one term.
    pub terms: Vec<(u64, u64)>,
    /// Whether dead batches were left out, so that the frames are no longer complete Raft entries.
    pub reduced: bool,
    /// The slices that this one replaced.
    pub replaces: Vec<u64>,
    pub partitions: Vec<PartitionSpan>,
}

impl Summary {
    /// Whether the summary's numbers are possible for a slice.
    pub fn is_plausible(&self) -> bool {
        self.continues <= NUMBER_MAX
            && self.first_sequence <= self.last_sequence
            && self.last_sequence <= NUMBER_MAX
            && (1..=NUMBER_MAX).contains(&self.first_index)
            && self.last_index <= NUMBER_MAX
            && self.voids_from.min(self.void_from) > 0
            && self.terms.iter().all(|(_, term)| *term <= NUMBER_MAX)
    }
}

/// Keeps a growing slice's summary up to date.
pub fn note_frame(summary: &mut Summary, frame: &FrameLocation) {
    if summary.first_sequence == 0 {
        summary.first_sequence = frame.sequence;
    }
    summary.last_sequence = frame.sequence;
    summary.voids_from = summary.voids_from.min(frame.index);
    summary.first_index = match summary.first_index {
        0 => frame.index,
        first => first.min(frame.index),
    };
    summary.last_index = frame.index;
    let kept_runs = summary
        .terms
        .partition_point(|(first, _)| *first < frame.index);
    summary.terms.truncate(kept_runs);
    if summary
        .terms
        .last()
        .is_none_or(|(_, term)| *term != frame.term)
    {
        summary.terms.push((frame.index, frame.term));
    }
}

/// A summary before its first frame.
pub fn empty_summary(store_id: u64, continues: u64) -> Summary {
    Summary {
        store_id,
        continues,
        voids_from: u64::MAX,
        void_from: u64::MAX,
        ..Summary::default()
    }
}
