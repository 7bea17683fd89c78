//! Streams records for `tail`: first the stored ones from a start position, then new ones as they
//! commit.
//!
//! ```text
//!  cursors (one per partition) ─▶ one piece  ─▶ records that fit the filter ─▶ lines of JSON
//!        ▲                                                  nothing left: wait for a commit
//!        └────────── new partitions and topics ◀────────────┘
//! ```
//! Each stream holds one chunk in memory. The next is read once the socket has accepted the
//! previous one.
//!
//! Reads behave like Kafka's `read_committed`. Transaction markers and aborted records are skipped,
//! and an open transaction holds up its partition.

mod damage;
mod newest;

use std::collections::BTreeSet;
use std::time::Instant;

use bytes::Bytes;
use edge_site::{CommitWatch, ReadError, RecordBatch, Site, Topic, TopicPartition, Unpacked};
use routes::{RoutesNow, View};
use serde::{Deserialize, Serialize};

use super::record::{Line, Streamed, write_line};
use damage::Damage;

/// The size limit of one read from the log.
const READ_BYTES_MAX: usize = 256 << 10;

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

/// The stream's position in one partition.
struct Cursor {
    topic: String,
    partition: TopicPartition,
    next: i64,
    /// The exclusive end offset. Without `follow`, it is the partition's end when the stream began.
    end: i64,
    /// Set while the record at `next` cannot be read.
    damage: Option<Damage>,
}

/// One running `tail`.
pub(crate) struct Tail {
    site: Site,
    query: Query,
    routes: RoutesNow,
    cursors: Vec<Cursor>,
    followed: BTreeSet<TopicPartition>,
    watch: CommitWatch,
    /// How many more records may be sent.
    left: u64,
    /// Encoded notices about the start position, which are sent before any record.
    notes: Vec<u8>,
    /// The index of the cursor to read next, in round-robin order.
    next_cursor: usize,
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
    pub async fn open(site: Site, routes: RoutesNow, query: Query) -> Result<Tail, TailError> {
        if let Some(filter) = &query.mqtt {
            door::check_filter(filter).map_err(TailError::Filter)?;
        }
        let watch = site.watch();
        let left = query.count.unwrap_or(u64::MAX);
        let mut tail = Tail {
            site,
            query,
            routes,
            cursors: Vec::new(),
            followed: BTreeSet::new(),
            watch,
            left,
            notes: Vec::new(),
            next_cursor: 0,
        };
        tail.check_names()?;
        let start = tail.query.start;
        tail.find_partitions(start).await.map_err(TailError::Read)?;
        if let Start::Newest(count) = start {
            tail.seek_newest(count).await;
        }
        Ok(tail)
    }

    fn check_names(&self) -> Result<(), TailError> {
        let Some(name) = &self.query.topic else {
            return Ok(());
        };
        let topics = self.site.topics();
        let topic = topics
            .get(name)
            .ok_or_else(|| TailError::UnknownTopic(name.clone()))?;
        match self.query.partition {
            Some(number) if number >= topic.partitions => Err(TailError::UnknownPartition(number)),
            _ => Ok(()),
        }
    }

    /// Returns the next chunk of lines, or `None` at the end.
    pub async fn next_chunk(&mut self) -> Option<Bytes> {
        if !self.notes.is_empty() {
            return Some(Bytes::from(std::mem::take(&mut self.notes)));
        }
        loop {
            if self.left == 0 {
                return None;
            }
            let lines = self.read_round().await;
            if !lines.is_empty() {
                return Some(Bytes::from(lines));
            }
            let Some(retry_at) = self.next_read_at() else {
                if !self.query.follow {
                    return None;
                }
                self.wait(None).await;
                continue;
            };
            if retry_at > Instant::now() {
                self.wait(Some(retry_at)).await;
            }
        }
    }

    /// When the next read is due: now, or at the retry time of a damaged partition. `None` if
    /// nothing is left to read.
    fn next_read_at(&self) -> Option<Instant> {
        let unread = self.cursors.iter().filter(|c| self.end_of(c).is_some());
        let retry_at = |damage: Damage| damage.retry_at;
        unread
            .map(|cursor| cursor.damage.map_or_else(Instant::now, retry_at))
            .min()
    }

    /// The offset up to which the cursor can read now, or `None` if it has caught up.
    fn end_of(&self, cursor: &Cursor) -> Option<i64> {
        let marks = self.site.marks(cursor.partition)?;
        Some(marks.stable_end.min(cursor.end)).filter(|end| cursor.next < *end)
    }

    /// Waits for a commit, or until `until`. With `follow`, it then picks up any new partitions.
    async fn wait(&mut self, until: Option<Instant>) {
        let timer = async {
            match until {
                Some(at) => drop(smol::Timer::at(at).await),
                None => smol::future::pending().await,
            }
        };
        smol::future::or(self.watch.changed(), timer).await;
        if self.query.follow
            && let Err(error) = self.find_partitions(Start::Beginning).await
        {
            log::warn!("edge-broker tail cannot find new topics: {error}");
        }
    }

    /// Reads once from each partition that has records left, until a chunk is full.
    async fn read_round(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        for _ in 0..self.cursors.len() {
            if out.len() >= CHUNK_BYTES_MAX || self.left == 0 {
                break;
            }
            let position = self.next_cursor % self.cursors.len();
            self.next_cursor = position + 1;
            let cursor = &self.cursors[position];
            let is_early = cursor.damage.is_some_and(|damage| damage.is_backing_off());
            if let Some(end) = self.end_of(cursor).filter(|_| !is_early) {
                self.read_some(position, end, &mut out).await;
            }
        }
        out
    }

