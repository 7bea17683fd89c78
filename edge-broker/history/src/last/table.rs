//! A table of the places of last values, in the order of their topics. This module does no I/O.
//!
//! Messages may be added in any order and more than once. A full table keeps the topics that sort
//! first, so the rest can be collected into a further one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use edge_log::Run;
use edge_site::{LogPosition, Recency, TopicPartition};

use crate::Filter;
use crate::early::value::EarlyValue;
use crate::index::{Candidate, Role, outdates, replaces};

const NAME_BYTES_MAX: usize = 2 << 20;

/// Where a topic's last message is.
#[derive(Clone, Debug)]
pub enum LastValue {
    /// In the log.
    Logged(Place),
    /// In memory or in the spool.
    Early(Arc<EarlyValue>),
}

impl LastValue {
    pub(crate) fn place(&self) -> Option<&Place> {
        match self {
            LastValue::Logged(place) => Some(place),
            LastValue::Early(_) => None,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            LastValue::Logged(place) => size_of::<Place>() + place.candidate.payload_bytes as usize,
            LastValue::Early(value) => value.bytes(),
        }
    }
}

/// The place of a record in the log.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    partition: TopicPartition,
    pub(super) slice: u64,
    pub(super) run: Run,
    candidate: Candidate,
}

impl Place {
    pub(super) fn new(
        partition: TopicPartition,
        (slice, run): (u64, Run),
        candidate: Candidate,
    ) -> Place {
        Place {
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

    fn replaces(&self, present: &Place) -> bool {
        let rank = |value: &Place| value.candidate.rank(value.partition);
        replaces(rank(self), rank(present))
    }
}

#[derive(Clone, Default)]
struct Newest {
    message: Option<Place>,
    /// The newest record of `_retained`, which outlasts the retention of its message.
    retained: Option<Box<Place>>,
    kept: Option<Box<Place>>,
    early: Option<Arc<EarlyValue>>,
}

impl Newest {
    fn add(&mut self, place: Place) {
        let is_newer = |present: Option<&Place>| present.is_none_or(|it| place.replaces(it));
        let copy = match place.candidate.role {
            Role::Message => {
                self.message = (is_newer(self.message.as_ref()).then_some(place)).or(self.message);
                return;
            }
            Role::Retained => &mut self.retained,
            Role::Kept(_) => &mut self.kept,
        };
        if is_newer(copy.as_deref()) {
            *copy = Some(Box::new(place));
        }
    }

    /// The newest record of the log, which may clear the topic.
    fn logged(&self) -> Option<&Place> {
        let as_message = |it: &Place| it.candidate.as_message();
        let outlasts = |kept: &&Place| {
            let rank = |it: &Place| as_message(it).rank(it.partition);
            let is_newer = |it: &Place| {
                it.candidate.frame != as_message(kept).frame && replaces(rank(kept), rank(it))
            };
            !kept.candidate.clears && self.message.as_ref().is_none_or(is_newer)
        };
        let message = (self.kept.as_deref().filter(outlasts)).or(self.message.as_ref());
        let is_newer = |retained: &&Place| {
            message.is_none_or(|it| outdates(&retained.candidate, &as_message(it)))
        };
        self.retained.as_deref().filter(is_newer).or(message)
    }

    /// `own` is this gateway.
    fn value(&self, own: u64) -> Option<LastValue> {
        let logged = self.logged();
        let follows = |early: &&Arc<EarlyValue>| {
            logged.is_none_or(|it| early.follows(&it.candidate.as_message(), own))
        };
        match self.early.as_ref().filter(follows) {
            Some(early) => (!early.clears).then(|| LastValue::Early(early.clone())),
            None => (logged.filter(|it| !it.candidate.clears)).map(|it| LastValue::Logged(*it)),
        }
    }

    fn places(&self) -> impl Iterator<Item = &Place> {
        let copies = [self.retained.as_deref(), self.kept.as_deref()];
        self.message.iter().chain(copies.into_iter().flatten())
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

    /// Adds a message, or one of its copies.
    pub fn add(&mut self, topic: &[u8], place: Place) {
        self.update(topic, |newest| newest.add(place));
    }

    pub fn add_early(&mut self, topic: &[u8], value: &Arc<EarlyValue>) {
        self.update(topic, |newest| newest.early = Some(value.clone()));
    }

    fn update(&mut self, topic: &[u8], update: impl FnOnce(&mut Newest)) {
        if !self.wants(topic) {
            return;
        }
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
    pub fn all(&self, test: impl Fn(&Place) -> bool) -> bool {
        self.topics.values().flat_map(Newest::places).all(test)
    }

    /// Its memory, if its nodes are two thirds full and half of its topics are retained.
    pub fn bytes(&self) -> usize {
        let entry_bytes = size_of::<(Bytes, Newest)>() * 3 / 2 + size_of::<Place>() / 2;
        self.topics.len() * entry_bytes + self.name_bytes
    }

    /// Returns the topics that have a value, and the one after which a further table begins.
    pub fn finish(self, own: u64) -> (VecDeque<(Bytes, LastValue)>, Option<Bytes>) {
        let last = self.topics.keys().next_back().filter(|_| self.is_cut());
        let rest_after = last.cloned();
        let values = self.topics.into_iter();
        let values = values.filter_map(|(topic, newest)| Some((topic, newest.value(own)?)));
        (values.collect(), rest_after)
    }
}
