//! The rows of the index, and their stored form. Pure.
//!
//! A row stands for the objects that one run has written of one partition under one date. Rows of
//! a partition can overlap, because the dates of records need not rise with their offsets.

use std::collections::{HashMap, HashSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use edge_site::{TopicPartition, TopicTable};
use serde::{Deserialize, Serialize};

use crate::archive::name::{Day, Name};
use crate::sort::sort;

/// Beyond so many rows, the oldest hundredth goes.
const ROWS_MAX: usize = 100_000;
/// Obsolete rows are looked for at the first write, and then after so many.
const TIDY_EVERY: u64 = 256;

/// The key of a record. This is a stored form: append only.
#[derive(Serialize, Deserialize)]
enum Key<'a> {
    /// The value is a [`Row`].
    Objects(&'a str, TopicPartition, Day, u64),
    /// The value is the offset below which an uplink's objects are gone or no longer indexed.
    Gone(&'a str, TopicPartition),
    /// The value is the offset below which somebody has deleted the records.
    Deleted(TopicPartition),
    /// The record asks the leader to write all that waits for an uplink.
    Flush(&'a str),
}

/// One row. This is a stored form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row {
    pub day: Day,
    pub run: u64,
    /// The offsets `from..next` span its objects.
    pub from: i64,
    pub next: i64,
    /// No record has a later timestamp.
    latest_ms: i64,
    /// A listing with fewer objects shows that some are gone.
    pub objects: u32,
    /// The id of the bucket or folder, or 0 for several, and the site's name in it.
    pub store: u64,
    #[serde(with = "shared_text")]
    pub site: Arc<str>,
    /// The offset of its record.
    #[serde(skip)]
    written: i64,
}

mod shared_text {
    use super::{Arc, Deserialize};

    pub fn serialize<S: serde::Serializer>(text: &str, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(text)
    }

    pub fn deserialize<'d, D: serde::Deserializer<'d>>(from: D) -> Result<Arc<str>, D::Error> {
        <&str>::deserialize(from).map(Arc::from)
    }
}

/// A record for the topic; without a value it removes its key.
pub(crate) struct Entry {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

/// The place of an offset that the log no longer has.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Located {
    /// The archive has nothing of its partition, or somebody has deleted it.
    OutOfRange,
    /// The archive begins at this later offset.
    Before(i64),
    /// The rows that span it, and the first offset of a later row.
    Among(Vec<Row>, Option<i64>),
    /// No row spans it. An object that the index lacks would be of these days.
    Between(RangeInclusive<Day>, Option<i64>),
}

#[derive(Default)]
struct Partition {
    /// By their first offsets.
    rows: Vec<Row>,
    gone_below: i64,
}

#[derive(Default)]
struct Uplink {
    partitions: HashMap<TopicPartition, Partition>,
    flushes: u64,
}

/// The rows of all archives.
#[derive(Default)]
pub(crate) struct Rows {
    /// The offset of the topic up to which they are known.
    pub read_to: i64,
    uplinks: HashMap<String, Uplink>,
    deleted_below: HashMap<TopicPartition, i64>,
    count: usize,
    writes: u64,
}

/// The offsets of an uplink's partition that have left the index.
pub(crate) type Expired = (String, TopicPartition, Range<i64>);

impl Entry {
    fn new(key: &Key<'_>, value: Option<&impl Serialize>) -> Entry {
        Entry {
            key: postcard::to_stdvec(key).unwrap_or_default(),
            value: value.and_then(|value| postcard::to_stdvec(value).ok()),
        }
    }

    fn of_row(uplink: &str, tp: TopicPartition, row: &Row) -> Entry {
        Entry::new(&Key::Objects(uplink, tp, row.day, row.run), Some(row))
    }

    fn without(key: &Key<'_>) -> Entry {
        Entry::new(key, None::<&i64>)
    }

    /// Makes a row expect only the objects that are left.
    pub fn with_objects(uplink: &str, tp: TopicPartition, row: &Row, objects: u32) -> Entry {
        let left = Row {
            objects,
            ..row.clone()
        };
        let key = Key::Objects(uplink, tp, row.day, row.run);
        Entry::new(&key, Some(&left).filter(|_| objects > 0))
    }

    pub fn gone(uplink: &str, tp: TopicPartition, below: i64) -> Entry {
        Entry::new(&Key::Gone(uplink, tp), Some(&below))
    }

    pub fn deleted(tp: TopicPartition, below: i64) -> Entry {
        Entry::new(&Key::Deleted(tp), Some(&below))
    }

    pub fn flush(uplink: &str) -> Entry {
        Entry::new(&Key::Flush(uplink), Some(&0_i64))
    }
}

impl Row {
    /// Adds an object, unless it has been added before.
    fn add(&mut self, name: &Name, store: u64) {
        if self.objects == 0 {
            (self.day, self.run, self.from) = (name.day, name.file.run, name.file.from);
            self.site = name.site.as_str().into();
            self.store = store;
        }
        if self.objects == 0 || name.file.next > self.next || name.file.from < self.from {
            self.objects += 1;
        }
        self.from = self.from.min(name.file.from);
        self.next = self.next.max(name.file.next);
        self.latest_ms = self.latest_ms.max(name.latest_ms);
        if self.store != store {
            self.store = 0;
        }
    }
}

impl Rows {
    /// Takes the record at an offset of the topic. One of a later version is left aside.
    pub fn apply(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) {
        let number = || value.and_then(|it| postcard::from_bytes::<i64>(it).ok());
        match postcard::from_bytes(key) {
            Ok(Key::Objects(uplink, tp, day, run)) => {
                let rows = &mut self.partition_mut(uplink, tp).rows;
                let before = rows.len();
                if let Some(at) = rows.iter().rposition(|it| (it.day, it.run) == (day, run)) {
                    rows.remove(at);
                }
                if let Some(mut row) = value.and_then(|it| postcard::from_bytes::<Row>(it).ok()) {
                    let same_site = rows.last().filter(|it| it.site == row.site);
                    row.site = same_site.map_or(row.site, |it| it.site.clone());
                    row.written = offset;
                    rows.insert(rows.partition_point(|it| it.from <= row.from), row);
                }
                let after = rows.len();
                self.count = self.count + after - before;
                self.forget_if_empty(uplink, tp);
            }
            Ok(Key::Gone(uplink, tp)) => {
                self.partition_mut(uplink, tp).gone_below = number().unwrap_or(0);
                self.forget_if_empty(uplink, tp);
            }
            Ok(Key::Deleted(tp)) => match number() {
                Some(below) => drop(self.deleted_below.insert(tp, below.max(self.deleted(tp)))),
                None => drop(self.deleted_below.remove(&tp)),
            },
            Ok(Key::Flush(uplink)) => self.uplinks.entry(uplink.into()).or_default().flushes += 1,
            Err(_) => {}
        }
    }

    fn partition_mut(&mut self, uplink: &str, tp: TopicPartition) -> &mut Partition {
        let uplink = self.uplinks.entry(uplink.to_owned()).or_default();
        uplink.partitions.entry(tp).or_default()
    }

    fn forget_if_empty(&mut self, uplink: &str, tp: TopicPartition) {
        let is_empty = |it: &Partition| it.rows.is_empty() && it.gone_below == 0;
        if let Some(uplink) = self.uplinks.get_mut(uplink)
            && uplink.partitions.get(&tp).is_some_and(is_empty)
        {
            uplink.partitions.remove(&tp);
        }
    }

    fn partition(&self, uplink: &str, tp: TopicPartition) -> Option<&Partition> {
        self.uplinks.get(uplink)?.partitions.get(&tp)
    }

    /// The rows of a partition, by their first offsets.
    pub fn of(&self, uplink: &str, tp: TopicPartition) -> &[Row] {
        self.partition(uplink, tp).map_or(&[], |it| &it.rows)
    }

    /// The offset below which somebody has deleted the records of a partition.
    pub fn deleted(&self, tp: TopicPartition) -> i64 {
        self.deleted_below.get(&tp).copied().unwrap_or(0)
    }

    /// How often a flush has been asked for.
    pub fn flushes(&self, uplink: &str) -> u64 {
        self.uplinks.get(uplink).map_or(0, |it| it.flushes)
    }

    /// The first offset that an archive serves.
    pub fn start(&self, uplink: &str, tp: TopicPartition) -> Option<i64> {
        let partition = self.partition(uplink, tp)?;
        let floor = partition.gone_below.max(self.deleted(tp));
        let first = partition.rows.iter().find(|row| row.next > floor)?;
        Some(first.from.max(floor))
    }

    /// A consumer passes offsets whose objects are gone, because one that is told that they are out
    /// of range may jump to the end.
    pub fn locate(&self, uplink: &str, tp: TopicPartition, offset: i64) -> Located {
        let Some(partition) = self.partition(uplink, tp) else {
            return Located::OutOfRange;
        };
        let (rows, gone_below) = (&partition.rows, partition.gone_below);
        if offset < self.deleted(tp) {
            return Located::OutOfRange;
        } else if offset < gone_below {
            return Located::Before(gone_below);
        }
        let (begun, later) = rows.split_at(rows.partition_point(|it| it.from <= offset));
        let spanning = Vec::from_iter(begun.iter().filter(|it| offset < it.next).cloned());
        let next = later.first().map(|it| it.from);
        let last_day = later.first().map_or(Day::of(i64::MAX), |it| it.day);
        match (begun.last(), next) {
            _ if !spanning.is_empty() => Located::Among(spanning, next),
            (None, Some(next)) if !uplink::is_jump(offset, next) => Located::Before(next),
            (row, _) => Located::Between(row.map(|it| it.day).unwrap_or_default()..=last_day, next),
        }
    }

    /// The first offset of the first row that has a record of a time or a later one.
    pub fn first_from(&self, uplink: &str, tp: TopicPartition, time_ms: i64) -> Option<i64> {
        let start = self.start(uplink, tp)?;
        let mut rows = self.of(uplink, tp).iter();
        let first = rows.find(|row| row.latest_ms >= time_ms && row.next > start)?;
        Some(first.from.max(start))
    }

    /// The entries that add objects to their rows.
    pub fn entries_with(&self, uplink: &str, store: u64, names: &[Name]) -> Vec<Entry> {
        let known = |name: &Name| {
            let mut rows = self.of(uplink, name.file.tp).iter();
            rows.rfind(|it| (it.day, it.run) == (name.day, name.file.run))
        };
        rows_of(uplink, store, names, &|name| known(name).cloned())
    }

    /// The entries that leave a partition with the rows of just these objects.
    pub fn entries_of(
        &self,
        (uplink, tp): (&str, TopicPartition),
        store: u64,
        names: &[Name],
    ) -> Vec<Entry> {
        let old = self.of(uplink, tp).iter();
        let old = old.map(|row| Entry::without(&Key::Objects(uplink, tp, row.day, row.run)));
        let mut entries = rows_of(uplink, store, names, &|_| None);
        let old: Vec<_> = old.collect();
        let new = HashSet::<_>::from_iter(entries.iter().map(|it| it.key.clone()));
        entries.extend(old.into_iter().filter(|it| !new.contains(&it.key)));
        // Without any entry, the offsets of consumers would be out of range.
        let end = self.of(uplink, tp).iter().map(|row| row.next).max();
        entries.extend(match names {
            [] => end.map(|end| Entry::gone(uplink, tp, end)),
            _ => Some(Entry::without(&Key::Gone(uplink, tp))),
        });
        entries
    }

    /// The entries that remove what nobody can read any more, and the oldest rows beyond the limit.
    pub fn tidy(&mut self, topics: &TopicTable) -> (Vec<Entry>, Vec<Expired>) {
        self.writes += 1;
        match self.writes % TIDY_EVERY == 1 || self.count >= ROWS_MAX {
            true => self.obsolete(&|tp| topics.by_id(tp.topic).is_some(), ROWS_MAX),
            false => Default::default(),
        }
    }

    fn obsolete(
        &self,
        exists: &dyn Fn(TopicPartition) -> bool,
        rows_max: usize,
    ) -> (Vec<Entry>, Vec<Expired>) {
        let (mut entries, mut expired) = (Vec::new(), Vec::new());
        let expires_before = self.written_of_first_kept(rows_max);
        for (uplink, Uplink { partitions, .. }) in &self.uplinks {
            for (&tp, Partition { rows, gone_below }) in partitions {
                let old = rows.iter().filter(|row| row.written < expires_before);
                let mut floor = old.map(|row| row.next).max().unwrap_or(0);
                if !exists(tp) {
                    floor = i64::MAX;
                    entries.push(Entry::without(&Key::Gone(uplink, tp)));
                } else if let Some(start) = self.start(uplink, tp).filter(|it| *it < floor) {
                    entries.push(Entry::gone(uplink, tp, floor));
                    expired.push((uplink.clone(), tp, start..floor));
                }
                let floor = floor.max(*gone_below).max(self.deleted(tp));
                let passed = rows.iter().filter(|row| row.next <= floor);
                let keys = passed.map(|row| Key::Objects(uplink, tp, row.day, row.run));
                entries.extend(keys.map(|key| Entry::without(&key)));
            }
        }
        let deleted = self.deleted_below.keys().filter(|tp| !exists(**tp));
        entries.extend(deleted.map(|tp| Entry::without(&Key::Deleted(*tp))));
        (entries, expired)
    }

    /// Rows that were last written before this offset of the topic exceed the limit.
    fn written_of_first_kept(&self, rows_max: usize) -> i64 {
        if self.count < rows_max {
            return 0;
        }
        let partitions = self.uplinks.values().flat_map(|it| it.partitions.values());
        let mut written = Vec::from_iter(partitions.flat_map(|it| &it.rows).map(|it| it.written));
        sort(&mut written);
        written[self.count - rows_max + rows_max / 100]
    }
}

fn rows_of(
    uplink: &str,
    store: u64,
    names: &[Name],
    known: &dyn Fn(&Name) -> Option<Row>,
) -> Vec<Entry> {
    let mut rows = HashMap::new();
    for name in names {
        let row = rows.entry((name.file.tp, name.day, name.file.run));
        let row = row.or_insert_with(|| known(name).unwrap_or_default());
        row.add(name, store);
    }
    let entries = rows
        .iter()
        .map(|(key, row)| Entry::of_row(uplink, key.0, row));
    entries.collect()
}

#[cfg(test)]
mod tests;
