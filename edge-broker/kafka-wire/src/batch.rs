//! A record batch in its wire format, which is also how it is stored.
//!
//! Parsing validates the batch's length, format, checksum and record count. The records themselves
//! may be compressed, and are validated only when they are read.

use bytes::{Buf, Bytes, BytesMut};

use crate::compression;
use crate::crc;
use crate::header::{
    ATTRIBUTES_AT, BASE_OFFSET_AT, CRC_AT, LEADER_EPOCH_AT, LENGTH_PREFIX_BYTES,
    LOG_APPEND_TIME_BIT, MAGIC, TRANSACTIONAL_BIT, put,
};
use crate::{
    BATCH_HEADER_BYTES, BatchError, BatchHeader, Compression, Producer, Records, RecordsBytes,
};

/// A record batch with a validated header. Cloning it copies no bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordBatch {
    bytes: Bytes,
}

impl RecordBatch {
    /// Parses exactly one batch from a producer. Checks its length, format and CRC32C, and that it
    /// has one record per offset.
    ///
    /// # Errors
    ///
    /// Fails if any of these checks does.
    pub fn parse(bytes: Bytes) -> Result<Self, BatchError> {
        let batch = Self::parse_stored(bytes)?;
        batch.check_crc()?;
        let header = batch.header();
        if i64::from(header.record_count) != i64::from(header.last_offset_delta) + 1 {
            return Err(record_count_error(&header));
        }
        Ok(batch)
    }

    /// Parses exactly one batch that was validated earlier. The CRC is not recomputed, and the
    /// offsets may have gaps from compaction.
    ///
    /// # Errors
    ///
    /// Fails if the header is invalid or does not match the length of `bytes`.
    pub fn parse_stored(bytes: Bytes) -> Result<Self, BatchError> {
        let length = checked_length(&bytes)?;
        if bytes.len() > length {
            return Err(BatchError::TrailingBytes(bytes.len() - length));
        }
        Ok(Self { bytes })
    }

    /// Takes the first of several concatenated batches off `bytes`; `None` at the end.
    ///
    /// Length, format and CRC32C are checked; offsets may be missing, as in a Fetch response from
    /// a compacted topic. On an error `bytes` is left as it was.
    ///
    /// # Errors
    ///
    /// Fails if the batch is invalid, with `Truncated` if it is incomplete.
    pub fn split_first(bytes: &mut Bytes) -> Result<Option<Self>, BatchError> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let length = checked_length(bytes)?;
        let batch = Self {
            bytes: bytes.slice(..length),
        };
        batch.check_crc()?;
        bytes.advance(length);
        Ok(Some(batch))
    }

    /// The header's fields.
    #[must_use]
    pub fn header(&self) -> BatchHeader {
        BatchHeader::read(&self.bytes).expect("checked when the batch was made")
    }

    /// Offset of the first record.
    #[must_use]
    pub fn base_offset(&self) -> i64 {
        self.header().base_offset
    }

    /// Offset of the last record.
    #[must_use]
    pub fn last_offset(&self) -> i64 {
        let header = self.header();
        header
            .base_offset
            .saturating_add(i64::from(header.last_offset_delta))
    }

    /// Offset after the last record: where the next batch begins.
    #[must_use]
    pub fn next_offset(&self) -> i64 {
        self.last_offset().saturating_add(1)
    }

    /// Records in the batch, as the header says.
    #[must_use]
    pub fn record_count(&self) -> u32 {
        self.header().record_count.cast_unsigned()
    }

    /// Largest timestamp of its records.
    #[must_use]
    pub fn max_timestamp_ms(&self) -> i64 {
        self.header().max_timestamp_ms
    }

    /// Codec of the records.
    #[must_use]
    pub fn compression(&self) -> Compression {
        self.header()
            .compression()
            .expect("checked when the batch was made")
    }

    /// The batch as it is stored and sent.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Converts the batch into the bytes that are stored and sent.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Sets the base offset and the leader epoch, as a leader does on append.
    ///
    /// The checksum does not cover these fields. The bytes are copied only if they are shared.
    #[must_use]
    pub fn with_base_offset(self, offset: i64, leader_epoch: i32) -> Self {
        self.patched(|bytes| set_base_offset(bytes, offset, leader_epoch))
    }

    /// Sets the producer fields, as an idempotent producer does before it sends.
    ///
    /// The checksum is updated without reading the records, so it still detects earlier damage to
    /// them. The bytes are copied only if they are shared. A `Produce` request can do the same
    /// while it copies the batch: see `PartitionProduceData::producer`.
    #[must_use]
    pub fn with_producer(self, id: i64, epoch: i16, base_sequence: i32) -> Self {
        self.patched(|bytes| {
            set_producer(
                bytes,
                Producer {
                    id,
                    epoch,
                    base_sequence,
                },
                false,
            )
        })
    }

    /// Gives every record the time `ms`, as a topic with `LogAppendTime` does.
    #[must_use]
    pub fn with_log_append_time(self, ms: i64) -> Self {
        self.with_header(|header| {
            header.attributes |= LOG_APPEND_TIME_BIT;
            header.max_timestamp_ms = ms;
        })
    }

    /// Sets the largest timestamp in the header; some producers leave -1 there.
    #[must_use]
    pub fn with_max_timestamp(self, ms: i64) -> Self {
        if self.max_timestamp_ms() == ms {
            return self;
        }
        self.with_header(|header| header.max_timestamp_ms = ms)
    }

    /// Marks the batch as a part of its producer's transaction.
    #[must_use]
    pub fn in_transaction(self) -> Self {
        self.with_header(|header| header.attributes |= TRANSACTIONAL_BIT)
    }

    /// Changes fields of the header, and updates the checksum without reading the records.
    pub(crate) fn with_header(self, change: impl FnOnce(&mut BatchHeader)) -> Self {
        self.patched(|bytes| change_header(bytes, change))
    }

    /// Reads the records, decompressing at most `decompressed_bytes_max` bytes.
    ///
    /// # Errors
    ///
    /// Fails if the payload cannot be decompressed within the limit. For a damaged record, the
    /// iterator yields an error and then ends.
    pub fn records(&self, decompressed_bytes_max: usize) -> Result<Records, BatchError> {
        Ok(self.decompress(decompressed_bytes_max)?.into_records())
    }

    /// Decompresses the records once, for reading them without allocations (`views`).
    ///
    /// # Errors
    /// When the payload cannot be decompressed within the cap.
    pub fn decompress(&self, decompressed_bytes_max: usize) -> Result<RecordsBytes, BatchError> {
        let header = self.header();
        let codec = header.compression()?;
        let payload = self.bytes.slice(BATCH_HEADER_BYTES..);
        if codec == Compression::None {
            return Ok(RecordsBytes::new(header, payload));
        }
        let mut plain = Vec::new();
        compression::decompress(codec, &payload, &mut plain, decompressed_bytes_max)?;
        plain.shrink_to_fit(); // records will be slices of it, perhaps for long
        Ok(RecordsBytes::new(header, Bytes::from(plain)))
    }

    /// Compares the checksum with the bytes.
    ///
    /// # Errors
    /// `Crc` when they differ.
    pub fn check_crc(&self) -> Result<(), BatchError> {
        let stored = self.header().crc;
        let computed = crc32c::crc32c(&self.bytes[ATTRIBUTES_AT..]);
        if stored == computed {
            Ok(())
        } else {
            Err(BatchError::Crc { stored, computed })
        }
    }

    /// A batch whose bytes this package wrote itself.
    pub(crate) fn from_checked(bytes: Bytes) -> Self {
        debug_assert!(Self::parse(bytes.clone()).is_ok());
        Self { bytes }
    }

    fn patched(self, patch: impl FnOnce(&mut BytesMut)) -> Self {
        let mut bytes = self
            .bytes
            .try_into_mut()
            .unwrap_or_else(|shared| BytesMut::from(&shared[..]));
        patch(&mut bytes);
        Self {
            bytes: bytes.freeze(),
        }
    }
}

