//! Decides which records are old enough to be removed. Does no I/O.
//!
//! Record timestamps are unreliable, because they come from producers and possibly wrong clocks.
//! The site therefore reports, for each topic, which frames are old enough. Timestamps are used
//! only for topics without such a report.

use std::collections::BTreeMap;

use kafka_wire::{RecordBatch, RecordView};

use crate::compaction::CompactTo;
use crate::{TopicId, TopicPartition};

/// The newest frames whose records are old enough.
#[derive(Clone, Copy, Debug)]
pub struct AgedFrames {
    /// The last frame whose records may be removed if a newer record supersedes them.
    pub record_index: u64,
    /// The last frame whose tombstones may be removed.
    pub tombstone_index: u64,
}

/// The age limits of one partition. The records below these offsets are old enough.
#[derive(Clone, Copy, Debug, Default)]
struct AgedOffsets {
    records_below: i64,
    tombstones_below: i64,
}

/// The age limits that one compaction round uses.
#[derive(Clone, Debug, Default)]
pub struct Ages {
    frames: BTreeMap<TopicId, AgedFrames>,
    offsets: BTreeMap<TopicPartition, AgedOffsets>,
}

impl Ages {
    /// Creates the state for a round that has not seen a batch yet.
    pub fn new(frames: BTreeMap<TopicId, AgedFrames>) -> Ages {
        let offsets = BTreeMap::new();
        Ages { frames, offsets }
    }

    /// Notes that `batch` is in the frame `index`. Batches must be passed in offset order.
    pub fn note(&mut self, partition: TopicPartition, batch: &RecordBatch, index: u64) {
        let Some(frames) = self.frames.get(&partition.topic) else {
            return;
        };
        let offsets = self.offsets.entry(partition).or_default();
        if index <= frames.record_index {
            offsets.records_below = batch.next_offset();
        }
        if index <= frames.tombstone_index {
            offsets.tombstones_below = batch.next_offset();
        }
    }

    /// Whether a record is older than `min.compaction.lag.ms`.
    pub fn is_removable(
        &self,
        partition: TopicPartition,
        limits: &CompactTo,
        view: &RecordView,
    ) -> bool {
        match self.offsets.get(&partition) {
            Some(offsets) => view.offset < offsets.records_below,
            None => view.timestamp_ms <= limits.young_after_ms,
        }
    }

    /// Whether a tombstone is older than `delete.retention.ms`.
    pub fn is_tombstone_expired(
        &self,
        partition: TopicPartition,
        limits: &CompactTo,
        view: &RecordView,
    ) -> bool {
        match self.offsets.get(&partition) {
            Some(offsets) => view.offset < offsets.tombstones_below,
            None => view.timestamp_ms < limits.delete_before_ms,
        }
    }
}
