//! The memory that Kafka has of the producers of one partition, and the batches in its log.
//!
//! The tests at the end are the behaviour of Apache Kafka 4.3.1, as it was tried on one broker.

use std::collections::{BTreeMap, VecDeque};

use crate::forwarder::{
    outcome,
    types::{FetchedHeader, Finding, Identity, LastBatch, Query},
};

/// Batches of one producer that are recognised when they come again.
const REMEMBERED: usize = 5;
/// The producer id of all batches that other gateways write to a shared partition.
const STRANGER: i64 = 1;

#[derive(Clone, Default)]
pub(super) struct Producers {
    states: BTreeMap<i64, State>,
    /// The headers of all batches, with their bytes.
    log: Vec<(FetchedHeader, usize)>,
    /// The topic has `LogAppendTime`.
    pub has_append_time: bool,
}

#[derive(Clone)]
struct State {
    stamp_ms: i64,
    epoch: i16,
    /// First number, last number and offset.
    batches: VecDeque<(i32, i32, i64)>,
}

/// A batch as far as Kafka looks at it to find repetitions.
#[derive(Clone, Copy)]
pub(super) struct Header {
    pub identity: Option<Identity>,
    pub first: i32,
    pub count: i32,
    pub bytes: usize,
    pub first_stamp_ms: i64,
    pub stamp_ms: i64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Stored(i64),
    Repeated(i64),
    Refused(i16),
}

impl Header {
    /// A batch of somebody else.
    pub fn foreign(identity: Option<Identity>, first: i32, count: i32) -> Self {
        Self {
            identity,
            first,
            count,
            bytes: 100,
            first_stamp_ms: 7,
            stamp_ms: 7,
        }
    }
}

impl Producers {
    pub fn end(&self) -> i64 {
        self.log.last().map_or(0, |(seen, _)| seen.offsets.end)
    }

    /// Appends a batch unless it is a repetition or out of order. Brokers before 2.5 are `strict`:
    /// they take only the first number from a producer that they do not know.
    pub fn append(&mut self, header: Header, strict: bool) -> Verdict {
        let offset = self.end();
        if let Some(identity) = header.identity {
            let batch = (header.first, header.first + header.count - 1, offset);
            if let Some(verdict) = self.objection(identity, batch, strict) {
                return verdict;
            }
            self.remember(identity, batch, header.stamp_ms);
        }
        self.push(header);
        Verdict::Stored(offset)
    }

    /// The timestamp in the answer to a Produce request.
    pub fn told_stamp(&self, verdict: &Verdict) -> Option<i64> {
        let offset = match *verdict {
            Verdict::Stored(offset) if self.has_append_time => offset,
            Verdict::Repeated(offset) => offset,
            _ => return None,
        };
        let found = self.log.iter().rfind(|it| it.0.offsets.start == offset);
        found.map(|it| it.0.stamp_ms)
    }

    fn objection(&self, who: Identity, batch: (i32, i32, i64), strict: bool) -> Option<Verdict> {
        let (first, last, _) = batch;
        let refused = |code, is_refused: bool| is_refused.then_some(Verdict::Refused(code));
        let Some(state) = self.states.get(&who.producer_id) else {
            return refused(outcome::UNKNOWN_PRODUCER_ID, strict && first != 0);
        };
        if who.epoch != state.epoch {
            return refused(outcome::INVALID_PRODUCER_EPOCH, who.epoch < state.epoch)
                .or(refused(outcome::OUT_OF_ORDER_SEQUENCE_NUMBER, first != 0));
        }
        let same = state.batches.iter().find(|b| (b.0, b.1) == (first, last));
        let follows = state.batches.back().is_none_or(|b| b.1 + 1 == first);
        same.map(|(.., offset)| Verdict::Repeated(*offset))
            .or(refused(outcome::OUT_OF_ORDER_SEQUENCE_NUMBER, !follows))
    }

    fn remember(&mut self, who: Identity, batch: (i32, i32, i64), stamp_ms: i64) {
        let known = self.states.remove(&who.producer_id);
        let known = known.filter(|state| state.epoch == who.epoch);
        let mut batches = known.map(|state| state.batches).unwrap_or_default();
        batches.push_back(batch);
        if batches.len() > REMEMBERED {
            batches.pop_front();
        }
        let epoch = who.epoch;
        self.states.insert(
            who.producer_id,
            State {
                stamp_ms,
                epoch,
                batches,
            },
        );
    }

