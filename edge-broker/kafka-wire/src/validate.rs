//! The checks of a producer's batch before it enters the log, with Kafka's error codes.
//!
//! [`RecordBatch::parse`] has checked the frame around the records. Here every record is read, so
//! that no consumer meets one that it cannot read. Sequences and the size of the batch are left to
//! the caller, which knows the partition.

use std::fmt;
use std::ops::RangeInclusive;

use crate::protocol::ErrorCode;
use crate::{
    BATCH_HEADER_BYTES, BatchError, BatchHeader, Compression, RecordBatch, RecordView, RecordViews,
    compression,
};

/// A topic's requirements for the batches that are produced to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchRules {
    /// Largest size of the records of a compressed batch.
    pub decompressed_bytes_max: usize,
    /// Whether every record needs a key, as in a compacted topic.
    pub needs_keys: bool,
    /// The timestamps that records may have. -1, "no timestamp", always passes.
    pub timestamps_ms: RangeInclusive<i64>,
}

/// The result of validating a batch successfully.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validated {
    /// Largest timestamp of the records. The header may differ: some producers write -1 there.
    pub max_timestamp_ms: i64,
}

/// The reason why a batch is refused, as the answer to `Produce` gives it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct InvalidBatch {
    /// Kafka's code.
    pub code: ErrorCode,
    /// Position of the first record that is at fault; `None` if it is the batch as a whole.
    pub record: Option<i32>,
    /// A sentence for the log of the producer.
    pub message: String,
}

impl RecordBatch {
    /// Checks a producer's batch and calls `each` for every record, with offsets counted from 0.
    ///
    /// Checking an uncompressed batch does not allocate. If a record is invalid, `each` has already
    /// been called for the records before it.
    ///
    /// # Errors
    /// The first rule that the batch breaks.
    pub fn validate(
        &self,
        rules: &BatchRules,
        each: impl FnMut(&RecordView<'_>),
    ) -> Result<Validated, InvalidBatch> {
        let header = BatchHeader {
            base_offset: 0,
            ..self.header()
        };
        check_header(&header)?;
        let mut plain = Vec::new();
        let mut records = &self.bytes()[BATCH_HEADER_BYTES..];
        let codec = header.compression()?;
        if codec != Compression::None {
            compression::decompress(codec, records, &mut plain, rules.decompressed_bytes_max)?;
            records = &plain;
        }
        check_records(&header, records, rules, each)
    }
}

fn check_header(header: &BatchHeader) -> Result<(), InvalidBatch> {
    if header.is_log_append_time() {
        let message = "a producer may not set the timestamp type LogAppendTime";
        return Err(InvalidBatch::new(ErrorCode::INVALID_TIMESTAMP, message));
    }
    let has_producer = header.producer_id >= 0;
    let message = if header.is_control() {
        "a producer may not write control batches"
    } else if header.record_count == 0 {
        "the batch has no records"
    } else if header.record_count - 1 != header.last_offset_delta {
        "the batch has more offsets than records"
    } else if header.producer_id < -1 {
        "the producer id is below -1"
    } else if has_producer && (header.base_sequence < 0 || header.producer_epoch < 0) {
        "a batch with a producer id needs an epoch and a sequence"
    } else if header.is_transactional() && !has_producer {
        "a batch of a transaction needs a producer id"
    } else {
        return Ok(());
    };
    Err(InvalidBatch::new(ErrorCode::INVALID_RECORD, message))
}

fn check_records(
    header: &BatchHeader,
    records: &[u8],
    rules: &BatchRules,
    mut each: impl FnMut(&RecordView<'_>),
) -> Result<Validated, InvalidBatch> {
    let mut max_timestamp_ms = NO_TIMESTAMP;
    for (record, index) in RecordViews::new(*header, records).zip(0..=i32::MAX) {
        // Trailing bytes after the last record are also an error, but no record is blamed for them.
        let with_index = |invalid| InvalidBatch {
            record: (index < header.record_count).then_some(index),
            ..invalid
        };
        let record = record.map_err(|error| with_index(error.into()))?;
        check_record(&record, index, rules).map_err(with_index)?;
        max_timestamp_ms = max_timestamp_ms.max(record.timestamp_ms);
        each(&record);
    }
    Ok(Validated { max_timestamp_ms })
}

#[inline]
fn check_record(
    record: &RecordView<'_>,
    index: i32,
    rules: &BatchRules,
) -> Result<(), InvalidBatch> {
    let (offset, ms) = (record.offset, record.timestamp_ms);
    if offset != i64::from(index) {
        let message = format_args!("record {index} has another offset delta: {offset}");
        return Err(InvalidBatch::new(ErrorCode::INVALID_RECORD, message));
    }
    if rules.needs_keys && record.key.is_none() {
        let message = "a compacted topic takes no record without a key";
        return Err(InvalidBatch::new(ErrorCode::INVALID_RECORD, message));
    }
    if ms != NO_TIMESTAMP && !rules.timestamps_ms.contains(&ms) {
        let (first, last) = (rules.timestamps_ms.start(), rules.timestamps_ms.end());
        let message = format_args!("timestamp is not between {first} and {last}: {ms}");
        return Err(InvalidBatch::new(ErrorCode::INVALID_TIMESTAMP, message));
    }
    Ok(())
}

impl InvalidBatch {
    #[cold]
    fn new(code: ErrorCode, message: impl fmt::Display) -> Self {
        Self {
            code,
            record: None,
            message: message.to_string(),
        }
    }
}

impl From<BatchError> for InvalidBatch {
    /// Producers retry after `CORRUPT_MESSAGE`. That code is therefore used only for damage that
    /// may have happened in transit, and not for errors in a batch with a valid checksum.
    fn from(error: BatchError) -> Self {
        let code = match error {
            BatchError::Truncated { .. } | BatchError::BatchLength(_) | BatchError::Crc { .. } => {
                ErrorCode::CORRUPT_MESSAGE
            }
            BatchError::TrailingBytes(_)
            | BatchError::Magic(_)
            | BatchError::RecordCount { .. }
            | BatchError::Record(_)
            | BatchError::Compressed { .. } => ErrorCode::INVALID_RECORD,
            BatchError::UnknownCompression(_) => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            BatchError::TooLarge { .. } => ErrorCode::MESSAGE_TOO_LARGE,
        };
        Self::new(code, error)
    }
}

const NO_TIMESTAMP: i64 = -1;

#[cfg(test)]
mod tests;
