//! Which records a walk gives, in which order, and what it does not touch.

use bytes::{BufMut, BytesMut};
use kafka_wire::{BatchBuilder, Compression, Record};

use super::*;

fn partition(number: u32) -> TopicPartition {
    let topic = TopicId::from_u128(7);
    TopicPartition {
        topic,
        partition: number,
    }
}

/// Three records from an offset on; their keys are the offsets.
fn batch(base: i64) -> RecordBatch {
    let mut builder = BatchBuilder::new(Compression::Lz4);
    for offset in base..base + 3 {
        builder.push(&Record {
            key: Some(offset.to_string().into()),
            ..Record::default()
        });
    }
    builder.build(base, 1)
}

/// The same with a payload that nobody can unpack.
fn damaged(base: i64) -> RecordBatch {
    let mut bytes = BytesMut::from(&batch(base).into_bytes()[..]);
    let payload = bytes.len() - 61;
    bytes.truncate(61);
    bytes.put_bytes(0xff, payload);
    RecordBatch::parse_stored(bytes.freeze()).unwrap()
}

fn frame(batches: Vec<(TopicPartition, RecordBatch)>) -> CommittedFrame {
    CommittedFrame {
        index: 7,
        term: 1,
        gateway: 1,
        site_time_ms: 0,
        last_append: 0,
        late: None,
        batches,
    }
}

/// Partition and offset of what a walk gives; `None` = no record, but an error.
fn walk(frame: &CommittedFrame, from: LogPosition, only: Option<u32>) -> Vec<(u32, i64, bool)> {
    let wants = |tp: TopicPartition| only.is_none_or(|only| only == tp.partition);
    let mut shown = Vec::new();
    for (first, batch) in frame.batches_from(from, wants) {
        assert_eq!(first.frame, 7);
        for (offset, record) in Unpacked::new(batch, first.offset).records() {
            if let Ok(record) = &record {
                assert_eq!(record.key, Some(offset.to_string().as_bytes()));
            }
            shown.push((first.partition.partition, offset, record.is_ok()));
        }
    }
    shown
}

fn read(partition: u32, offsets: std::ops::Range<i64>) -> Vec<(u32, i64, bool)> {
    offsets.map(|offset| (partition, offset, true)).collect()
}

#[test]
fn positions_rise_and_a_walk_goes_on_from_any_of_them() {
    // In the order in which the frame was formed.
    let frame = frame(vec![
        (partition(1), batch(0)),
        (partition(0), batch(40)),
        (partition(1), batch(3)),
    ]);
    let all = [read(0, 40..43), read(1, 0..6)].concat();
    assert_eq!(walk(&frame, LogPosition::start_of(7), None), all);
    assert_eq!(walk(&frame, LogPosition::start_of(3), None), all);
    assert_eq!(walk(&frame, LogPosition::start_of(8), None), []);
    for (at, &(number, offset, _)) in all.iter().enumerate() {
        let from = LogPosition {
            frame: 7,
            partition: partition(number),
            offset,
        };
        assert_eq!(walk(&frame, from, None), all[at..]);
    }
}

#[test]
fn a_batch_that_cannot_be_read_hides_no_other_and_is_not_touched_where_nobody_wants_it() {
    let frame = frame(vec![
        (partition(0), batch(0)),
        (partition(0), damaged(3)),
        (partition(0), batch(6)),
        (partition(1), batch(9)),
    ]);
    let start = LogPosition::start_of(7);
    let around = [read(0, 0..3), vec![(0, 3, false)], read(0, 6..9)].concat();
    assert_eq!(walk(&frame, start, Some(0)), around);
    assert_eq!(walk(&frame, start, Some(1)), read(1, 9..12));
}

#[test]
fn the_marker_of_a_transaction_is_no_record() {
    let marker = RecordBatch::marker(7, 0, true, 5).with_base_offset(40, 1);
    assert_eq!(Unpacked::new(&marker, 0).records().count(), 0);
}
