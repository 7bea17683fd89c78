//! The demands on the validator, whatever bytes it gets. The fuzzer uses this file, too.

use crate::{BATCH_HEADER_BYTES, BatchRules, RecordBatch};

const CAP_BYTES: usize = 1 << 20;

/// The validator does not panic, and each record of a batch that passes can be read.
///
/// Length and checksum are put right first, or hardly any bytes would get as far as the records.
pub fn check(bytes: &[u8]) -> bool {
    let Ok(batch) = RecordBatch::parse(sealed(bytes.to_vec()).into()) else {
        return false;
    };
    let rules = BatchRules {
        decompressed_bytes_max: CAP_BYTES,
        needs_keys: false,
        timestamps_ms: 0..=i64::MAX,
    };
    let Ok(validated) = batch.validate(&rules, |_| {}) else {
        return false;
    };
    let stored = batch
        .with_max_timestamp(validated.max_timestamp_ms)
        .with_base_offset(100, 1);
    assert_eq!(stored.check_crc(), Ok(()));
    let mut next = 100;
    for record in stored.records(CAP_BYTES).expect("it passed") {
        let (offset, record) = record.expect("it passed");
        assert!(offset == next && record.timestamp_ms <= stored.max_timestamp_ms());
        next += 1;
    }
    assert_eq!(next, stored.next_offset());
    true
}

/// The bytes with the length and the checksum that fit them.
pub fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    if bytes.len() >= BATCH_HEADER_BYTES {
        let (length, crc) = (bytes.len() as u32 - 12, crc32c::crc32c(&bytes[21..]));
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    bytes
}
