//! The reading phases of one compaction round, which scan the log slice by slice for one share of
//! the keys.
//!
//! This runs on the upkeep thread. `run` decides which slices are read and when, and which are
//! rewritten.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_wire::{BatchError, RecordBatch};

use crate::compaction::CompactTo;
use crate::compaction::filter::Filter;
use crate::compaction::markers::Emptied;
use crate::shared::Shared;
use crate::{Disk, DiskError, TopicPartition, value};

/// A round in progress.
pub struct Pass {
    pub filter: Arc<Filter>,
    pub starts: Arc<BTreeMap<TopicPartition, i64>>,
    pub phase: Phase,
    /// All slices before Raft's window that hold records of the compacted partitions, in write
    /// order.
    pub slices: Vec<u64>,
    /// The position in `slices` of the next slice to read.
    pub at: usize,
    /// The dead bytes of each slice, estimated from the fraction of dead records in each batch.
    pub dead_bytes: BTreeMap<u64, u64>,
    /// The slices that have already been chosen for a rewrite.
    pub done: BTreeSet<u64>,
}

/// The steps of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Map,
    Measure,
    Rewrite,
}

impl Pass {
    /// Creates a pass that has not read a slice yet.
    pub fn new(
        filter: Filter,
        starts: Arc<BTreeMap<TopicPartition, i64>>,
        slices: Vec<u64>,
    ) -> Pass {
        Pass {
            filter: Arc::new(filter),
            starts,
            phase: Phase::Map,
            slices,
            at: 0,
            dead_bytes: BTreeMap::new(),
            done: BTreeSet::new(),
        }
    }

    /// Reads the next slice, or goes on to the next phase.
    pub fn step<D: Disk>(&mut self, shared: &Shared<D>) -> Result<(), DiskError> {
        let Some(&number) = self.slices.get(self.at) else {
            self.at = 0;
            self.phase = match self.phase {
                Phase::Map => Phase::Measure,
                Phase::Measure | Phase::Rewrite => Phase::Rewrite,
            };
            return Ok(());
        };
        self.at += 1;
        // This does not clone, because the filter is not shared before the rewrite phase.
        let filter = Arc::make_mut(&mut self.filter);
        let phase = self.phase;
        let limits = Arc::clone(&filter.to);
        let (mut dead_bytes, emptied) = (0, &mut Emptied::default());
        let mut visit = |partition, limits: &CompactTo, batch: &RecordBatch, index| {
            let dead = match phase {
                Phase::Map => {
                    filter.ages.note(partition, batch, index);
                    filter.note(partition, limits, batch).map(|()| 0)
                }
                _ => filter.mark_dead(partition, limits, batch, emptied),
            };
            dead_bytes += share_of(batch, dead.as_ref().map_or(0, |dead| *dead));
            // A batch that cannot be read stays. It may hold records that a tombstone still hides.
            filter.tombstones_stay |= dead.is_err();
            dead.map(drop)
        };
        let read = each_batch(shared, number, phase, &limits, &self.starts, &mut visit);
        if let Err(error) = &read {
            shared.note_failed_read(number, error);
        }
        self.dead_bytes.insert(number, dead_bytes);
        read
    }
}

/// Estimates how many bytes of a batch belong to `records` of its records.
fn share_of(batch: &RecordBatch, records: u64) -> u64 {
    batch.bytes().len() as u64 * records / u64::from(batch.record_count()).max(1)
}

/// A callback for each batch. Its last argument is the index of the batch's frame.
type Visitor<'a> =
    dyn FnMut(TopicPartition, &CompactTo, &RecordBatch, u64) -> Result<(), BatchError> + 'a;

fn each_batch<D: Disk>(
    shared: &Shared<D>,
    number: u64,
    phase: Phase,
    limits: &BTreeMap<TopicPartition, CompactTo>,
    starts: &BTreeMap<TopicPartition, i64>,
    visit: &mut Visitor<'_>,
) -> Result<(), DiskError> {
    let void_from = shared.catalog().get(number).map(|e| e.summary.void_from);
    let Some(void_from) = void_from else {
        // Retention has removed the slice in the meantime.
        return Ok(());
    };
    let index = shared.index(number)?;
    let slice = shared.slice(number)?;
    for partition in index.partitions.keys() {
        let (Some(limits), Some(start)) = (limits.get(partition), starts.get(partition)) else {
            continue;
        };
        let batches = index.batches_from(*partition, *start, void_from);
        let end = match phase {
            // Records at or after `below` stay, but they can still supersede earlier ones.
            Phase::Map => limits.stable_end,
            Phase::Measure | Phase::Rewrite => limits.below,
        };
        for location in batches.iter().take_while(|b| b.base_offset < end) {
            let frame = &index.frames[location.frame as usize];
            let (from, len) = (location.start as usize, location.len as usize);
            let bytes = value::read_range(&slice, frame.sequence, from, len)?;
            let batch = RecordBatch::parse_stored(Bytes::from(bytes));
            let visited = batch.and_then(|batch| visit(*partition, limits, &batch, frame.index));
            if let Err(error) = visited {
                log::debug!(
                    "batch stays uncompacted, offset {}: {error}",
                    location.base_offset
                );
            }
        }
    }
    Ok(())
}
