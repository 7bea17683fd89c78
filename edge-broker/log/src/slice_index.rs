//! The index of one slice: its frames, their values, and (partition, base offset) → frame.
//!
//! Until the slice is sealed, its index is in memory and every write extends it. It is then stored
//! beside the slice (see `file`), and rebuilt by scanning if that file is missing or damaged. The
//! writer, readers and copy jobs use it, after finding the slice in the catalogue.
//!
//! Frames are in write order. Overwritten frames are removed, so the Raft indexes ascend too.

mod file;
mod locations;
mod summary;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Buf;

pub use file::{load, load_summary, store};
pub use locations::Locations;
pub use summary::{Summary, empty_summary, note_frame};

use crate::frame::{FrameHeader, item_locations};
use crate::{EntryKind, PartitionSpan, TopicPartition};

/// A frame in a slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameLocation {
    pub sequence: u64,
    pub index: u64,
    pub term: u64,
    pub data_bytes: u32,
}

/// A batch in a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchLocation {
    pub base_offset: i64,
    pub max_timestamp_ms: i64,
    /// Offset of its last record, less the base offset.
    pub last_delta: u32,
    /// Position of its frame in the slice's list.
    pub frame: u32,
    /// The location of its first byte in the entry's data.
    pub start: u32,
    pub len: u32,
}

impl BatchLocation {
    /// The offset after its last record.
    pub fn next_offset(&self) -> i64 {
        self.base_offset + i64::from(self.last_delta) + 1
    }
}

/// Frames and batches of one slice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SliceIndex {
    pub frames: Vec<FrameLocation>,
    pub partitions: BTreeMap<TopicPartition, Vec<BatchLocation>>,
    /// The file locations of the frames' values. Known only for a sealed slice.
    pub locations: Locations,
}

impl SliceIndex {
    /// The expected file location of a value, and its length.
    pub fn location(&self, sequence: u64, part: u32) -> Option<(u64, usize)> {
        self.locations.get(&self.frames, sequence, part)
    }

    /// Appends a frame, after removing the frames that it overwrites. Calls `added` for each batch
    /// that is indexed.
    pub fn push(
        &mut self,
        frame: FrameLocation,
        kind: EntryKind,
        data: &[u8],
        mut added: impl FnMut(TopicPartition, &BatchLocation),
    ) {
        if self
            .frames
            .last()
            .is_some_and(|last| last.index >= frame.index)
        {
            self.truncate(frame.index);
        }
        let ordinal = self.frames.len() as u32;
        self.frames.push(frame);
        if kind != EntryKind::Normal {
            return;
        }
        // A frame forwarded from a deposed leader is a no-op, so its batches are not indexed.
        match FrameHeader::decode(data) {
            Ok(header) if header.proposer_term == frame.term => {}
            _ => return,
        }
        for location in item_locations(data).map_while(Result::ok) {
            let range = location.range();
            let Some(partition) = location.partition else {
                continue;
            };
            let Some(mut batch) = batch_location(&data[range.clone()]) else {
                continue;
            };
            batch.frame = ordinal;
            batch.start = range.start as u32;
            batch.len = range.len() as u32;
            if self.push_batch(partition, batch) {
                added(partition, &batch);
            }
        }
    }

    fn push_batch(&mut self, partition: TopicPartition, batch: BatchLocation) -> bool {
        let batches = self.partitions.entry(partition).or_default();
        if batches
            .last()
            .is_some_and(|last| batch.base_offset < last.next_offset())
        {
            log::warn!(
                "a batch in partition {} of {} is not indexed, because its offset {} is lower than \
                 expected",
                partition.partition,
                partition.topic,
                batch.base_offset
            );
            return false;
        }
        batches.push(batch);
        true
    }

    /// Removes the frames from `from_index` on.
    pub fn truncate(&mut self, from_index: u64) {
        let kept = self
            .frames
            .partition_point(|frame| frame.index < from_index);
        self.frames.truncate(kept);
        for batches in self.partitions.values_mut() {
            batches.truncate(batches.partition_point(|batch| (batch.frame as usize) < kept));
        }
        self.partitions.retain(|_, batches| !batches.is_empty());
    }

    /// The places in `frames` of those with these Raft indexes.
    pub fn ordinals(&self, indexes: Range<u64>) -> Range<usize> {
        let before = |index| self.frames.partition_point(|frame| frame.index < index);
        before(indexes.start)..before(indexes.end.max(indexes.start))
    }

    /// Returns a partition's batches, starting with the one that holds `offset`, or else the first
    /// after it. Frames from `void_from` on are excluded.
    pub fn batches_from(
        &self,
        partition: TopicPartition,
        offset: i64,
        void_from: u64,
    ) -> &[BatchLocation] {
        let Some(batches) = self.partitions.get(&partition) else {
            return &[];
        };
        let first = batches.partition_point(|batch| batch.next_offset() <= offset);
        let end =
            batches.partition_point(|batch| self.frames[batch.frame as usize].index < void_from);
        batches.get(first..end).unwrap_or(&[])
    }

    /// The parts of each partition.
    pub fn spans(&self) -> impl Iterator<Item = PartitionSpan> + use<'_> {
        self.partitions.iter().filter_map(|(partition, batches)| {
            let (first, last) = (batches.first()?, batches.last()?);
            Some(PartitionSpan {
                partition: *partition,
                first_offset: first.base_offset,
                next_offset: last.next_offset(),
                bytes: batches.iter().map(|batch| u64::from(batch.len)).sum(),
                max_timestamp_ms: batches
                    .iter()
                    .map(|b| b.max_timestamp_ms)
                    .max()
                    .unwrap_or(-1),
            })
        })
    }
}

/// Reads the header fields of a record batch that the index needs. The door has already validated
/// the batch.
pub fn batch_location(batch: &[u8]) -> Option<BatchLocation> {
    let number = |at: usize| Some(batch.get(at..at + 8)?.get_i64());
    Some(BatchLocation {
        base_offset: number(0)?,
        last_delta: batch.get(23..27)?.get_u32(),
        max_timestamp_ms: number(35)?,
        frame: 0,
        start: 0,
        len: 0,
    })
}
