//! Numbers in, offsets of repeats out.

use edge_log::TopicId;
use kafka_wire::{BatchBuilder, Compression, Record};

use super::*;

/// A batch of producer 7: its epoch, its first number, how many records.
fn batch(epoch: i16, first: i32, count: usize, offset: i64) -> BatchHeader {
    let mut builder = BatchBuilder::new(Compression::None);
    (0..count).for_each(|_| builder.push(&Record::default()));
    let batch = builder.build(offset, 0).with_producer(7, epoch, first);
    batch.header()
}

#[test]
fn a_producer_goes_on_where_it_was_or_repeats_one_of_its_last_batches() {
    let mut written = Written::default();
    assert_eq!(written.offset_of(&batch(0, 900, 1, 0)), Ok(None), "unknown");
    for first in 0..7 {
        let next = batch(0, 2 * first, 2, 100 + i64::from(first));
        assert_eq!(written.offset_of(&next), Ok(None));
        written.note_batch(&next);
    }
    let missing = Err(Refused::OutOfOrder { expected: 14 });
    assert_eq!(written.offset_of(&batch(0, 12, 2, 0)), Ok(Some(106)));
    assert_eq!(written.offset_of(&batch(0, 4, 2, 0)), Ok(Some(102)));
    assert_eq!(written.offset_of(&batch(0, 2, 2, 0)), missing, "forgotten");
    assert_eq!(written.offset_of(&batch(0, 12, 1, 0)), missing);
    assert_eq!(written.offset_of(&batch(0, 16, 1, 0)), missing);
}

#[test]
fn a_new_epoch_begins_at_0_and_ends_the_one_before() {
    let mut written = Written::default();
    written.note_batch(&batch(1, 5, 1, 0));
    let missing = Err(Refused::OutOfOrder { expected: 0 });
    assert_eq!(written.offset_of(&batch(2, 6, 1, 0)), missing);
    assert_eq!(written.offset_of(&batch(2, 0, 1, 0)), Ok(None));
    written.note_batch(&batch(2, 0, 1, 0));
    assert_eq!(written.offset_of(&batch(1, 6, 1, 0)), Err(Refused::Fenced));
}

#[test]
fn numbers_of_a_producer_begin_again_after_the_largest() {
    let mut written = Written::default();
    written.note_batch(&batch(0, i32::MAX - 1, 3, 0));
    assert_eq!(written.offset_of(&batch(0, 1, 1, 0)), Ok(None));
}

#[test]
fn records_of_a_device_may_come_late_but_not_twice() {
    let mut written = Written::default();
    written.note_range(0, 118);
    written.note_range(120, 121);
    let has = |written: &Written| [0, 117, 118, 119, 120, 121].map(|n| written.has(n));
    assert_eq!(has(&written), [true, true, false, false, true, false]);
    written.note_range(118, 120);
    assert_eq!(written.ranges, [(0, 121)]);
    (1..100).for_each(|n| written.note_range(1000 * n, 1000 * n + 1));
    assert_eq!(written.ranges.len(), RANGES_MAX);
    assert!(written.has(99_000) && !written.has(1000));
}

#[test]
fn the_partitions_of_a_device_are_known_unless_they_are_too_many() {
    let tp = |partition| TopicPartition {
        topic: TopicId::nil(),
        partition,
    };
    let mut written = Written::default();
    assert_eq!(written.partitions(), None);
    let news = [4, 3, 4].map(|partition| written.note_partition(tp(partition)));
    assert_eq!(news, [true, true, false]);
    assert_eq!(written.partitions(), Some(&[tp(3), tp(4)][..]));
    let count = (0..100).filter(|&partition| written.note_partition(tp(partition)));
    assert_eq!(count.count(), PARTITIONS_MAX - 1);
    assert_eq!(written.partitions(), None);
}

#[test]
fn of_too_many_writers_those_that_wrote_last_are_remembered() {
    let producer = |id| {
        let (topic, partition) = (TopicId::nil(), 0);
        Writer::Producer(id, TopicPartition { topic, partition })
    };
    let mut writers = Writers::default();
    let count = WRITERS_MAX as i64;
    for id in 0..count {
        writers.writes(producer(id), id as u64);
    }
    // The oldest one writes again, and then a new one comes.
    writers.writes(producer(0), count as u64);
    writers.writes(producer(count), count as u64 + 1);
    assert!(writers.0.len() <= WRITERS_MAX / 2 + 1);
    let known = [0, 1, count - 1, count].map(|id| writers.get(&producer(id)).is_some());
    assert_eq!(known, [true, false, true, true]);
}

#[test]
fn a_device_that_boots_for_ever_makes_nobody_forgotten() {
    let device = |name: &str, boot| Writer::Device(name.into(), boot);
    let mut writers = Writers::default();
    writers.writes(device("quiet", 1), 0).note_range(0, 5);
    for boot in 0..WRITERS_MAX as u64 + 10 {
        writers.writes(device("restless", boot), boot + 1);
    }
    assert_eq!(writers.0.len(), 1 + BOOTS_MAX);
    assert!(
        writers
            .get(&device("quiet", 1))
            .is_some_and(|one| one.has(4))
    );
}

#[test]
fn producers_that_come_and_go_make_no_device_forgotten() {
    let (device, mut writers) = (Writer::Device("quiet".into(), 1), Writers::default());
    writers.writes(device.clone(), 0);
    let (topic, partition) = (TopicId::nil(), 0);
    for id in 1..=WRITERS_MAX as i64 {
        let producer = Writer::Producer(id, TopicPartition { topic, partition });
        writers.writes(producer, id as u64);
    }
    assert!(writers.0.len() < WRITERS_MAX && writers.get(&device).is_some());
}
