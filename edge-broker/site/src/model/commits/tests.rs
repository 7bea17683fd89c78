//! The pieces of a frame that commits, and the search for a span that a marker lacks.

use std::convert::Infallible;

use edge_log::TopicId;
use kafka_wire::{BatchBuilder, Compression, Record};

use super::*;

const TP: TopicPartition = TopicPartition {
    topic: TopicId::from_u128(1),
    partition: 0,
};

/// A partition whose batches have one record each.
#[derive(Default)]
struct Log(Vec<RecordBatch>);

impl Log {
    fn push(&mut self, batch: RecordBatch) -> i64 {
        let offset = self.0.len() as i64;
        self.0.push(batch.with_base_offset(offset, 1));
        offset
    }

    fn plain(&mut self, count: usize) {
        (0..count).for_each(|_| _ = self.push(one_record()));
    }

    fn write(&mut self, producer_id: i64, sequence: i32) -> i64 {
        let batch = one_record().with_producer(producer_id, 0, sequence);
        self.push(batch.in_transaction())
    }

    fn commit(&mut self, producer_id: i64, offsets: Range<i64>) {
        let first_frame = None;
        let span = TransactionSpan {
            offsets,
            first_frame,
        };
        self.push(RecordBatch::marker_with_span(
            producer_id,
            0,
            span.encode(),
            0,
        ));
    }

    fn read(&self, from: i64) -> Vec<RecordBatch> {
        self.0.iter().skip(from as usize).take(3).cloned().collect()
    }

    /// The frame with the last batches.
    fn frame(&self, count: usize) -> CommittedFrame {
        let batches = self.0[self.0.len() - count..].iter();
        CommittedFrame {
            index: 9,
            term: 1,
            gateway: 1,
            site_time_ms: 0,
            last_append: 0,
            late: None,
            batches: batches.map(|batch| (TP, batch.clone())).collect(),
        }
    }

    /// The offsets that the last markers deliver from an offset on.
    fn delivered(&self, markers: usize, offset: i64) -> Vec<i64> {
        let mut commits = Commits::split(&self.frame(markers)).1.unwrap();
        for commit in commits.left.iter_mut().filter(|one| one.span.is_none()) {
            commit.span = commit.search(|at| Ok::<_, Infallible>(self.read(at))).ok();
        }
        commits.skip_to(LogPosition {
            frame: 9,
            partition: TP,
            offset,
        });
        let mut found = Vec::new();
        while let Some(from) = commits.next() {
            let piece = commits.take(from, self.read(from.offset));
            found.extend(piece.batches.iter().map(|(_, batch)| batch.base_offset()));
        }
        found
    }
}

fn one_record() -> RecordBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record::default());
    builder.build(0, 1)
}

#[test]
fn a_frame_loses_the_records_of_transactions_and_an_abort_brings_none() {
    let mut log = Log::default();
    log.write(7, 0);
    log.plain(1);
    log.push(RecordBatch::marker(7, 0, false, 0));
    let (rest, commits) = Commits::split(&log.frame(3));
    assert_eq!(rest.batches, [(TP, log.0[1].clone())]);
    assert!(commits.is_none());
}

#[test]
fn the_transactions_of_one_frame_come_in_the_order_of_their_offsets() {
    let mut log = Log::default();
    log.write(7, 0);
    log.push(RecordBatch::marker(7, 0, false, 0));
    let mut all = vec![log.write(7, 1), log.write(8, 0)];
    log.write(9, 0);
    log.plain(10);
    all.extend([log.write(8, 1), log.write(7, 2)]);
    log.commit(8, all[1]..all[2] + 1);
    log.commit(7, all[0]..all[3] + 1);
    log.commit(6, 0..0);
    assert_eq!(log.delivered(3, 0), all);
    assert_eq!(log.delivered(3, all[1] + 1), all[2..]);
}

#[test]
fn a_marker_without_a_span_delivers_what_came_since_its_producer_began_or_last_ended() {
    let mut log = Log::default();
    for (sequence, commits) in [(0, true), (2, false), (4, true), (6, true)] {
        log.plain(300);
        let first = log.write(7, sequence);
        log.plain(300);
        log.write(8, sequence);
        let last = log.write(7, sequence + 1);
        log.push(RecordBatch::marker(7, 0, commits, 0));
        if commits {
            assert_eq!(log.delivered(1, 0), [first, last]);
        }
    }
    for without_records in [7, 9] {
        log.push(RecordBatch::marker(without_records, 0, true, 0));
        assert!(log.delivered(1, 0).is_empty());
    }
}