/// Writes the producer fields and updates the checksum. `in_transaction` also sets the
/// transactional flag.
pub(crate) fn set_producer(bytes: &mut [u8], producer: Producer, in_transaction: bool) {
    change_header(bytes, |header| {
        if in_transaction {
            header.attributes |= TRANSACTIONAL_BIT;
        }
        header.producer_id = producer.id;
        header.producer_epoch = producer.epoch;
        header.base_sequence = producer.base_sequence;
    });
}

fn change_header(bytes: &mut [u8], change: impl FnOnce(&mut BatchHeader)) {
    let checked = "checked when the batch was made";
    let (head, records) = bytes
        .split_first_chunk_mut::<BATCH_HEADER_BYTES>()
        .expect(checked);
    let mut header = BatchHeader::read(head).expect(checked);
    let old = crc32c::crc32c(&head[ATTRIBUTES_AT..]);
    change(&mut header);
    header.write(head);
    let new = crc32c::crc32c(&head[ATTRIBUTES_AT..]);
    let crc = crc::replace_prefix(header.crc, old, new, records.len());
    put(head, CRC_AT, &crc.to_be_bytes());
}

/// Sets the base offset and the leader epoch, which the checksum does not cover.
pub(crate) fn set_base_offset(bytes: &mut [u8], offset: i64, leader_epoch: i32) {
    put(bytes, BASE_OFFSET_AT, &offset.to_be_bytes());
    put(bytes, LEADER_EPOCH_AT, &leader_epoch.to_be_bytes());
}

/// Validates the header at the start of `bytes`, and returns the batch's total length.
fn checked_length(bytes: &[u8]) -> Result<usize, BatchError> {
    let header = BatchHeader::read(bytes)?;
    if header.magic != MAGIC {
        return Err(BatchError::Magic(header.magic));
    }
    let length = usize::try_from(header.batch_length)
        .ok()
        .and_then(|length| length.checked_add(LENGTH_PREFIX_BYTES))
        .filter(|length| *length >= BATCH_HEADER_BYTES)
        .ok_or(BatchError::BatchLength(header.batch_length))?;
    if bytes.len() < length {
        return Err(BatchError::Truncated {
            needed: length,
            available: bytes.len(),
        });
    }
    header.compression()?;
    let (count, last_delta) = (header.record_count, header.last_offset_delta);
    if count < 0 || last_delta < 0 || i64::from(count) > i64::from(last_delta) + 1 {
        return Err(record_count_error(&header));
    }
    Ok(length)
}

fn record_count_error(header: &BatchHeader) -> BatchError {
    BatchError::RecordCount {
        count: header.record_count,
        last_offset_delta: header.last_offset_delta,
    }
}

#[cfg(test)]
mod tests;
