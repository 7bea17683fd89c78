//! The marker that ends a transaction in a partition: a control batch of one record.
//!
//! ```text
//! key    version i16 = 0 | kind i16: 0 aborts, 1 commits
//! value  version i16 = 0 | epoch of the coordinator i32
//! ```
//! A commit marker may also have the header `edge.span`, which tells a gateway where the records of
//! the transaction are. Kafka's clients read only the key.

use bytes::Bytes;

use crate::header::{
    ATTRIBUTES_AT, CONTROL_BIT, CRC_AT, LENGTH_PREFIX_BYTES, TRANSACTIONAL_BIT, put,
};
use crate::{
    BATCH_HEADER_BYTES, BatchBuilder, BatchHeader, Compression, Header, Record, RecordBatch,
};

impl RecordBatch {
    /// A marker as Kafka writes it, at offset 0 and without a leader epoch.
    #[must_use]
    pub fn marker(producer_id: i64, producer_epoch: i16, commits: bool, timestamp_ms: i64) -> Self {
        let key = if commits { COMMIT } else { ABORT };
        Self::control((producer_id, producer_epoch), key, Vec::new(), timestamp_ms)
    }

    /// A commit marker with these bytes in its header `edge.span`.
    #[must_use]
    pub fn marker_with_span(
        producer_id: i64,
        producer_epoch: i16,
        span: Bytes,
        timestamp_ms: i64,
    ) -> Self {
        let headers = vec![Header {
            key: Bytes::from_static(SPAN),
            value: Some(span),
        }];
        Self::control((producer_id, producer_epoch), COMMIT, headers, timestamp_ms)
    }

    fn control(
        (producer_id, producer_epoch): (i64, i16),
        key: &'static [u8],
        headers: Vec<Header>,
        timestamp_ms: i64,
    ) -> Self {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            timestamp_ms,
            key: Some(Bytes::from_static(key)),
            value: Some(Bytes::from_static(VALUE)),
            headers,
        });
        builder.build(0, -1).with_header(|header| {
            header.attributes |= CONTROL_BIT | TRANSACTIONAL_BIT;
            header.producer_id = producer_id;
            header.producer_epoch = producer_epoch;
        })
    }

    /// A batch without records at an offset, as compaction leaves them in Kafka. A consumer that
    /// gets it goes on after that offset.
    #[must_use]
    pub fn empty(offset: i64) -> Self {
        let mut head = [0; BATCH_HEADER_BYTES];
        let header = BatchHeader {
            base_offset: offset,
            batch_length: (BATCH_HEADER_BYTES - LENGTH_PREFIX_BYTES) as i32,
            attributes: 0,
            record_count: 0,
            ..Self::marker(-1, -1, false, -1).header()
        };
        header.write(&mut head);
        let crc = crc32c::crc32c(&head[ATTRIBUTES_AT..]);
        put(&mut head, CRC_AT, &crc.to_be_bytes());
        Self::parse_stored(Bytes::copy_from_slice(&head)).expect("its header is whole")
    }

    /// Whether this marker commits its transaction, or `None` if the batch is not a marker.
    #[must_use]
    pub fn marker_commits(&self) -> Option<bool> {
        if !self.header().is_control() {
            return None;
        }
        let records = self.decompress(MARKER_BYTES_MAX).ok()?;
        // A later version may append fields to the key.
        match records.views().next()?.ok()?.key? {
            [_, _, 0, kind @ (0 | 1), ..] => Some(*kind == 1),
            _ => None,
        }
    }

    /// The bytes that were given to [`marker_with_span`](Self::marker_with_span).
    #[must_use]
    pub fn marker_span(&self) -> Option<Bytes> {
        if !self.header().is_control() {
            return None;
        }
        let records = self.decompress(MARKER_BYTES_MAX).ok()?;
        let record = records.views().next()?.ok()?;
        let (_, span) = record.headers().find(|(name, _)| *name == SPAN)?;
        span.map(Bytes::copy_from_slice)
    }
}

const SPAN: &[u8] = b"edge.span";
const ABORT: &[u8] = &[0, 0, 0, 0];
const COMMIT: &[u8] = &[0, 0, 0, 1];
/// A marker's value. The coordinator epoch is always 0, because only brokers read it.
const VALUE: &[u8] = &[0; 6];
/// The decompression limit for a marker. Kafka does not compress markers, and their record has
/// fewer than 100 bytes.
const MARKER_BYTES_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use kafka_protocol::records::RecordBatchDecoder;

    use super::*;

    #[test]
    fn an_empty_batch_has_an_offset_and_no_records() {
        let empty = RecordBatch::empty(41);
        assert_eq!(empty.next_offset(), 42);
        let read = RecordBatchDecoder::decode(&mut empty.into_bytes()).unwrap();
        assert_eq!(read.records, []);
    }

    #[test]
    fn another_library_reads_a_marker_as_kafka_defines_it() {
        for (commits, kind) in [(false, 0), (true, 1)] {
            let marker = RecordBatch::marker(7, 3, commits, 1234);
            assert_eq!(marker.marker_commits(), Some(commits));
            assert_eq!(marker.bytes().len(), 78); // as `kafka-dump-log` shows for each marker
            let read = RecordBatchDecoder::decode(&mut marker.into_bytes()).unwrap();
            let [record] = &read.records[..] else {
                panic!("{read:?}")
            };
            assert!(record.control && record.transactional);
            assert_eq!((record.producer_id, record.producer_epoch), (7, 3));
            assert_eq!((record.sequence, record.timestamp), (-1, 1234));
            assert_eq!(record.key.as_deref(), Some(&[0, 0, 0, kind][..]));
        }
    }

    #[test]
    fn a_marker_with_a_span_is_still_a_commit_marker() {
        let marker = RecordBatch::marker_with_span(7, 3, "span".into(), 1234);
        assert_eq!(marker.marker_commits(), Some(true));
        assert_eq!(marker.marker_span(), Some("span".into()));
        assert_eq!(RecordBatch::marker(7, 3, true, 1234).marker_span(), None);
        let read = RecordBatchDecoder::decode(&mut marker.into_bytes()).unwrap();
        assert!(read.records[0].control);
        assert_eq!(read.records[0].value.as_deref(), Some(VALUE));
    }

    #[test]
    fn the_key_of_a_marker_alone_makes_no_marker() {
        let batch = |key: &'static [u8], bits| {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(&Record {
                key: Some(Bytes::from_static(key)),
                ..Record::default()
            });
            builder.build(0, 0).with_header(|h| h.attributes |= bits)
        };
        assert_eq!(batch(COMMIT, TRANSACTIONAL_BIT).marker_commits(), None);
        // Kind 2 is a change of leader.
        assert_eq!(batch(&[0, 0, 0, 2], CONTROL_BIT).marker_commits(), None);
    }
}