    fn push(&mut self, header: Header) {
        let (producer_id, epoch) = (-1, -1);
        let seen = FetchedHeader {
            offsets: self.end()..self.end() + i64::from(header.count),
            identity: header.identity.unwrap_or(Identity { producer_id, epoch }),
            base_sequence: header.first,
            first_stamp_ms: header.first_stamp_ms,
            stamp_ms: header.stamp_ms,
            is_as_sent: !self.has_append_time,
        };
        self.log.push((seen, header.bytes));
    }

    /// Another gateway writes a batch, with a number that ours uses, too.
    pub fn append_of_stranger(&mut self, first: i32) {
        let (producer_id, epoch) = (STRANGER, 0);
        self.push(Header {
            identity: Some(Identity { producer_id, epoch }),
            first,
            count: 3,
            bytes: 500,
            first_stamp_ms: 0,
            stamp_ms: 0,
        });
    }

    /// Others write the batches that a lost log had beyond this one, and one of `more` records.
    /// They have the same producer ids, as far as those are above `last_producer`.
    pub fn imitate(&mut self, lost: &Self, last_producer: i64, more: i32) {
        let mut next = None;
        for (seen, _) in &lost.log[self.log.len()..] {
            let count = (seen.offsets.end - seen.offsets.start) as i32;
            let header = Header::foreign(Some(seen.identity), seen.base_sequence, count);
            if seen.identity.producer_id > last_producer.max(STRANGER) {
                self.append(header, false);
                next = Some(Header {
                    first: header.first + header.count,
                    count: more,
                    ..header
                });
            } else {
                self.append_of_stranger(0);
            }
        }
        if let Some(header) = next.filter(|_| more > 0) {
            self.append(header, false);
        }
    }

    /// A snapshot of the producers has only the last batch of each.
    pub fn restart(&mut self) {
        for state in self.states.values_mut() {
            state.batches.drain(..state.batches.len() - 1);
        }
    }

    /// Kafka's sweep for producers whose records are stamped more than a day ago.
    pub fn forget(&mut self) {
        self.states.clear();
    }

    pub fn answer(&self, query: Query, producer_id: i64) -> Finding {
        match query {
            Query::Producers => {
                let state = self.states.get(&producer_id);
                Finding::Producer(state.and_then(|one| {
                    Some(LastBatch {
                        epoch: one.epoch,
                        sequence: one.batches.back()?.1,
                        stamp_ms: one.stamp_ms,
                    })
                }))
            }
            Query::Topic => unreachable!("the cluster answers that"),
            Query::End => Finding::End(self.end()),
            Query::Batches { from, bytes_max } => {
                let (mut seen, mut bytes) = (Vec::new(), 0);
                // The first batch comes whole, and a broker may send less than it is asked for.
                for (batch, size) in self.log.iter().filter(|(one, _)| one.offsets.end > from) {
                    if bytes > 0 && bytes + size > bytes_max.min(3_000) {
                        break;
                    }
                    seen.push(batch.clone());
                    bytes += size;
                }
                Finding::Batches(seen, bytes)
            }
        }
    }
}

/// Producer 7 has written six batches of ten records. Returns a function that sends one more.
fn after_six_batches(then: fn(&mut Producers)) -> impl FnMut(i32, i32) -> Verdict {
    let mut producers = Producers::default();
    let (producer_id, epoch) = (7, 0);
    let header = move |first, count| Header {
        identity: Some(Identity { producer_id, epoch }),
        first,
        count,
        bytes: 100,
        first_stamp_ms: 0,
        stamp_ms: 0,
    };
    for first in (0..60).step_by(10) {
        producers.append(header(first, 10), false);
    }
    then(&mut producers);
    move |first, count| producers.append(header(first, count), false)
}

#[test]
fn the_last_five_batches_are_recognised_by_their_first_number_and_count() {
    let mut send = after_six_batches(|_| {});
    for first in (10..60).step_by(10) {
        assert_eq!(send(first, 10), Verdict::Repeated(first.into()));
    }
    assert_eq!([send(0, 10), send(50, 9)], [45, 45].map(Verdict::Refused));
    assert_eq!(send(60, 1), Verdict::Stored(60));
}

#[test]
fn after_a_restart_only_the_last_batch_is_recognised() {
    let mut send = after_six_batches(Producers::restart);
    assert_eq!(send(40, 10), Verdict::Refused(45));
    assert_eq!(send(50, 10), Verdict::Repeated(50));
}

#[test]
fn a_forgotten_producer_may_begin_at_any_number() {
    let mut send = after_six_batches(Producers::forget);
    assert_eq!(send(50, 10), Verdict::Stored(60));
}
