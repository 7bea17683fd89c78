//! Random transactions, read in random steps while they are written, with restarts and rewinds.

use std::collections::BTreeSet;

use edge_site::{Aborted, Compression, Record};
use kafka_wire::BatchBuilder;

use super::*;

/// A partition with two records in each batch.
#[derive(Default)]
struct Log {
    batches: Vec<RecordBatch>,
    end: i64,
    open: BTreeMap<i64, Vec<i64>>,
    aborted: Vec<Aborted>,
    /// The offsets in the order in which they became due.
    due: Vec<i64>,
}

impl Log {
    fn push(&mut self, batch: RecordBatch) -> Range<i64> {
        let (first, batch) = (self.end, batch.with_base_offset(self.end, 1));
        self.end = batch.next_offset();
        self.batches.push(batch);
        first..self.end
    }

    fn write(&mut self, producer_id: Option<i64>) {
        let mut builder = BatchBuilder::new(Compression::None);
        (0..2).for_each(|_| builder.push(&Record::default()));
        let batch = builder.build(0, 1);
        let Some(id) = producer_id else {
            let offsets = self.push(batch);
            return self.due.extend(offsets);
        };
        let offsets = self.push(batch.with_producer(id, 0, 0).in_transaction());
        self.open.entry(id).or_default().extend(offsets);
    }

    fn end(&mut self, producer_id: i64, commits: bool) {
        let marker = self.push(RecordBatch::marker(producer_id, 0, commits, 0));
        match self.open.remove(&producer_id) {
            Some(offsets) if commits => self.due.extend(offsets),
            Some(offsets) => self.aborted.push(Aborted {
                producer_id,
                first_offset: offsets[0],
                marker_offset: marker.start,
            }),
            None => {}
        }
    }

    fn change(&mut self, random: &mut fastrand::Rng) {
        match (random.u8(0..6), random.i64(1..4)) {
            (0 | 1, _) => self.write(None),
            (2 | 3, id) => self.write(Some(id)),
            (_, id) => self.end(id, random.u8(0..3) > 0),
        }
    }

    /// One read of some batches, of which some records are taken.
    fn read(&self, position: &mut ReadPosition, batches: usize, records: usize) -> Vec<i64> {
        let (from, end) = (position.reads_from(), self.end);
        let list = self.batches.iter().filter(|it| it.next_offset() > from);
        let list: Vec<_> = list.take(batches).cloned().collect();
        let (aborted, firsts) = (self.aborted.clone(), self.open.values().map(|it| it[0]));
        let read = Batches {
            offsets: from..list.last().map_or(end, RecordBatch::next_offset),
            list,
            marks: Marks {
                start: 0,
                stable_end: firsts.min().unwrap_or(end),
                committed_end: end,
                end,
                forwarded: None,
            },
            committed: Committed { end, aborted },
        };
        let mut sent = Vec::new();
        while let Some((batch, from)) = position.next_in(&read) {
            for offset in from.max(batch.base_offset())..batch.next_offset() {
                if sent.len() == records {
                    position.move_to(offset);
                    return sent;
                }
                sent.push(offset);
            }
        }
        sent
    }

    fn drain(&self, position: &mut ReadPosition, random: &mut fastrand::Rng) -> Vec<i64> {
        let mut sent = Vec::new();
        while position.reads_from() < self.end {
            sent.extend(self.read(position, random.usize(1..8), random.usize(1..8)));
        }
        sent
    }
}

#[test]
fn each_record_is_sent_once_as_soon_as_it_is_due() {
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut log, mut position) = (Log::default(), ReadPosition::default());
        for _ in 0..20 {
            (0..random.u8(..8)).for_each(|_| log.change(&mut random));
            let due = std::mem::take(&mut log.due);
            assert_eq!(log.drain(&mut position, &mut random), due, "seed {seed}");
            let first_open = log.open.values().map(|offsets| offsets[0]).min();
            assert_eq!(position.first_unread(), first_open.unwrap_or(log.end));
        }
    }
}

#[test]
fn a_restart_or_a_rewind_loses_nothing_and_sends_nothing_that_is_not_due() {
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut log, mut position, mut sent) =
            (Log::default(), ReadPosition::default(), BTreeSet::new());
        for _ in 0..80 {
            log.change(&mut random);
            let read = log.read(&mut position, random.usize(1..8), random.usize(1..8));
            assert!(read.iter().all(|it| log.due.contains(it)), "seed {seed}");
            let unsettled = read.iter().copied().fold(position.reads_from(), i64::min);
            match random.u8(..8) {
                0 => position.rewind_to(unsettled),
                1 => {
                    let mark = std::mem::take(&mut position).first_unread();
                    position.skip_to(mark.min(unsettled));
                }
                _ => sent.extend(read),
            }
        }
        sent.extend(log.drain(&mut position, &mut random));
        assert_eq!(sent, log.due.iter().copied().collect(), "seed {seed}");
    }
}

#[test]
fn a_marker_that_the_disk_has_lost_does_not_hold_the_cursor() {
    for commits in [true, false] {
        let (mut log, mut position) = (Log::default(), ReadPosition::default());
        log.write(Some(7));
        log.end(7, commits);
        log.batches.pop();
        assert_eq!(
            log.drain(&mut position, &mut fastrand::Rng::with_seed(1)),
            log.due
        );
        assert_eq!(position.first_unread(), log.end);
    }
}
