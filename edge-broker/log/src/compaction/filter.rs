//! Filters superseded and deleted records out of batches. Does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_wire::{BatchError, DECOMPRESSED_BYTES_MAX, RecordBatch, RecordView};

use crate::TopicPartition;
use crate::compaction::CompactTo;
use crate::compaction::ages::Ages;
use crate::compaction::dead::DeadSet;
use crate::compaction::markers::{Emptied, Markers};
use crate::compaction::offset_map::{Newest, OffsetMap, Share};

/// Decides which records compaction removes, from the newest offset of each key and the limits of
/// each partition.
#[derive(Clone, Debug)]
pub struct Filter {
    /// The compaction limits of each partition.
    pub to: Arc<BTreeMap<TopicPartition, CompactTo>>,
    pub ages: Ages,
    pub map: OffsetMap,
    /// The dead records found by the rounds since the last rewrite.
    pub dead: DeadSet,
    /// The shares of the keys that still need a round, apart from those that `map` has left out.
    pub shares: Vec<Share>,
    /// The fraction of all keys, from 0 to 1, covered by earlier rounds since the last rewrite.
    pub covered: f64,
    pub markers: Markers,
    /// Set if some records may not have been read. Tombstones and markers are then not removed,
    /// because a tombstone may still hide a record, and the sequence of markers is unknown.
    pub tombstones_stay: bool,
}

/// What remains of a batch after filtering.
pub enum Remainder {
    Whole,
    Part(RecordBatch),
    Nothing,
}

impl Filter {
    /// The filter of the first round of a run.
    pub fn new(to: Arc<BTreeMap<TopicPartition, CompactTo>>, keys_max: usize, salt: u64) -> Filter {
        Filter {
            to,
            ages: Ages::default(),
            map: OffsetMap::new(Share::default(), keys_max, salt),
            dead: DeadSet::new(keys_max),
            shares: Vec::new(),
            covered: 0.0,
            markers: Markers::default(),
            tombstones_stay: false,
        }
    }

    /// Whether the slices must be rewritten after this round, because it is the last one or `dead`
    /// has overflowed.
    pub fn is_rewriting_due(&self) -> bool {
        self.is_last() || self.dead.has_overflowed()
    }

    /// The fraction of all keys, from 0 to 1, whose dead records the filter knows.
    pub fn known_fraction(&self) -> f64 {
        self.covered + 1.0 / self.map.share().of() as f64
    }

    /// Returns the filter for the next round, or `None` if no share is left. `dead` and
    /// `tombstones_stay` carry over, unless this round ended with a rewrite.
    pub fn next_round(mut self, to: Arc<BTreeMap<TopicPartition, CompactTo>>) -> Option<Filter> {
        self.covered = self.known_fraction();
        if self.is_rewriting_due() {
            self.dead.clear();
            self.covered = 0.0;
            self.tombstones_stay = false;
        }
        self.shares.extend(self.map.left_out());
        self.map.begin(self.shares.pop()?);
        self.to = to;
        self.markers = Markers::default();
        Some(self)
    }

    fn is_last(&self) -> bool {
        self.shares.is_empty() && self.map.left_out().is_empty()
    }

