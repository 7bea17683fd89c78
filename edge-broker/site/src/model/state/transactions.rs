//! Tracks the open and aborted transactions of each partition.
//!
//! ```text
//! offset   10    11    12       13    14
//! batch    A     B     A abort  B     plain      aborted: A from 10 to 12   stable end: 11
//! ```
//! This state is derived from the batches alone. A reader that wants committed records stops at the
//! stable end, and skips the batches of aborted transactions.

use std::collections::BTreeMap;

use edge_log::{TopicId, TopicPartition};
use kafka_wire::RecordBatch;
use serde::{Deserialize, Serialize};

/// The records of one aborted transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aborted {
    /// The transaction's producer. Batches of others may lie in between.
    pub producer_id: i64,
    /// Offset of its first record.
    pub first_offset: i64,
    /// Offset of the marker that ended it.
    pub marker_offset: i64,
}

impl Aborted {
    /// Returns the aborted transactions in a partition's list that have records within `from..to`.
    pub fn within(all: &[Aborted], from: i64, to: i64) -> Vec<Aborted> {
        let before = all.partition_point(|one| one.marker_offset < from);
        let later = all[before..].iter().copied();
        later.filter(|one| one.first_offset < to).collect()
    }
}

/// The open and aborted transactions in the replicated state, stored from log level 6 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transactions {
    /// The first offset of each open transaction, by partition and producer id.
    open: BTreeMap<(TopicPartition, i64), i64>,
    /// The aborted transactions of each partition, in the order of their markers.
    aborted: BTreeMap<TopicPartition, Vec<Aborted>>,
}

impl Transactions {
    /// Aborted transactions of a partition, in the order of their markers.
    pub fn aborted(&self, tp: TopicPartition) -> &[Aborted] {
        self.aborted.get(&tp).map_or(&[], Vec::as_slice)
    }

    /// The number of aborted transactions across all partitions.
    pub fn aborted_count(&self) -> usize {
        self.aborted.values().map(Vec::len).sum()
    }

    /// The number of aborted transactions of each topic that has any.
    pub(crate) fn aborted_by_topic(&self) -> BTreeMap<TopicId, usize> {
        let mut counts = BTreeMap::new();
        for (tp, aborted) in &self.aborted {
            *counts.entry(tp.topic).or_default() += aborted.len();
        }
        counts
    }

    /// Partition and producer id of each open transaction.
    pub fn open(&self) -> impl Iterator<Item = (TopicPartition, i64)> + '_ {
        self.open.keys().copied()
    }

    /// The first offset of a producer's open transaction in a partition.
    pub fn open_at(&self, tp: TopicPartition, producer_id: i64) -> Option<i64> {
        self.open.get(&(tp, producer_id)).copied()
    }

    /// The first offset of the oldest open transaction in a partition.
    pub(super) fn first_open(&self, tp: TopicPartition) -> Option<i64> {
        let open = self.open.range((tp, 0)..=(tp, i64::MAX));
        open.map(|(_, first)| *first).min()
    }

    /// Records a transactional batch or marker that was appended to the log.
    pub(crate) fn note(&mut self, tp: TopicPartition, batch: &RecordBatch) {
        let (producer_id, offset) = (batch.header().producer_id, batch.base_offset());
        let Some(commits) = batch.marker_commits() else {
            self.open.entry((tp, producer_id)).or_insert(offset);
            return;
        };
        if let Some(first_offset) = self.open.remove(&(tp, producer_id))
            && !commits
        {
            self.aborted.entry(tp).or_default().push(Aborted {
                producer_id,
                first_offset,
                marker_offset: offset,
            });
        }
    }

    /// Forgets the aborted transactions that ended before a partition's new start offset.
    pub(super) fn move_start(&mut self, tp: TopicPartition, start: i64) {
        if let Some(aborted) = self.aborted.get_mut(&tp) {
            aborted.retain(|one| one.marker_offset >= start);
        }
    }

    /// Forgets the transactions of a deleted topic.
    pub(super) fn forget(&mut self, topic: TopicId) {
        self.open.retain(|(tp, _), _| tp.topic != topic);
        self.aborted.retain(|tp, _| tp.topic != topic);
    }
}
