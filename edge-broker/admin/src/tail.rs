//! Streams records for `tail`: first the stored ones from a start position, then new ones as they
//! commit.
//!
//! Each round reads what the partitions have gained since the last one. A stream holds one chunk in
//! memory, and the next is read once the socket has accepted it.
//!
//! Reads behave like Kafka's `read_committed`. Transaction markers and aborted records are skipped,
//! and an open transaction holds up its partition.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use edge_site::{CommitWatch, ReadError, Topic, TopicPartition};
use history::{Cause, Direction, Filter, Found, Gap, History, Reader, Selection, go_on_if};
use serde::{Deserialize, Serialize};

use super::record::{Line, Streamed, write_line};

/// A chunk ends with the line that brings it to this size.
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// The records to read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Query {
    /// One topic. `None` means all non-internal topics.
    pub topic: Option<String>,
    /// Only this partition.
    pub partition: Option<u32>,
    /// Where to start reading.
    pub start: Start,
    /// Only messages whose MQTT topic matches this filter.
    pub mqtt: Option<String>,
    /// Only this key.
    pub key: Option<String>,
    /// Stop after this many messages.
    pub count: Option<u64>,
    /// Whether to wait for new records at the end.
    pub follow: bool,
}

/// Where to start reading in each partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Start {
    /// At the oldest record.
    Beginning,
    /// At the next record to be committed.
    #[default]
    End,
    /// At this offset.
    Offset(i64),
    /// This many records before the end of each partition.
    Back(i64),
    /// At the newest n matching records, counted over all partitions.
    Newest(u64),
    /// At the first record that is not older than this wall-clock time.
    Timestamp(i64),
}

/// One running `tail`.
pub(crate) struct Tail {
    history: History,
    query: Arc<Query>,
    /// The offset at which the next round begins in each partition. A new one is read whole.
    next: BTreeMap<TopicPartition, i64>,
    round: Option<Box<Reader>>,
    watch: CommitWatch,
    /// How many more records may be sent.
    left: u64,
    /// The lines that the next chunk begins with.
    notes: Vec<u8>,
}

/// Why a tail cannot begin.
#[derive(Debug)]
pub(crate) enum TailError {
    /// No such topic.
    UnknownTopic(String),
    /// No such partition.
    UnknownPartition(u32),
    /// The MQTT filter is invalid.
    Filter(String),
    /// The store cannot be read.
    Read(ReadError),
}

impl Tail {
    /// Finds the partitions and where to begin in them.
    pub async fn open(history: History, query: Query) -> Result<Tail, TailError> {
        if let Some(filter) = &query.mqtt {
            door::check_filter(filter).map_err(TailError::Filter)?;
        }
        let mut tail = Tail {
            watch: history.site().watch(),
            left: query.count.unwrap_or(u64::MAX),
            history,
            query: Arc::new(query),
            next: BTreeMap::new(),
            round: None,
            notes: Vec::new(),
        };
        tail.check_names()?;
        tail.seek().await.map_err(TailError::Read)?;
        tail.begin_round().await;
        Ok(tail)
    }

    fn check_names(&self) -> Result<(), TailError> {
        let Some(name) = &self.query.topic else {
            return Ok(());
        };
        let topics = self.history.site().topics();
        let topic = topics
            .get(name)
            .ok_or_else(|| TailError::UnknownTopic(name.clone()))?;
        match self.query.partition {
            Some(number) if number >= topic.partitions => Err(TailError::UnknownPartition(number)),
            _ => Ok(()),
        }
    }

    /// Each wanted partition with its name and the offsets that can be read now.
    fn partitions(&self) -> Vec<(TopicPartition, String, Range<i64>)> {
        let (site, mut found) = (self.history.site(), Vec::new());
        for topic in site.topics().iter().filter(|it| self.query.wants(it)) {
            for number in 0..topic.partitions {
                let tp = topic.partition(number);
                if self.query.partition.is_none_or(|only| only == number)
                    && let Some(marks) = site.marks(tp)
                {
                    let name = format!("{}[{number}]", topic.name);
                    found.push((tp, name, marks.start..marks.stable_end));
                }
            }
        }
        found
    }

    async fn seek(&mut self) -> Result<(), ReadError> {
        let mut whole = BTreeMap::new();
        for (tp, name, Range { start, end }) in self.partitions() {
            let next = match self.query.start {
                Start::Beginning => start,
                Start::End | Start::Newest(_) => end,
                Start::Offset(offset) => offset,
                Start::Back(count) => end.saturating_sub(count).max(start),
                Start::Timestamp(ms) => {
                    let found = self.history.site().offset_for_timestamp(tp, ms).await?;
                    found.unwrap_or(end)
                }
            };
            if next > end {
                let text = format!("{name} ends at {end}, there is no {next} yet");
                note(&mut self.notes, text);
            }
            self.next.insert(tp, next);
            whole.insert(tp, start..end);
        }
        if let Start::Newest(count @ 1..) = self.query.start {
            let selection = self.select(&whole).await.ok_or(ReadError::Stopping)?;
            self.seek_back(selection, count).await;
        }
        Ok(())
    }

