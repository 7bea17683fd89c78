//! The batches that stay in a range of offsets whose other batches are dead.
//!
//! ```text
//! offsets   … start                         below
//! batches   dead │ kept  dead  dead  kept  dead │ live …
//! ```
//! A start offset alone frees only the front of a partition, so one old batch that a reader needs
//! would hold all later ones. The list is only in memory. Without it, the whole range is live.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use kafka_wire::RecordBatch;

use crate::TopicPartition;

/// The batches of one partition that stay below an offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// A batch that ends at or before this offset is dead unless it is listed.
    pub below: i64,
    /// A reader may lack the dead batches before this offset, so their removal is reported.
    pub missed_below: i64,
    /// The batches that stay, in ascending order.
    pub batches: Arc<Vec<KeptBatch>>,
}

/// A batch that stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptBatch {
    /// Its first offset.
    pub base_offset: i64,
    /// The number of its offsets.
    pub offsets: u32,
    /// Its size.
    pub bytes: u32,
}

impl KeptBatch {
    /// The offset after its last record.
    pub fn next_offset(&self) -> i64 {
        self.base_offset + i64::from(self.offsets)
    }
}

impl From<&RecordBatch> for KeptBatch {
    fn from(batch: &RecordBatch) -> KeptBatch {
        KeptBatch {
            base_offset: batch.base_offset(),
            offsets: (batch.next_offset() - batch.base_offset()) as u32,
            bytes: batch.bytes().len() as u32,
        }
    }
}

/// What stays of each partition that is thinned.
pub type KeptBatches = BTreeMap<TopicPartition, Kept>;

impl Kept {
    /// Keeps no batch below an offset, whoever may lack one.
    pub fn nothing_below(below: i64) -> Kept {
        Kept {
            below,
            missed_below: below,
            batches: Arc::default(),
        }
    }

    /// The bytes that stay of the batches with these offsets, or `None` if the list does not cover
    /// them all.
    pub fn bytes_of(&self, offsets: Range<i64>) -> Option<u64> {
        let first = (self.batches).partition_point(|it| it.next_offset() <= offsets.start);
        let batches = self.batches[first..].iter();
        let within = batches.take_while(|it| it.base_offset < offsets.end);
        (offsets.end <= self.below).then(|| within.map(|it| u64::from(it.bytes)).sum())
    }
}
