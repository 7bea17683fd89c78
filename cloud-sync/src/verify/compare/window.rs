//! The sliding window of local records to be matched at central, indexed by content and by
//! timestamp.

use std::collections::{BTreeSet, VecDeque};

use super::Digest;

/// How a local record was found at central.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    No,
    /// The record at this offset of central has the same content.
    ByContent(i64),
    /// Matched by the `edge-src` header, or by both content and timestamp.
    Certainly,
}

/// Whether central has a further copy of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Repeat {
    No,
    /// Central has another record with the same content, but another producer may have written it.
    Alike,
    Certain,
}

/// A local record, and the matches found for it at central.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    pub record: Digest,
    pub found: Found,
    pub repeat: Repeat,
}

/// The state of an entry within an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// Not matched yet.
    Unmatched,
    Once,
    Repeated,
}

/// A hash, a state and an offset. Lookups stay logarithmic even if all records are equal.
type Key = (u64, State, i64);

impl Entry {
    /// Returns the record's keys in the index by content and in the index by timestamp.
    fn keys(&self) -> (Key, Key) {
        let state = |is_found, is_repeated| match (is_found, is_repeated) {
            (false, _) => State::Unmatched,
            (true, false) => State::Once,
            (true, true) => State::Repeated,
        };
        let Self {
            record,
            found,
            repeat,
        } = *self;
        let by_content = state(found != Found::No, repeat != Repeat::No);
        let by_timestamp = state(found == Found::Certainly, repeat == Repeat::Certain);
        (
            (record.content, by_content, record.offset),
            (record.stamped(), by_timestamp, record.offset),
        )
    }
}

/// Local records in the order of their offsets.
#[derive(Debug, Default)]
pub(super) struct Window {
    entries: VecDeque<Entry>,
    by_content: BTreeSet<Key>,
    by_timestamp: BTreeSet<Key>,
    found: usize,
}

impl Window {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// The number of records that were found, in any way.
    pub fn found(&self) -> usize {
        self.found
    }

    /// The number of records before an offset.
    pub fn count_before(&self, offset: i64) -> usize {
        self.entries.partition_point(|it| it.record.offset < offset)
    }

    /// The first and the last record.
    pub fn ends(&self) -> Option<(&Digest, &Digest)> {
        Some((&self.entries.front()?.record, &self.entries.back()?.record))
    }

    pub fn get(&self, offset: i64) -> Option<Entry> {
        let entry = self.entries.get(self.count_before(offset));
        entry.filter(|it| it.record.offset == offset).copied()
    }

    pub fn push(&mut self, record: Digest) {
        let (found, repeat) = (Found::No, Repeat::No);
        let entry = Entry {
            record,
            found,
            repeat,
        };
        self.index(&entry);
        self.entries.push_back(entry);
    }

    pub fn pop(&mut self) -> Option<Entry> {
        let entry = self.entries.pop_front()?;
        self.unindex(&entry);
        Some(entry)
    }

    /// The first record with this content and timestamp that has no certain match.
    pub fn unconfirmed(&self, record: &Digest) -> Option<i64> {
        first_unmatched(&self.by_timestamp, record.stamped(), 0)
    }

    /// A record with this content and timestamp that already has a certain match.
    pub fn confirmed(&self, record: &Digest) -> Option<i64> {
        last_found(&self.by_timestamp, record.stamped())
    }

    /// The first record from an offset on that has this content and was not found.
    pub fn absent(&self, content: u64, from: i64) -> Option<i64> {
        first_unmatched(&self.by_content, content, from)
    }

    /// A record with this content that was found.
    pub fn present(&self, content: u64) -> Option<i64> {
        last_found(&self.by_content, content)
    }

    /// Notes how a record was found, and returns how it was found before.
    pub fn set_found(&mut self, offset: i64, found: Found) -> Found {
        self.change(offset, |entry| entry.found = found).found
    }

    pub fn set_repeat(&mut self, offset: i64, repeat: Repeat) {
        self.change(offset, |entry| entry.repeat = entry.repeat.max(repeat));
    }

    /// Modifies and reindexes the entry at `offset`. Returns its previous value.
    fn change(&mut self, offset: i64, change: impl FnOnce(&mut Entry)) -> Entry {
        let at = self.count_before(offset);
        let before = self.entries[at];
        change(&mut self.entries[at]);
        let after = self.entries[at];
        self.unindex(&before);
        self.index(&after);
        before
    }

    fn index(&mut self, entry: &Entry) {
        let (by_content, by_timestamp) = entry.keys();
        self.by_content.insert(by_content);
        self.by_timestamp.insert(by_timestamp);
        self.found += usize::from(entry.found != Found::No);
    }

    fn unindex(&mut self, entry: &Entry) {
        let (by_content, by_timestamp) = entry.keys();
        self.by_content.remove(&by_content);
        self.by_timestamp.remove(&by_timestamp);
        self.found -= usize::from(entry.found != Found::No);
    }
}

fn first_unmatched(index: &BTreeSet<Key>, hash: u64, from: i64) -> Option<i64> {
    let mut open = index.range((hash, State::Unmatched, from)..=(hash, State::Unmatched, i64::MAX));
    open.next().map(|(.., offset)| *offset)
}

/// The last record that was found once, or else the last that was found more often.
fn last_found(index: &BTreeSet<Key>, hash: u64) -> Option<i64> {
    let last = |state| {
        index
            .range((hash, state, 0)..=(hash, state, i64::MAX))
            .next_back()
    };
    let found = last(State::Once).or_else(|| last(State::Repeated));
    found.map(|(.., offset)| *offset)
}