    /// Removes the dead records from a batch. A batch that cannot be read stays whole. Batches must
    /// be passed in offset order.
    pub fn reduce(
        &self,
        partition: TopicPartition,
        batch: &[u8],
        emptied: &mut Emptied,
    ) -> Remainder {
        let Some(limits) = self.to.get(&partition) else {
            return Remainder::Whole;
        };
        let Ok(batch) = RecordBatch::parse_stored(Bytes::copy_from_slice(batch)) else {
            return Remainder::Whole;
        };
        if batch.base_offset() >= limits.below {
            return Remainder::Whole;
        }
        if let Some(is_removed) = self.is_removed_whole(partition, limits, &batch, emptied) {
            return if is_removed {
                Remainder::Nothing
            } else {
                Remainder::Whole
            };
        }
        let keep = |view: &RecordView<'_>| {
            let newest = view.key.and_then(|key| self.map.get(partition, key));
            !self.is_dead(partition, limits, view, newest)
        };
        let remainder = match batch.retain(DECOMPRESSED_BYTES_MAX, keep) {
            Ok(None) => return Remainder::Nothing,
            Ok(Some(remainder)) if remainder.record_count() < batch.record_count() => {
                Remainder::Part(remainder)
            }
            Ok(Some(_)) | Err(_) => Remainder::Whole,
        };
        emptied.note_kept(partition, &batch.header());
        remainder
    }

    /// Adds the keys of a batch to the offset map. This includes records that may not be compacted
    /// yet, because the records that they supersede can still be removed.
    pub fn note(
        &mut self,
        partition: TopicPartition,
        limits: &CompactTo,
        batch: &RecordBatch,
    ) -> Result<(), BatchError> {
        if batch.header().is_control() {
            self.markers.note(partition, batch);
            return Ok(());
        }
        if limits.is_aborted(&batch.header()) {
            return Ok(());
        }
        for view in batch.decompress(DECOMPRESSED_BYTES_MAX)?.views() {
            let view = view?;
            if let Some(key) = view.key {
                self.map.note(partition, key, view.offset);
            }
        }
        Ok(())
    }

    /// Marks the dead records of a batch, and returns their number. If any record stays, `emptied`
    /// learns of it. Batches come in the order of their offsets.
    pub fn mark_dead(
        &mut self,
        partition: TopicPartition,
        limits: &CompactTo,
        batch: &RecordBatch,
        emptied: &mut Emptied,
    ) -> Result<u64, BatchError> {
        if let Some(is_removed) = self.is_removed_whole(partition, limits, batch, emptied) {
            return Ok(u64::from(is_removed) * u64::from(batch.record_count()));
        }
        let mut dead = 0;
        for view in batch.decompress(DECOMPRESSED_BYTES_MAX)?.views() {
            let view = view?;
            let newest =
                (view.key).and_then(|key| self.map.get_noting_older(partition, key, view.offset));
            let is_dead = self.is_dead(partition, limits, &view, newest);
            dead += u64::from(is_dead);
            if is_dead && !self.is_last() {
                self.dead.insert(partition, view.offset);
            }
        }
        if dead < u64::from(batch.record_count()) {
            emptied.note_kept(partition, &batch.header());
        }
        Ok(dead)
    }

    /// Whether a marker or an aborted batch is removed as a whole. Returns `None` for other
    /// batches, which are filtered by key.
    fn is_removed_whole(
        &self,
        partition: TopicPartition,
        limits: &CompactTo,
        batch: &RecordBatch,
        emptied: &mut Emptied,
    ) -> Option<bool> {
        let header = batch.header();
        if !header.is_control() {
            return limits.is_aborted(&header).then_some(true);
        }
        let is_empty = emptied.note_marker(partition, &header);
        Some(is_empty && !self.tombstones_stay && self.markers.is_redundant(partition, batch))
    }

    fn is_dead(
        &self,
        partition: TopicPartition,
        limits: &CompactTo,
        view: &RecordView<'_>,
        newest: Option<Newest>,
    ) -> bool {
        let is_removable =
            view.offset < limits.below && self.ages.is_removable(partition, limits, view);
        if view.key.is_none() || !is_removable {
            return false;
        }
        let Some(newest) = newest else {
            let stays = view.value.is_none() && self.tombstones_stay;
            return !stays && self.dead.contains(partition, view.offset);
        };
        let expired = view.value.is_none()
            && self.ages.is_tombstone_expired(partition, limits, view)
            && !newest.has_older()
            && !self.tombstones_stay;
        newest.offset() > view.offset || newest.offset() == view.offset && expired
    }
}
