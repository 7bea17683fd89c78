//! Reads of the log from any thread, behind a trait that hides the type of the disk.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use edge_log::{Disk, Entry, FramesLeft, ReadError, Reader, Snapshot, StoredLog, TopicPartition};
use kafka_wire::RecordBatch;

use crate::core::copy::CopyAnswer;

/// How many bytes of frames are read for one answer to a copy request.
const FRAMES_BYTES: usize = 256 << 10;

/// Reads the log, regardless of the type of the disk.
pub(crate) trait LogReader: StoredLog {
    fn read(
        &self,
        tp: TopicPartition,
        from: i64,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, ReadError>;
    fn read_within(
        &self,
        tp: TopicPartition,
        offsets: Range<i64>,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, ReadError>;
    fn read_together(
        &self,
        starts: &[(TopicPartition, i64)],
        bytes_max: usize,
    ) -> Result<Vec<Vec<RecordBatch>>, ReadError>;
    fn entries(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>, ReadError>;
    fn frames_left(&self, from: u64, to: u64, bytes_max: usize) -> Result<FramesLeft, ReadError>;
    fn removals(&self) -> Arc<BTreeMap<TopicPartition, edge_log::Removal>>;
    fn keeps(&self, tp: TopicPartition, offset: i64) -> bool;
    fn first_index(&self) -> u64;
    fn end_at(&self, tp: TopicPartition, from: i64, index: u64) -> Result<i64, ReadError>;
    fn offset_for_timestamp(
        &self,
        tp: TopicPartition,
        timestamp_ms: i64,
    ) -> Result<Option<i64>, ReadError>;
    /// Reads the first piece of the frames `from..=to`, for a gateway that copies the log.
    fn copy(&self, from: u64, to: u64, starts: &BTreeMap<TopicPartition, i64>) -> CopyAnswer;
    fn snapshot(&self) -> Snapshot;
}

impl<D: Disk> LogReader for Reader<D> {
    fn copy(&self, from: u64, to: u64, starts: &BTreeMap<TopicPartition, i64>) -> CopyAnswer {
        frames(self, (from, to), starts)
    }

    fn snapshot(&self) -> Snapshot {
        Reader::snapshot(self)
    }

    fn read(
        &self,
        tp: TopicPartition,
        from: i64,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, ReadError> {
        Reader::read(self, tp, from, bytes_max)
    }

    fn read_within(
        &self,
        tp: TopicPartition,
        offsets: Range<i64>,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, ReadError> {
        Reader::read_within(self, tp, offsets, bytes_max)
    }

    fn read_together(
        &self,
        starts: &[(TopicPartition, i64)],
        bytes_max: usize,
    ) -> Result<Vec<Vec<RecordBatch>>, ReadError> {
        Reader::read_together(self, starts, bytes_max)
    }

    fn entries(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>, ReadError> {
        Reader::entries(self, from, to, bytes_max)
    }

    fn frames_left(&self, from: u64, to: u64, bytes_max: usize) -> Result<FramesLeft, ReadError> {
        Reader::frames_left(self, from, to, bytes_max)
    }

    fn removals(&self) -> Arc<BTreeMap<TopicPartition, edge_log::Removal>> {
        Reader::removals(self)
    }

    fn keeps(&self, tp: TopicPartition, offset: i64) -> bool {
        Reader::keeps(self, tp, offset)
    }

    fn first_index(&self) -> u64 {
        Reader::first_index(self)
    }

    fn end_at(&self, tp: TopicPartition, from: i64, index: u64) -> Result<i64, ReadError> {
        Reader::end_at(self, tp, from, index)
    }

    fn offset_for_timestamp(
        &self,
        tp: TopicPartition,
        timestamp_ms: i64,
    ) -> Result<Option<i64>, ReadError> {
        Reader::offset_for_timestamp(self, tp, timestamp_ms)
    }
}

/// Answers a copy request with as many of the frames `from..=to` as fit into one piece.
pub fn frames<D: Disk>(
    reader: &Reader<D>,
    (from, to): (u64, u64),
    starts: &BTreeMap<TopicPartition, i64>,
) -> CopyAnswer {
    match reader.frames_alive(from, to + 1, FRAMES_BYTES, starts) {
        Ok(left) => CopyAnswer::Frames {
            frames: left
                .entries
                .into_iter()
                .map(|entry| (entry.index, entry.term, entry.data))
                .collect(),
            next: left.next_index,
            bytes_left: reader.bytes_from(left.next_index),
        },
        Err(error) => {
            log::warn!("another gateway cannot copy frame {from} from here: {error}");
            CopyAnswer::NotNow
        }
    }
}
