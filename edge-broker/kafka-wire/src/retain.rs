//! Removes records from a stored batch, as compaction needs. The other records are unchanged.
//!
//! Records are copied byte for byte, including their deltas, so the header's base offset, base
//! timestamp and last offset delta also stay the same. Readers of the batch see gaps in its
//! offsets.
//!
//! ```text
//! base 10, last delta 3:  10 a=1 | 11 b=1 | 12 a=2 | 13 b=2     keep 12 and 13
//! base 10, last delta 3:                    12 a=2 | 13 b=2     two records, next offset still 14
//! ```

use bytes::Bytes;

use crate::header::{ATTRIBUTES_AT, COMPRESSION_BITS, CRC_AT, LENGTH_PREFIX_BYTES, put};
use crate::{BATCH_HEADER_BYTES, BatchError, BatchHeader, Compression, RecordBatch, RecordView};
use crate::{RecordsBytes, compression};

impl RecordBatch {
    /// Returns the batch with only the records for which `keep` is true, or `None` if none remain.
    ///
    /// The remaining records keep their offset, timestamp, key, value and headers. The batch keeps
    /// its offset range, producer, flags and codec, but is left uncompressed if compression no
    /// longer pays. Its largest timestamp becomes that of the remaining records, unless it is a
    /// log-append time. The batch is returned unchanged if all records remain, or if it holds
    /// transaction markers.
    ///
    /// # Errors
    /// When the records cannot be read, or have more than `decompressed_bytes_max` bytes.
    pub fn retain(
        &self,
        decompressed_bytes_max: usize,
        mut keep: impl FnMut(&RecordView<'_>) -> bool,
    ) -> Result<Option<RecordBatch>, BatchError> {
        let header = self.header();
        if header.is_control() {
            return Ok(Some(self.clone()));
        }
        let plain = self.decompress(decompressed_bytes_max)?;
        let kept = KeptRecords::of(&plain, &mut keep)?;
        match kept.count {
            0 => Ok(None),
            count if count == header.record_count => Ok(Some(self.clone())),
            _ => assemble(header, &kept).map(Some),
        }
    }

    /// Returns this batch without compression, which every Kafka client can read.
    ///
    /// # Errors
    /// When the records cannot be read, or have more than `decompressed_bytes_max` bytes.
    pub fn uncompressed(&self, decompressed_bytes_max: usize) -> Result<RecordBatch, BatchError> {
        if self.compression() == Compression::None {
            return Ok(self.clone());
        }
        let plain = self.decompress(decompressed_bytes_max)?;
        encode_batch(self.header(), Compression::None, plain.bytes())
    }
}

/// The remaining records, in their wire encoding.
#[derive(Default)]
struct KeptRecords {
    records: Vec<u8>,
    count: i32,
    max_timestamp_ms: Option<i64>,
}

impl KeptRecords {
    fn of(
        plain: &RecordsBytes,
        keep: &mut impl FnMut(&RecordView<'_>) -> bool,
    ) -> Result<KeptRecords, BatchError> {
        let bytes = plain.bytes();
        let mut kept = KeptRecords::default();
        let mut views = plain.views();
        let mut start = 0;
        while let Some(view) = views.next() {
            let view = view?;
            let end = bytes.len() - views.bytes_left();
            if keep(&view) {
                kept.records.extend_from_slice(&bytes[start..end]);
                kept.count += 1;
                kept.max_timestamp_ms = kept.max_timestamp_ms.max(Some(view.timestamp_ms));
            }
            start = end;
        }
        Ok(kept)
    }
}

/// Builds a batch from the remaining records, compressed with the original codec if that pays.
fn assemble(header: BatchHeader, kept: &KeptRecords) -> Result<RecordBatch, BatchError> {
    let codec = header.compression()?;
    let header = BatchHeader {
        max_timestamp_ms: kept.max_timestamp_ms.unwrap_or(header.max_timestamp_ms),
        record_count: kept.count,
        ..header
    };
    compression::compress(codec, &kept.records, |compressed| match compressed {
        Some(payload) => encode_batch(header, codec, payload),
        None => encode_batch(header, Compression::None, &kept.records),
    })
}

/// Builds a batch from a header and a payload already encoded with `codec`, and sets its length and
/// checksum.
fn encode_batch(
    header: BatchHeader,
    codec: Compression,
    payload: &[u8],
) -> Result<RecordBatch, BatchError> {
    let counted_bytes = BATCH_HEADER_BYTES - LENGTH_PREFIX_BYTES + payload.len();
    let batch_length = i32::try_from(counted_bytes).map_err(|_| BatchError::BatchLength(-1))?;
    let header = BatchHeader {
        batch_length,
        attributes: header.attributes & !COMPRESSION_BITS | codec as i16,
        ..header
    };
    let mut head = [0; BATCH_HEADER_BYTES];
    header.write(&mut head);
    let mut bytes = Vec::with_capacity(BATCH_HEADER_BYTES + payload.len());
    bytes.extend_from_slice(&head);
    bytes.extend_from_slice(payload);
    let crc = crc32c::crc32c(&bytes[ATTRIBUTES_AT..]);
    put(&mut bytes, CRC_AT, &crc.to_be_bytes());
    RecordBatch::parse_stored(Bytes::from(bytes))
}

#[cfg(test)]
mod tests;