    /// Moves back over `count` matching records. What cannot be read is reported on the way forth.
    async fn seek_back(&mut self, selection: Selection, mut count: u64) {
        let mut reader = Box::new(selection.read(Direction::Backwards, None));
        while count > 0 && !reader.is_done() {
            let (query, mut next) = (self.query.clone(), std::mem::take(&mut self.next));
            let step = move || {
                reader.step(&mut |found| {
                    if query.fits(found) {
                        next.insert(found.position.partition, found.position.offset);
                        count -= 1;
                    }
                    go_on_if(count > 0)
                });
                (reader, next, count)
            };
            (reader, self.next, count) = self.history.work(step).await;
        }
    }

    async fn select(&self, offsets: &BTreeMap<TopicPartition, Range<i64>>) -> Option<Selection> {
        let snapshot = self.history.snapshot().await.ok()?;
        let records = snapshot.records(|topic| self.query.wants(topic));
        let records = records.at_offsets(|_, tp| offsets.get(&tp).cloned().unwrap_or_default());
        Some(records.matching(self.query.mqtt.as_deref().map(Filter::of_search)))
    }

    /// Starts to read the records that no round has had, if there are any.
    async fn begin_round(&mut self) {
        let mut unread = BTreeMap::new();
        for (tp, name, Range { start, end }) in self.partitions() {
            let next = self.next.entry(tp).or_insert(start);
            if *next < start {
                note(&mut self.notes, gone(&name, &(*next..start)));
                *next = start;
            }
            if *next < end {
                unread.insert(tp, *next..end);
                *next = end;
            }
        }
        if !unread.is_empty() {
            let selection = self.select(&unread).await;
            self.round = selection.map(|it| Box::new(it.read(Direction::Forwards, None)));
        }
    }

    /// Returns the next chunk of lines, or `None` at the end.
    pub async fn next_chunk(&mut self) -> Option<Bytes> {
        let mut out = std::mem::take(&mut self.notes);
        while out.is_empty() {
            if self.left == 0 || self.round.is_none() && !self.query.follow {
                return None;
            }
            match self.round.take() {
                Some(reader) => out = self.read(reader).await,
                None => {
                    self.watch.changed().await;
                    self.begin_round().await;
                    out = std::mem::take(&mut self.notes);
                }
            }
        }
        Some(out.into())
    }

    async fn read(&mut self, mut reader: Box<Reader>) -> Vec<u8> {
        let (query, mut left) = (self.query.clone(), self.left);
        let step = move || {
            let mut out = Vec::new();
            let gaps = reader.step(&mut |found| {
                if query.fits(found) {
                    write_line(&mut out, &Streamed::Record(line_of(found)));
                    left -= 1;
                }
                go_on_if(left > 0 && out.len() < CHUNK_BYTES_MAX)
            });
            gaps.iter().for_each(|gap| report(&mut out, gap));
            (reader, left, out)
        };
        let (reader, left, out) = self.history.work(step).await;
        self.left = left;
        self.round = (!reader.is_done()).then_some(reader);
        out
    }
}

impl Query {
    fn wants(&self, topic: &Topic) -> bool {
        match &self.topic {
            Some(name) => *topic.name == **name,
            None => !topic.is_internal(),
        }
    }

    /// Whether a record's key and MQTT topic match the query.
    fn fits(&self, found: &Found<'_>) -> bool {
        let fits_key = |key: &str| found.view.record.key == Some(key.as_bytes());
        let fits_topic = |filter| found.view.fits(filter, self.topic.is_some());
        self.key.as_deref().is_none_or(fits_key) && self.mqtt.as_deref().is_none_or(fits_topic)
    }
}

fn line_of(found: &Found<'_>) -> Line {
    let (record, partition) = (&found.view.record, found.position.partition.partition);
    let location = (partition, record.offset);
    let line = Line::new(&found.topic.name, location, found.time_ms, record.parts());
    line.with_mqtt_topic(found.view)
}

fn gone(partition: &str, offsets: &Range<i64>) -> String {
    let (first, last) = (offsets.start, offsets.end - 1);
    format!("{partition}@{first} to {last} are gone: too old, or their space was needed")
}

fn report(out: &mut Vec<u8>, gap: &Gap) {
    match (&gap.place, gap.cause) {
        (Some((topic, partition, offsets)), Cause::Deleted) => {
            note(out, gone(&format!("{topic}[{partition}]"), offsets));
        }
        _ => failure(out, format!("left out {gap}")),
    }
}

/// Writes an informational notice, for example that retention has deleted records.
fn note(out: &mut Vec<u8>, note: String) {
    let failed = false;
    write_line(out, &Streamed::Note { note, failed });
}

/// Writes a notice that records which should exist cannot be read.
fn failure(out: &mut Vec<u8>, note: String) {
    write_line(out, &Streamed::Note { note, failed: true });
}

#[cfg(test)]
mod tests;
