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

use crate::TopicPartition;

/// The batches of one partition that stay below an offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// A batch that ends at or before this offset is dead unless it is listed.
    pub below: i64,
    /// The base offset and the size of each batch that stays, in ascending order.
    pub batches: Arc<Vec<(i64, u32)>>,
}

/// What stays of each partition that is thinned.
pub type KeptBatches = BTreeMap<TopicPartition, Kept>;

impl Kept {
    /// The bytes that stay of the batches with these offsets, or `None` if the list does not cover
    /// them all.
    pub fn bytes_of(&self, offsets: Range<i64>) -> Option<u64> {
        let first = self.batches.partition_point(|it| it.0 < offsets.start);
        let batches = self.batches[first..].iter();
        let within = batches.take_while(|it| it.0 < offsets.end);
        (offsets.end <= self.below).then(|| within.map(|it| u64::from(it.1)).sum())
    }
}
