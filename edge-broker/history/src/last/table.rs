//! A table of the places of last values, in the order of their topics. This module does no I/O.
//!
//! Messages may be added in any order and more than once. A full table keeps the topics that sort
//! first, so the rest can be collected into a further one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use edge_log::Run;
use edge_site::{LogPosition, Recency, TopicPartition};

use crate::Filter;
use crate::index::{Candidate, outdates, replaces};

const NAME_BYTES_MAX: usize = 2 << 20;

/// The place of a topic's last message.
#[derive(Clone, Copy, Debug)]
pub struct LastValue {
    partition: TopicPartition,
    pub(super) slice: u64,
    pub(super) run: Run,
    candidate: Candidate,
}

impl LastValue {
    pub(super) fn new(
        partition: TopicPartition,
        (slice, run): (u64, Run),
        candidate: Candidate,
    ) -> LastValue {
        LastValue {
            partition,
            slice,
            run,
            candidate,
        }
    }

    pub(crate) fn position(&self) -> LogPosition {
        self.candidate.rank(self.partition).0
    }

    pub(crate) fn recency(&self) -> Recency {
        self.candidate.recency
    }

    pub(super) fn payload_bytes(&self) -> usize {
        self.candidate.payload_bytes as usize
    }

    fn replaces(&self, present: &LastValue) -> bool {
        let rank = |value: &LastValue| value.candidate.rank(value.partition);
        replaces(rank(self), rank(present))
    }
}

#[derive(Clone, Default)]
struct Newest {
    message: Option<LastValue>,
    /// The newest record of `_retained`, which outlasts the retention of its message.
    retained: Option<Box<LastValue>>,
}

impl Newest {
    fn value(&self) -> Option<LastValue> {
        let is_newer = |retained: &&LastValue| {
            (self.message).is_none_or(|it| outdates(&retained.candidate, &it.candidate))
        };
        let retained = self.retained.as_deref().filter(is_newer);
        let newest = retained.or(self.message.as_ref());
        newest.filter(|it| !it.candidate.clears).copied()
    }
}

pub(super) struct Table {
    topics: BTreeMap<Bytes, Newest>,
    filter: Option<Filter>,
    /// The table has only the topics after this one.
    after: Option<Bytes>,
    /// The first topic for which there was no room.
    cut_at: Option<Bytes>,
    count_max: usize,
    name_bytes: usize,
}

impl Table {
    pub fn new(filter: Option<Filter>, after: Option<Bytes>, count_max: usize) -> Table {
        Table {
            topics: BTreeMap::new(),
            filter,
            after,
            cut_at: None,
            count_max,
            name_bytes: 0,
        }
    }

    /// Copies the wanted topics of a complete table.
    pub fn filled_from(mut self, complete: &Table) -> Table {
        let after = self.after.clone().map_or(Bound::Unbounded, Bound::Excluded);
        for (topic, newest) in complete.topics.range::<Bytes, _>((after, Bound::Unbounded)) {
            if self.is_cut() {
                break;
            }
            if self.wants(topic) {
                self.insert(topic.clone(), newest.clone());
            }
        }
        self
    }

    fn wants(&self, topic: &[u8]) -> bool {
        self.after.as_deref().is_none_or(|after| after < topic)
            && self.cut_at.as_deref().is_none_or(|cut_at| topic < cut_at)
            && self.filter.as_ref().is_none_or(|it| it.matches(topic))
    }

    /// Adds a message, or a record of `_retained`.
    pub fn add(&mut self, topic: &[u8], value: LastValue, is_retained_copy: bool) {
        if !self.wants(topic) {
            return;
        }
        let update = |newest: &mut Newest| {
            if is_retained_copy {
                if (newest.retained.as_deref()).is_none_or(|present| value.replaces(present)) {
                    newest.retained = Some(Box::new(value));
                }
            } else if (newest.message.as_ref()).is_none_or(|present| value.replaces(present)) {
                newest.message = Some(value);
            }
        };
        if let Some(newest) = self.topics.get_mut(topic) {
            return update(newest);
        }
        let mut newest = Newest::default();
        update(&mut newest);
        self.insert(Bytes::copy_from_slice(topic), newest);
    }

    fn insert(&mut self, topic: Bytes, newest: Newest) {
        self.name_bytes += topic.len();
        self.topics.insert(topic, newest);
        while (self.topics.len() > self.count_max || self.name_bytes > NAME_BYTES_MAX)
            && let Some((topic, _)) = self.topics.pop_last()
        {
            self.name_bytes -= topic.len();
            self.cut_at = Some(topic);
        }
    }

    /// Whether a topic was left out for lack of room.
    pub fn is_cut(&self) -> bool {
        self.cut_at.is_some()
    }

    /// Whether a test holds for every place in the table.
    pub fn all(&self, test: impl Fn(&LastValue) -> bool) -> bool {
        let holds = |it: &Newest| it.message.iter().chain(it.retained.as_deref()).all(&test);
        self.topics.values().all(holds)
    }

    /// Its memory, if its nodes are two thirds full and half of its topics are retained.
    pub fn bytes(&self) -> usize {
        let entry_bytes = size_of::<(Bytes, Newest)>() * 3 / 2 + size_of::<LastValue>() / 2;
        self.topics.len() * entry_bytes + self.name_bytes
    }

    /// Returns the topics that have a value, and the one after which a further table begins.
    pub fn finish(self) -> (VecDeque<(Bytes, LastValue)>, Option<Bytes>) {
        let last = self.topics.keys().next_back().filter(|_| self.is_cut());
        let rest_after = last.cloned();
        let values = self.topics.into_iter();
        let values = values.filter_map(|(topic, newest)| Some((topic, newest.value()?)));
        (values.collect(), rest_after)
    }
}
