//! An unreadable record hides no other one, and comes back when it can be read.

use bytes::Bytes;
use edge_site::{Compression, Record, TopicId};
use kafka_wire::BatchBuilder;

use super::*;
use crate::retained::{Found, Moment, Source};

/// Batches of these records, one after the other; a topic with a `-` is cleared.
fn log(batches: &[&[&'static str]]) -> Vec<RecordBatch> {
    let mut offset = 0;
    let batch = |names: &&[&'static str]| {
        let mut builder = BatchBuilder::new(Compression::None);
        for name in *names {
            let (topic, is_message) = match name.strip_prefix('-') {
                Some(topic) => (topic, false),
                None => (*name, true),
            };
            builder.push(&Record {
                key: Some(Bytes::from_static(topic.as_bytes())),
                value: is_message.then(|| Bytes::from_static(b"x")),
                ..Default::default()
            });
        }
        let batch = builder.build(offset, 0);
        offset = batch.next_offset();
        batch
    };
    batches.iter().map(batch).collect()
}

/// Reads as the store does: what one of the batches has that it would bring fails it.
fn read(
    log: &[RecordBatch],
    bad: impl Fn(&RecordBatch) -> bool,
    at: i64,
    bytes_max: usize,
) -> Result<Vec<RecordBatch>, ReadError> {
    let mut found = Vec::new();
    let mut bytes = 0;
    for batch in log.iter().filter(|batch| batch.next_offset() > at) {
        bytes += batch.bytes().len();
        if bytes > bytes_max && !found.is_empty() {
            break;
        }
        if bad(batch) {
            return Err(ReadError::Storage("damaged".to_owned()));
        }
        found.push(batch.clone());
    }
    Ok(found)
}

/// An index that has read what it can of a log.
fn loaded(log: &[RecordBatch], bad: impl Fn(&RecordBatch) -> bool) -> Mutex<RetainedIndex> {
    let mut index = RetainedIndex::default();
    index.follow(TopicId::from_u128(1));
    let end = log.last().unwrap().next_offset();
    index.set_missing(vec![Range { start: 0, end }]);
    let index = Mutex::new(index);
    load(&index, log, bad);
    index
}

fn load(index: &Mutex<RetainedIndex>, log: &[RecordBatch], bad: impl Fn(&RecordBatch) -> bool) {
    let read = |at, bytes_max| std::future::ready(read(log, &bad, at, bytes_max));
    let piece = |offsets| Piece::read_by(&read, offsets, READ_BYTES_MAX, OnDamage::Skip);
    smol::block_on(read_missing(index, &piece));
}

fn has(index: &Mutex<RetainedIndex>, topics: &[&str]) -> Vec<bool> {
    let find = |topic: &&str| lock(index).find(topic.as_bytes(), Moment::MAX).is_some();
    topics.iter().map(find).collect()
}

#[test]
fn a_batch_that_cannot_be_read_hides_no_other() {
    let log = log(&[
        &["a"],
        &["b", "c", "d", "e", "f"],
        &["g"],
        &["h", "i"],
        &["j", "k"],
        &["l", "m"],
        &["n"],
    ]);
    let index = loaded(&log, |batch| [1, 11].contains(&batch.base_offset()));
    assert_eq!(lock(&index).missing, [1..6, 11..13]);
    let topics = ["a", "b", "f", "g", "k", "l", "m", "n"];
    let there = [true, false, false, true, true, false, false, true];
    assert_eq!(has(&index, &topics), there);
}

#[test]
fn an_end_that_cannot_be_read_is_missing_to_the_end() {
    let log = log(&[&["a"], &["b", "c"], &["d"]]);
    let index = loaded(&log, |batch| batch.base_offset() > 0);
    assert_eq!(lock(&index).missing.first(), Some(&(1..4)));
    assert_eq!(has(&index, &["a", "d"]), [true, false]);
}

#[test]
fn what_was_cleared_behind_what_was_missing_does_not_come_back_with_it() {
    let log = log(&[&["a"], &["b", "c"], &["-b", "d"]]);
    let index = loaded(&log, |batch| batch.base_offset() == 1);
    assert_eq!(
        has(&index, &["a", "b", "c", "d"]),
        [true, false, false, true]
    );
    assert_eq!(lock(&index).missing.first(), Some(&(1..3)));
    // Meanwhile one is replaced: what is found again is older.
    let replaced = Found {
        topic: "a".into(),
        offset: 5,
        is_message: true,
        ..Found::default()
    };
    lock(&index).apply(&replaced, 1);
    load(&index, &log, |_| false);
    assert_eq!(
        has(&index, &["a", "b", "c", "d"]),
        [true, false, true, true]
    );
    let newest = lock(&index).find(b"a", Moment::MAX);
    assert_eq!(newest, Some(Source::Logged(5)));
    assert!(lock(&index).missing.is_empty());
}

#[test]
fn what_was_cleared_where_nothing_could_be_read_goes_when_it_can() {
    let log = log(&[&["a", "b"], &["-a"], &["c"]]);
    let index = loaded(&log, |batch| batch.base_offset() == 2);
    assert_eq!(has(&index, &["a", "b", "c"]), [true; 3]);
    load(&index, &log, |_| false);
    assert_eq!(has(&index, &["a", "b", "c"]), [false, true, true]);
}
