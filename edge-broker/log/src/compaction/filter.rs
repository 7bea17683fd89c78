//! Leaves replaced and deleted records out of batches. Pure.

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

/// The newest offsets, and up to where they may be used.
#[derive(Clone, Debug)]
pub struct Filter {
    pub to: Arc<BTreeMap<TopicPartition, CompactTo>>,
    pub ages: Ages,
    pub map: OffsetMap,
    /// The findings of the rounds since the last rewriting.
    pub dead: DeadSet,
    /// The shares that have no round yet, apart from those that the map has left out.
    pub shares: Vec<Share>,
    /// The part of all keys that those earlier rounds have covered, from 0 to 1.
    pub covered: f64,
    pub markers: Markers,
    /// There may be records that were not read, so nobody knows what a tombstone still hides,
    /// nor which marker follows which.
    pub tombstones_stay: bool,
}

/// The rest of a batch.
pub enum Left {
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

    /// Whether the slices are rewritten after this round, because its findings cannot wait.
    pub fn is_rewriting_due(&self) -> bool {
        self.is_last() || self.dead.has_overflowed()
    }

    /// The part of all keys whose dead records it knows, from 0 to 1.
    pub fn known_part(&self) -> f64 {
        self.covered + 1.0 / self.map.share().of() as f64
    }

    /// The filter of the next round, if a share is left. It keeps the findings that no rewriting
    /// has used, and with them any doubt about tombstones.
    pub fn next_round(mut self, to: Arc<BTreeMap<TopicPartition, CompactTo>>) -> Option<Filter> {
        self.covered = self.known_part();
        if self.is_rewriting_due() {
            self.dead.clear();
            (self.covered, self.tombstones_stay) = (0.0, false);
        }
        self.shares.extend(self.map.left_out());
        self.map.begin(self.shares.pop()?);
        (self.to, self.markers) = (to, Markers::default());
        Some(self)
    }

    fn is_last(&self) -> bool {
        self.shares.is_empty() && self.map.left_out().is_empty()
    }

    /// Leaves out what is dead. A batch that cannot be read stays. Batches come in the order of
    /// their offsets.
    pub fn reduce(&self, partition: TopicPartition, batch: &[u8], emptied: &mut Emptied) -> Left {
        let Some(to) = self.to.get(&partition) else {
            return Left::Whole;
        };
        let Ok(batch) = RecordBatch::parse_stored(Bytes::copy_from_slice(batch)) else {
            return Left::Whole;
        };
        if batch.base_offset() >= to.below {
            return Left::Whole;
        }
        if let Some(goes) = self.goes_whole(partition, to, &batch, emptied) {
            return if goes { Left::Nothing } else { Left::Whole };
        }
        let keep = |view: &RecordView<'_>| {
            let newest = view.key.and_then(|key| self.map.get(partition, key));
            !self.is_dead(partition, to, view, newest)
        };
        let left = match batch.retain(DECOMPRESSED_BYTES_MAX, keep) {
            Ok(None) => return Left::Nothing,
            Ok(Some(left)) if left.record_count() < batch.record_count() => Left::Part(left),
            Ok(Some(_)) | Err(_) => Left::Whole,
        };
        emptied.note_kept(partition, &batch.header());
        left
    }

    /// Takes the keys of a batch into the map, also of records that stay as they are: what they
    /// replaced may go.
    pub fn note(
        &mut self,
        partition: TopicPartition,
        to: &CompactTo,
        batch: &RecordBatch,
    ) -> Result<(), BatchError> {
        if batch.header().is_control() {
            self.markers.note(partition, batch);
            return Ok(());
        }
        if to.is_aborted(&batch.header()) {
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

    /// How many of a batch's records are dead. Batches come in the order of their offsets.
    pub fn count_dead(
        &mut self,
        partition: TopicPartition,
        to: &CompactTo,
        batch: &RecordBatch,
        emptied: &mut Emptied,
    ) -> Result<u64, BatchError> {
        if let Some(goes) = self.goes_whole(partition, to, batch, emptied) {
            return Ok(u64::from(goes) * u64::from(batch.record_count()));
        }
        let mut dead = 0;
        for view in batch.decompress(DECOMPRESSED_BYTES_MAX)?.views() {
            let view = view?;
            let newest = (view.key).and_then(|key| self.map.meet(partition, key, view.offset));
            let is_dead = self.is_dead(partition, to, &view, newest);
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

    /// Whether a marker or an aborted batch goes; none for a batch whose keys decide.
    fn goes_whole(
        &self,
        partition: TopicPartition,
        to: &CompactTo,
        batch: &RecordBatch,
        emptied: &mut Emptied,
    ) -> Option<bool> {
        let header = batch.header();
        if !header.is_control() {
            return to.is_aborted(&header).then_some(true);
        }
        let is_empty = emptied.note_marker(partition, &header);
        Some(is_empty && !self.tombstones_stay && self.markers.is_spare(partition, batch))
    }

    fn is_dead(
        &self,
        partition: TopicPartition,
        to: &CompactTo,
        view: &RecordView<'_>,
        newest: Option<Newest>,
    ) -> bool {
        let may_go = view.offset < to.below && self.ages.may_go(partition, to, view);
        if view.key.is_none() || !may_go {
            return false;
        }
        let Some(newest) = newest else {
            let stays = view.value.is_none() && self.tombstones_stay;
            return !stays && self.dead.contains(partition, view.offset);
        };
        let expired = view.value.is_none()
            && self.ages.is_over(partition, to, view)
            && !newest.has_older()
            && !self.tombstones_stay;
        newest.offset() > view.offset || newest.offset() == view.offset && expired
    }
}
