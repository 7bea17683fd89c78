//! Decides which records are old enough to go. Pure.
//!
//! A timestamp is whatever a producer or a wrong clock made of it. So the site tells the age of a
//! topic's records by their frames, and only the records of other topics are judged by timestamps.

use std::collections::BTreeMap;

use kafka_wire::{RecordBatch, RecordView};

use crate::compaction::CompactTo;
use crate::{TopicId, TopicPartition};

/// The newest frames whose records are old enough.
#[derive(Clone, Copy, Debug)]
pub struct AgedFrames {
    /// For a record to be replaced.
    pub record_index: u64,
    /// For a tombstone to be removed.
    pub tombstone_index: u64,
}

/// The age limits of one partition. The records below these offsets are old enough.
#[derive(Clone, Copy, Debug, Default)]
struct AgedOffsets {
    records_below: i64,
    tombstones_below: i64,
}

/// The ages as one round knows them.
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

    /// A batch is in the frame of this index. Batches come in the order of their offsets.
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
    pub fn may_go(&self, partition: TopicPartition, to: &CompactTo, view: &RecordView) -> bool {
        match self.offsets.get(&partition) {
            Some(offsets) => view.offset < offsets.records_below,
            None => view.timestamp_ms <= to.young_after_ms,
        }
    }

    /// Whether a tombstone is older than `delete.retention.ms`.
    pub fn is_over(&self, partition: TopicPartition, to: &CompactTo, view: &RecordView) -> bool {
        match self.offsets.get(&partition) {
            Some(offsets) => view.offset < offsets.tombstones_below,
            None => view.timestamp_ms < to.delete_before_ms,
        }
    }
}