    async fn read_some(&mut self, position: usize, end: i64, out: &mut Vec<u8>) {
        let cursor = &mut self.cursors[position];
        let (partition, next, site) = (cursor.partition, cursor.next, &self.site);
        let reader = site.partition_reader(partition, damage::policy(cursor.damage));
        match reader.read(next..end, READ_BYTES_MAX).await {
            Ok(piece) if piece.gap.is_none() || piece.is_damaged() => {
                let read_end = piece.offsets.end;
                let found = piece
                    .batches
                    .first()
                    .map_or(read_end, RecordBatch::base_offset);
                self.clear_damage(position, found, out);
                self.take(position, &piece.batches, read_end, out);
            }
            Err(ReadError::Storage(_)) => {
                cursor.damage = Some(Damage::after_failure(cursor.damage))
            }
            Ok(gap) => {
                let start = gap.offsets.end;
                let (name, last) = (cursor.name(), start - 1);
                let why = "too old, or their space was needed";
                note(out, format!("{name}@{next} to {last} are gone: {why}"));
                cursor.next = start;
            }
            Err(error) => {
                let name = cursor.name();
                failure(out, format!("{name} cannot be read any further: {error}"));
                cursor.end = next;
            }
        }
    }

    /// Writes the matching records to `out`, and advances the cursor to `read_end`. If the chunk
    /// fills up first, the remaining records are read again later.
    fn take(&mut self, position: usize, batches: &[RecordBatch], read_end: i64, out: &mut Vec<u8>) {
        let routes = (self.routes)();
        let topic = self.cursors[position].topic.clone();
        for batch in batches {
            let viewer = routes.viewer(&topic, batch.is_of_client());
            let cursor = &mut self.cursors[position];
            cursor.next = cursor.next.max(batch.base_offset());
            let unpacked = Unpacked::new(batch, cursor.next);
            for (offset, record) in unpacked.records() {
                if out.len() >= CHUNK_BYTES_MAX || self.left == 0 {
                    return;
                }
                let cursor = &mut self.cursors[position];
                if offset >= cursor.end {
                    break;
                }
                cursor.next = offset + 1;
                match record {
                    Ok(record) => {
                        let view = viewer.view(record);
                        if self.query.fits(&view) {
                            write_line(out, &Streamed::Record(cursor.line(&view)));
                            self.left -= 1;
                        }
                    }
                    Err(error) => {
                        failure(out, format!("{}@{offset}: {error}", cursor.name()));
                        cursor.next = batch.next_offset();
                    }
                }
            }
        }
        let cursor = &mut self.cursors[position];
        cursor.next = cursor.next.max(read_end);
    }

    /// Adds cursors for partitions that are not followed yet.
    async fn find_partitions(&mut self, start: Start) -> Result<(), ReadError> {
        let topics = self.site.topics();
        let wanted: Vec<_> = topics
            .iter()
            .filter(|topic| self.wants(topic))
            .cloned()
            .collect();
        for topic in wanted {
            for number in 0..topic.partitions {
                let partition = topic.partition(number);
                let chosen = self.query.partition.is_none_or(|only| only == number);
                if chosen && self.followed.insert(partition) {
                    self.follow(&topic, partition, start).await?;
                }
            }
        }
        Ok(())
    }

    fn wants(&self, topic: &Topic) -> bool {
        match &self.query.topic {
            Some(name) => *topic.name == **name,
            None => !topic.is_internal(),
        }
    }

    async fn follow(
        &mut self,
        topic: &Topic,
        partition: TopicPartition,
        start: Start,
    ) -> Result<(), ReadError> {
        let Some(marks) = self.site.marks(partition) else {
            return Ok(());
        };
        let end = marks.stable_end;
        let next = match start {
            Start::Beginning => marks.start,
            Start::End | Start::Newest(_) => end,
            Start::Offset(offset) => offset,
            Start::Back(count) => end.saturating_sub(count).max(marks.start),
            Start::Timestamp(ms) => {
                let found = self.site.offset_for_timestamp(partition, ms).await?;
                found.unwrap_or(end)
            }
        };
        let cursor = Cursor {
            topic: topic.name.to_string(),
            partition,
            next,
            end: if self.query.follow { i64::MAX } else { end },
            damage: None,
        };
        if next > end {
            let text = format!("{} ends at {end}, there is no {next} yet", cursor.name());
            note(&mut self.notes, text);
        }
        self.cursors.push(cursor);
        Ok(())
    }
}

impl Query {
    /// Whether a record's key and MQTT topic match the query.
    fn fits(&self, view: &View<'_>) -> bool {
        let fits_key = |key: &str| view.record.key == Some(key.as_bytes());
        let fits_topic = |filter| view.fits(filter, self.topic.is_some());
        self.key.as_deref().is_none_or(fits_key) && self.mqtt.as_deref().is_none_or(fits_topic)
    }
}

impl Cursor {
    fn name(&self) -> String {
        format!("{}[{}]", self.topic, self.partition.partition)
    }

    fn line(&self, view: &View<'_>) -> Line {
        let record = &view.record;
        let location = (self.partition.partition, record.offset);
        Line::new(&self.topic, location, record.timestamp_ms, record.parts()).with_mqtt_topic(view)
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
