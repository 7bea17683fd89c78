//! The records that stay in a range of offsets whose other records are dead.
//!
//! ```text
//! offsets   … start                         below
//! records   dead │ kept  dead  dead  kept  dead │ live …
//! ```
//! A start offset alone frees only the front of a partition, so one old record that a reader needs
//! would hold all later ones. The list is only in memory. Without it, the whole range is live.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::TopicPartition;

/// The records of one partition that stay below an offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// In a batch that ends at or before this offset, each record is dead unless it is listed.
    pub below: i64,
    /// A reader may lack the dead records before this offset, so their removal is reported.
    pub missed_below: i64,
    /// The records that stay, in ascending order.
    pub runs: Arc<Vec<KeptRun>>,
}

/// Adjacent records of one batch that stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptRun {
    /// Its first offset.
    pub base_offset: i64,
    /// The number of its offsets.
    pub offsets: u32,
    /// The size of a batch with only these records, which may be too high.
    pub bytes: u32,
}

impl KeptRun {
    /// The offset after its last record.
    pub fn next_offset(&self) -> i64 {
        self.base_offset + i64::from(self.offsets)
    }
}

/// What stays of each partition that is thinned.
pub type KeptBatches = BTreeMap<TopicPartition, Kept>;

impl Kept {
    /// Keeps no record below an offset, whoever may lack one.
    pub fn nothing_below(below: i64) -> Kept {
        Kept {
            below,
            missed_below: below,
            runs: Arc::default(),
        }
    }

    /// Whether the record at this offset is thinned out.
    pub fn is_dead(&self, offset: i64) -> bool {
        self.bytes_of(offset..offset + 1) == Some(0)
    }

    /// The bytes that stay of the records with these offsets, or `None` if the list does not cover
    /// them all.
    pub fn bytes_of(&self, offsets: Range<i64>) -> Option<u64> {
        let first = (self.runs).partition_point(|it| it.next_offset() <= offsets.start);
        let runs = self.runs[first..].iter();
        let within = runs.take_while(|it| it.base_offset < offsets.end);
        (offsets.end <= self.below).then(|| within.map(|it| u64::from(it.bytes)).sum())
    }
}
