//! Iterates over the records of committed frames, both for live delivery and for subscribers that
//! lag behind.
//!
//! ```text
//! frame 7   mqtt[0] 40 41 42 │ alarms[0] 7       from (7, mqtt[0], 41) on:  41  42  7
//! ```
//! The caller says which partitions it wants. Only their batches are unpacked, each of them once.
//!
//! Transaction markers yield no records. The records of a transaction appear in the frame that
//! wrote them, unless the reader has moved them to the frame of their commit (see `commits`).

use edge_log::{TopicId, TopicPartition};
use kafka_wire::{BatchError, DECOMPRESSED_BYTES_MAX, RecordBatch, RecordView, RecordsBytes};
use serde::{Deserialize, Serialize};

use crate::model::arrival::Late;

/// A frame as it was committed: the batches of all partitions in log order.
#[derive(Clone, Debug)]
pub struct CommittedFrame {
    /// Raft index; frames without batches are left out, so indexes grow with gaps.
    pub index: u64,
    /// Raft term.
    pub term: u64,
    /// The store id of the gateway that received the records.
    pub gateway: u64,
    /// Site time at proposal; never goes back.
    pub site_time_ms: i64,
    /// The [`Ticket::number`](crate::Ticket::number) of the last append in this frame. Earlier
    /// appends are in this frame or an earlier one, or were refused. The value is 0, meaning
    /// unknown, for a frame that was read from disk.
    pub last_append: u64,
    /// Set if the gateway accepted the records well before this frame.
    pub late: Option<Late>,
    /// Batches with their final offsets.
    pub batches: Vec<(TopicPartition, RecordBatch)>,
}

/// The position of a record in the log of the site.
///
/// It stays valid for as long as the record exists, even if the log's files are rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogPosition {
    /// Index of the frame that committed it.
    pub frame: u64,
    /// The record's partition.
    pub partition: TopicPartition,
    /// The record's offset there.
    pub offset: i64,
}

impl LogPosition {
    /// The position before all records of a frame.
    pub fn start_of(frame: u64) -> LogPosition {
        let partition = TopicPartition {
            topic: TopicId::nil(),
            partition: 0,
        };
        LogPosition {
            frame,
            partition,
            offset: 0,
        }
    }
}

impl CommittedFrame {
    /// The batches of the wanted partitions from `from` on, in position order. Each comes with the
    /// position at which reading should start.
    pub fn batches_from(
        &self,
        from: LogPosition,
        mut wants: impl FnMut(TopicPartition) -> bool,
    ) -> Vec<(LogPosition, &RecordBatch)> {
        let position = |partition, offset| LogPosition {
            frame: self.index,
            partition,
            offset,
        };
        let batches = self.batches.iter();
        let wanted = batches.filter(|(tp, _)| position(*tp, i64::MAX) >= from && wants(*tp));
        let first = wanted.map(|(tp, batch)| (position(*tp, 0).max(from), batch));
        let mut first: Vec<_> = first.collect();
        // The batches of one partition are in the order of their offsets already.
        first.sort_by_key(|(position, _)| position.partition);
        first
    }
}

/// The records of a batch from an offset on, unpacked once.
pub struct Unpacked<'b> {
    batch: &'b RecordBatch,
    from_offset: i64,
    records: Option<Result<RecordsBytes, BatchError>>,
}

impl<'b> Unpacked<'b> {
    /// Unpacks a batch, unless it is a marker or ends before `from_offset`.
    pub fn new(batch: &'b RecordBatch, from_offset: i64) -> Unpacked<'b> {
        let is_wanted = batch.next_offset() > from_offset && !batch.header().is_control();
        Unpacked {
            batch,
            from_offset,
            records: is_wanted.then(|| batch.decompress(DECOMPRESSED_BYTES_MAX)),
        }
    }

    /// The size of the batch's records without compression.
    pub fn bytes(&self) -> usize {
        let records = self.records.iter().flatten();
        records.map(|records| records.bytes().len()).sum()
    }

    /// The records, each with its offset. If the batch cannot be read, or not to its end, the last
    /// item is an error with the offset of the first record that is missing.
    pub fn records(&self) -> impl Iterator<Item = (i64, Result<RecordView<'_>, BatchError>)> {
        let (views, unreadable) = match &self.records {
            Some(Ok(records)) => (Some(records.views()), None),
            Some(Err(error)) => (None, Some(Err(error.clone()))),
            None => (None, None),
        };
        let from_offset = self.from_offset;
        let mut next = self.batch.base_offset().max(from_offset);
        let records = views.into_iter().flatten().chain(unreadable);
        records.filter_map(move |record| match record {
            Ok(record) => {
                next = next.max(record.offset + 1);
                (record.offset >= from_offset).then_some((record.offset, Ok(record)))
            }
            Err(error) => Some((next, Err(error))),
        })
    }
}

#[cfg(test)]
mod tests;
