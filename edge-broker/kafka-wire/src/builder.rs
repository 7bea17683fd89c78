//! Builds record batches by encoding each record directly into the wire format.
//!
//! Every message from a device passes through the builder, so it reuses its buffer between batches.
//! It allocates once per batch and not per record.

use std::fmt;

use bytes::Bytes;

use crate::compression;
use crate::header::{ATTRIBUTES_AT, CRC_AT, LENGTH_PREFIX_BYTES, MAGIC, put};
use crate::varint::{put_varlong, varlong_len};
use crate::{BATCH_HEADER_BYTES, BatchHeader, Compression, Producer, Record, RecordBatch};

/// A reusable builder that collects records into a batch.
pub struct BatchBuilder {
    compression: Compression,
    records: Vec<u8>,
    count: u32,
    base_timestamp_ms: i64,
    max_timestamp_ms: i64,
    /// Length, count and maximum timestamp to which `undo` goes back.
    marked: (usize, u32, i64),
}

impl BatchBuilder {
    /// Creates an empty builder. Its batches are compressed only if that makes them smaller.
    #[must_use]
    pub fn new(compression: Compression) -> Self {
        Self {
            compression,
            records: Vec::new(),
            count: 0,
            base_timestamp_ms: 0,
            max_timestamp_ms: i64::MIN,
            marked: (0, 0, i64::MIN),
        }
    }

    /// Appends a record; its offset is its position in the batch.
    ///
    /// # Panics
    /// When the batch would exceed 2 GiB, which the limits of every caller forbid.
    pub fn push(&mut self, record: &Record) {
        self.begin_record(record.timestamp_ms, record.parts().bytes());
        record.parts().put(&mut self.records);
    }

    /// Like `push`, but with parts that were written by [`RecordParts::put`], or come from another
    /// batch.
    ///
    /// # Panics
    /// When the batch would exceed 2 GiB, which the limits of every caller forbid.
    pub fn push_written(&mut self, timestamp_ms: i64, parts: &[u8]) {
        self.begin_record(timestamp_ms, parts.len());
        self.records.extend_from_slice(parts);
    }

    /// Remembers this point for `undo`.
    pub(crate) fn mark(&mut self) {
        self.marked = (self.records.len(), self.count, self.max_timestamp_ms);
    }

    /// Removes all records pushed since the last `mark`.
    pub(crate) fn undo(&mut self) {
        let records_bytes;
        (records_bytes, self.count, self.max_timestamp_ms) = self.marked;
        self.records.truncate(records_bytes);
    }

    /// Writes the fields that precede a record's body, and reserves capacity for the body.
    #[inline]
    fn begin_record(&mut self, timestamp_ms: i64, body_bytes: usize) {
        if self.count == 0 {
            self.base_timestamp_ms = timestamp_ms;
        }
        self.max_timestamp_ms = self.max_timestamp_ms.max(timestamp_ms);
        let timestamp_delta = timestamp_ms.wrapping_sub(self.base_timestamp_ms);
        let offset_delta = i64::from(self.count);
        let length = 1 + varlong_len(timestamp_delta) + varlong_len(offset_delta) + body_bytes;
        assert!(
            self.records.len() + length < BATCH_BYTES_MAX,
            "batch exceeds 2 GiB"
        );
        self.records.reserve(length + 5);
        put_varlong(&mut self.records, length as i64);
        self.records.push(0);
        put_varlong(&mut self.records, timestamp_delta);
        put_varlong(&mut self.records, offset_delta);
        self.count += 1;
    }

    /// Records pushed since the last batch was built.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether the builder holds no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The batch's uncompressed size including its header, which is an upper bound on its final
    /// size.
    #[must_use]
    pub fn bytes_estimate(&self) -> usize {
        BATCH_HEADER_BYTES + self.records.len()
    }

    /// Forgets the records pushed so far and keeps the buffers.
    pub fn clear(&mut self) {
        self.records.clear();
        self.records.shrink_to(BUFFER_BYTES_RETAINED);
        self.count = 0;
        self.max_timestamp_ms = i64::MIN;
        self.mark();
    }

    /// Builds the batch and empties the builder, retaining its buffers.
    ///
    /// # Panics
    /// When no record was pushed: a batch without records has no offset.
    #[must_use]
    pub fn build(&mut self, base_offset: i64, leader_epoch: i32) -> RecordBatch {
        assert!(self.count > 0, "a batch needs a record");
        let batch =
            compression::compress(
                self.compression,
                &self.records,
                |compressed| match compressed {
                    Some(payload) => {
                        self.assemble(base_offset, leader_epoch, self.compression, payload)
                    }
                    None => {
                        self.assemble(base_offset, leader_epoch, Compression::None, &self.records)
                    }
                },
            );
        self.clear();
        batch
    }

    /// Like `build`, but without compression. The builder keeps its records.
    #[must_use]
    pub fn uncompressed(&self, base_offset: i64, leader_epoch: i32) -> RecordBatch {
        assert!(self.count > 0, "a batch needs a record");
        self.assemble(base_offset, leader_epoch, Compression::None, &self.records)
    }

    fn assemble(
        &self,
        base_offset: i64,
        leader_epoch: i32,
        codec: Compression,
        payload: &[u8],
    ) -> RecordBatch {
        let mut bytes = Vec::with_capacity(BATCH_HEADER_BYTES + payload.len());
        let mut head = [0; BATCH_HEADER_BYTES];
        self.header(base_offset, leader_epoch, codec, payload.len())
            .write(&mut head);
        bytes.extend_from_slice(&head);
        bytes.extend_from_slice(payload);
        let crc = crc32c::crc32c(&bytes[ATTRIBUTES_AT..]);
        put(&mut bytes, CRC_AT, &crc.to_be_bytes());
        RecordBatch::from_checked(Bytes::from(bytes))
    }

    fn header(
        &self,
        base_offset: i64,
        partition_leader_epoch: i32,
        codec: Compression,
        payload_bytes: usize,
    ) -> BatchHeader {
        let counted_bytes = BATCH_HEADER_BYTES - LENGTH_PREFIX_BYTES + payload_bytes;
        let count = self.count.cast_signed();
        BatchHeader {
            base_offset,
            batch_length: counted_bytes as i32,
            partition_leader_epoch,
            magic: MAGIC,
            crc: 0,
            attributes: codec as i16,
            last_offset_delta: count - 1,
            base_timestamp_ms: self.base_timestamp_ms,
            max_timestamp_ms: self.max_timestamp_ms,
            producer_id: Producer::NONE.id,
            producer_epoch: Producer::NONE.epoch,
            base_sequence: Producer::NONE.base_sequence,
            record_count: count,
        }
    }
}

impl fmt::Debug for BatchBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchBuilder")
            .field("compression", &self.compression)
            .field("count", &self.count)
            .field("bytes_estimate", &self.bytes_estimate())
            .finish_non_exhaustive()
    }
}

/// The size limit for a batch's records. The length field is an `i32`, and must also cover the
/// header.
const BATCH_BYTES_MAX: usize = i32::MAX as usize - 4096;
/// The buffer capacity that a builder retains between batches, which matches the size of a log
/// frame.
const BUFFER_BYTES_RETAINED: usize = 1 << 20;

#[cfg(test)]
mod tests;
