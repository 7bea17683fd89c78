//! The rows of the archive index, and their stored format. This module does no I/O.
//!
//! A row summarises the objects of one partition and date that were written in one run (see
//! `FileName::run`). The offset ranges of a partition's rows can overlap, because the dates of
//! records need not increase with their offsets.

use std::collections::{HashMap, HashSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use edge_site::{TopicPartition, TopicTable};
use serde::{Deserialize, Serialize};

use crate::archive::name::{Day, Name};
use crate::sort::sort;

/// When the index reaches this many rows, the oldest 1 % are removed.
const ROWS_MAX: usize = 100_000;
/// The number of writes between scans for obsolete rows. The first write also triggers a scan.
const TIDY_EVERY: u64 = 256;

/// The key of an index record. The format is stored on disk, so add new variants only at the end.
#[derive(Serialize, Deserialize)]
enum Key<'a> {
    /// The value is a [`Row`].
    Objects(&'a str, TopicPartition, Day, u64),
    /// The value is the offset below which an uplink's objects are gone or no longer indexed.
    Gone(&'a str, TopicPartition),
    /// The value is the offset below which a user has deleted the records.
    Deleted(TopicPartition),
    /// Asks the leader to write all of an uplink's pending records.
    Flush(&'a str),
}

/// One row of the index. The format is stored on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row {
    pub day: Day,
    pub run: u64,
    /// The row's objects lie within the offsets `from..next`.
    pub from: i64,
    pub next: i64,
    /// An upper bound for the timestamps of the records.
    latest_ms: i64,
    /// The number of objects. If a listing has fewer, some have been deleted.
    pub objects: u32,
    /// The id of the bucket or folder, or 0 if the objects were written to several.
    pub store: u64,
    /// The site name under which the objects are stored.
    #[serde(with = "shared_text")]
    pub site: Arc<str>,
    /// The offset of this row's record in the index topic.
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

/// A record for the index topic. An entry without a value is a tombstone.
pub(crate) struct Entry {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

/// The result of looking up an offset that is no longer in the log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Located {
    /// The archive has nothing for the partition, or a user has deleted the record.
    OutOfRange,
    /// The archive begins at this later offset.
    Before(i64),
    /// The rows that cover the offset, and the first offset of the next row.
    Among(Vec<Row>, Option<i64>),
    /// No row covers the offset. Holds the days in which an unindexed object could be, and the
    /// first offset of the next row.
    Between(RangeInclusive<Day>, Option<i64>),
}

#[derive(Default)]
struct Partition {
    /// The rows, sorted by first offset.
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
    /// The next offset to read from the index topic.
    pub read_to: i64,
    uplinks: HashMap<String, Uplink>,
    deleted_below: HashMap<TopicPartition, i64>,
    /// The total number of rows.
    count: usize,
    writes: u64,
}

/// An uplink, a partition and a range of offsets that have been removed from the index.
pub(crate) type Expired = (String, TopicPartition, Range<i64>);

impl Entry {
    fn new(key: &Key<'_>, value: Option<&impl Serialize>) -> Entry {
        Entry {
            key: postcard::to_vec(key).unwrap_or_default(),
            value: value.and_then(|value| postcard::to_vec(value).ok()),
        }
    }

    fn of_row(uplink: &str, tp: TopicPartition, row: &Row) -> Entry {
        Entry::new(&Key::Objects(uplink, tp, row.day, row.run), Some(row))
    }

    /// Creates a tombstone for `key`.
    fn tombstone(key: &Key<'_>) -> Entry {
        Entry::new(key, None::<&i64>)
    }

    /// Creates an entry that sets a row's object count, or removes the row if the count is 0.
    pub fn with_objects(uplink: &str, tp: TopicPartition, row: &Row, objects: u32) -> Entry {
        let updated = Row {
            objects,
            ..row.clone()
        };
        let key = Key::Objects(uplink, tp, row.day, row.run);
        Entry::new(&key, (objects > 0).then_some(&updated))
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
    /// Applies one record of the index topic. Unknown records from a newer version are ignored.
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

    /// The rows of a partition, sorted by first offset.
    pub fn of(&self, uplink: &str, tp: TopicPartition) -> &[Row] {
        self.partition(uplink, tp).map_or(&[], |it| &it.rows)
    }

    /// The offset below which a user has deleted the records of a partition.
    pub fn deleted(&self, tp: TopicPartition) -> i64 {
        self.deleted_below.get(&tp).copied().unwrap_or(0)
    }

    /// The number of flush requests seen for an uplink.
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

    /// Looks up an offset. If its object is gone, the consumer is directed to a later offset,
    /// because an out-of-range error may make it jump to the end of the partition.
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

    /// Returns the first offset of the first row that has a record at or after `time_ms`.
    pub fn first_from(&self, uplink: &str, tp: TopicPartition, time_ms: i64) -> Option<i64> {
        let start = self.start(uplink, tp)?;
        let mut rows = self.of(uplink, tp).iter();
        let first = rows.find(|row| row.latest_ms >= time_ms && row.next > start)?;
        Some(first.from.max(start))
    }

    /// The entries that add objects to their rows.
    pub fn entries_to_add(&self, uplink: &str, store: u64, names: &[Name]) -> Vec<Entry> {
        let existing = |name: &Name| {
            let mut rows = self.of(uplink, name.file.tp).iter();
            rows.rfind(|it| (it.day, it.run) == (name.day, name.file.run))
        };
        rows_of(uplink, store, names, &|name| existing(name).cloned())
    }

    /// Returns the entries that replace a partition's rows with rows for exactly these objects.
    pub fn entries_to_replace(
        &self,
        (uplink, tp): (&str, TopicPartition),
        store: u64,
        names: &[Name],
    ) -> Vec<Entry> {
        let old = self.of(uplink, tp).iter();
        let old = old.map(|row| Entry::tombstone(&Key::Objects(uplink, tp, row.day, row.run)));
        let mut entries = rows_of(uplink, store, names, &|_| None);
        let old: Vec<_> = old.collect();
        let new = HashSet::<_>::from_iter(entries.iter().map(|it| it.key.clone()));
        entries.extend(old.into_iter().filter(|it| !new.contains(&it.key)));
        // An emptied partition keeps a `Gone` entry, or else its consumers' offsets would be out of
        // range.
        let end = self.of(uplink, tp).iter().map(|row| row.next).max();
        entries.extend(match names {
            [] => end.map(|end| Entry::gone(uplink, tp, end)),
            _ => Some(Entry::tombstone(&Key::Gone(uplink, tp))),
        });
        entries
    }

    /// If a scan is due, returns the entries that remove unreachable rows and the oldest rows
    /// beyond the limit, together with the offsets that expire as a result.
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
        let expires_before = self.expiry_cutoff(rows_max);
        for (uplink, Uplink { partitions, .. }) in &self.uplinks {
            for (&tp, Partition { rows, gone_below }) in partitions {
                let old = rows.iter().filter(|row| row.written < expires_before);
                let mut floor = old.map(|row| row.next).max().unwrap_or(0);
                if !exists(tp) {
                    floor = i64::MAX;
                    entries.push(Entry::tombstone(&Key::Gone(uplink, tp)));
                } else if let Some(start) = self.start(uplink, tp).filter(|it| *it < floor) {
                    entries.push(Entry::gone(uplink, tp, floor));
                    expired.push((uplink.clone(), tp, start..floor));
                }
                let floor = floor.max(*gone_below).max(self.deleted(tp));
                let passed = rows.iter().filter(|row| row.next <= floor);
                let keys = passed.map(|row| Key::Objects(uplink, tp, row.day, row.run));
                entries.extend(keys.map(|key| Entry::tombstone(&key)));
            }
        }
        let deleted = self.deleted_below.keys().filter(|tp| !exists(**tp));
        entries.extend(deleted.map(|tp| Entry::tombstone(&Key::Deleted(*tp))));
        (entries, expired)
    }

    /// Returns the cut-off that enforces `rows_max`: rows last written before this offset of the
    /// index topic expire.
    fn expiry_cutoff(&self, rows_max: usize) -> i64 {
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
    existing: &dyn Fn(&Name) -> Option<Row>,
) -> Vec<Entry> {
    let mut rows = HashMap::new();
    for name in names {
        let row = rows.entry((name.file.tp, name.day, name.file.run));
        let row = row.or_insert_with(|| existing(name).unwrap_or_default());
        row.add(name, store);
    }
    let entries = rows
        .iter()
        .map(|(key, row)| Entry::of_row(uplink, key.0, row));
    entries.collect()
}

#[cfg(test)]
mod tests;
