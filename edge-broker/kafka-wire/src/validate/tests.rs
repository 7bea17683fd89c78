//! Each rule of the validator by a batch that breaks it, and the changes to a batch that passed.

mod any_batch;

use super::*;
use crate::{BatchBuilder, Bytes, Record};

const RULES: BatchRules = BatchRules {
    decompressed_bytes_max: 1 << 20,
    needs_keys: true,
    timestamps_ms: 10..=20,
};

/// One record with a key for each timestamp; long enough that every codec pays.
fn batch(codec: Compression, timestamps_ms: &[i64]) -> RecordBatch {
    let mut builder = BatchBuilder::new(codec);
    for timestamp_ms in timestamps_ms.iter().copied() {
        builder.push(&Record {
            timestamp_ms,
            key: Some("k".into()),
            value: Some(Bytes::from(vec![b'v'; 200])),
            headers: Vec::new(),
        });
    }
    let batch = builder.build(0, -1);
    assert_eq!(batch.compression(), codec);
    batch
}

fn plain() -> RecordBatch {
    batch(Compression::None, &[10, 20, 15])
}

fn changed(batch: &RecordBatch, change: impl FnOnce(&mut Vec<u8>)) -> RecordBatch {
    let mut bytes = batch.bytes().to_vec();
    change(&mut bytes);
    RecordBatch::parse_stored(any_batch::sealed(bytes).into()).unwrap()
}

fn refusal(batch: &RecordBatch) -> (ErrorCode, Option<i32>) {
    let invalid = batch.validate(&RULES, |_| {}).unwrap_err();
    (invalid.code, invalid.record)
}

#[test]
fn a_good_batch_shows_its_records_and_its_real_largest_timestamp() {
    for codec in Compression::ALL {
        let sent = batch(codec, &[10, 20, -1]).with_max_timestamp(-1);
        let sent = sent.with_base_offset(i64::MAX, 0).with_producer(0, 0, 0);
        let mut seen = Vec::new();
        let each = |record: &RecordView<'_>| seen.push((record.offset, record.timestamp_ms));
        let validated = sent.in_transaction().validate(&RULES, each).unwrap();
        assert_eq!(validated.max_timestamp_ms, 20);
        assert_eq!(seen, [(0, 10), (1, 20), (2, -1)]);
    }
}

#[test]
fn a_header_that_no_producer_may_write_is_refused() {
    let empty = changed(&plain(), |bytes| bytes.truncate(BATCH_HEADER_BYTES));
    let refused = [
        RecordBatch::marker(1, 0, true, 15).with_producer(1, 0, 0),
        empty.with_header(|header| header.record_count = 0),
        plain().with_header(|header| header.last_offset_delta = 3),
        plain().with_producer(1, 0, -1),
        plain().with_producer(1, -1, 0),
        plain().with_producer(-2, 0, 0),
        plain().in_transaction(),
    ];
    for batch in refused {
        let expected = (ErrorCode::INVALID_RECORD, None);
        assert_eq!(refusal(&batch), expected, "{:?}", batch.header());
    }
    let stamped = plain().with_log_append_time(15);
    assert_eq!(refusal(&stamped), (ErrorCode::INVALID_TIMESTAMP, None));
}

#[test]
fn a_timestamp_outside_of_the_range_names_its_record() {
    for ms in [9, 21, -2] {
        let sent = batch(Compression::Zstd, &[15, ms]);
        assert_eq!(refusal(&sent), (ErrorCode::INVALID_TIMESTAMP, Some(1)));
    }
}

#[test]
fn only_a_compacted_topic_needs_keys() {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        timestamp_ms: 10,
        ..Record::default()
    });
    let keyless = builder.build(0, -1);
    assert_eq!(refusal(&keyless), (ErrorCode::INVALID_RECORD, Some(0)));
    let rules = BatchRules {
        needs_keys: false,
        ..RULES
    };
    assert!(keyless.validate(&rules, |_| {}).is_ok());
}

#[test]
fn records_that_are_not_as_the_header_says_are_refused() {
    // Two bytes of length, the attributes and the timestamp come before the offset delta.
    let out_of_order = changed(&plain(), |bytes| bytes[BATCH_HEADER_BYTES + 4] = 2);
    assert_eq!(refusal(&out_of_order), (ErrorCode::INVALID_RECORD, Some(0)));
    let cut = changed(&plain(), |bytes| _ = bytes.pop());
    assert_eq!(refusal(&cut), (ErrorCode::INVALID_RECORD, Some(2)));
    let longer = changed(&plain(), |bytes| bytes.push(0));
    assert_eq!(refusal(&longer), (ErrorCode::INVALID_RECORD, None));
}

#[test]
fn mistakes_of_the_frame_have_kafkas_codes() {
    let code = |change: fn(&mut Vec<u8>)| {
        let mut bytes = plain().bytes().to_vec();
        change(&mut bytes);
        InvalidBatch::from(RecordBatch::parse(bytes.into()).unwrap_err()).code
    };
    assert_eq!(code(|b| b[70] ^= 1), ErrorCode::CORRUPT_MESSAGE);
    assert_eq!(code(|b| b.truncate(70)), ErrorCode::CORRUPT_MESSAGE);
    assert_eq!(code(|b| b[16] = 1), ErrorCode::INVALID_RECORD);
    assert_eq!(
        code(|b| b.extend_from_within(..)),
        ErrorCode::INVALID_RECORD
    );
    assert_eq!(code(|b| b[22] = 5), ErrorCode::UNSUPPORTED_COMPRESSION_TYPE);
}

#[test]
fn log_append_time_is_the_time_of_every_record() {
    let stamped = plain().with_log_append_time(99);
    let records = RecordBatch::parse(stamped.into_bytes()).unwrap().records(0);
    let times: Vec<i64> = records
        .unwrap()
        .map(|r| r.unwrap().1.timestamp_ms)
        .collect();
    assert_eq!(times, [99; 3]);
}

#[test]
fn damaged_batches_are_refused_or_can_be_read() {
    let batches = Compression::ALL.map(|codec| batch(codec, &[10, 20, 15]));
    let mut passed = 0;
    for seed in 0..20_000 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut bytes = rng.choice(&batches).unwrap().bytes().to_vec();
        for _ in 0..rng.usize(1..4) {
            let at = rng.usize(21..bytes.len());
            match rng.u8(..4) {
                0 => bytes.insert(at, rng.u8(..)),
                1 => _ = bytes.remove(at),
                _ => bytes[at] = rng.u8(..),
            }
        }
        passed += usize::from(any_batch::check(&bytes));
    }
    assert!((1000..19_000).contains(&passed), "{passed}");
}
