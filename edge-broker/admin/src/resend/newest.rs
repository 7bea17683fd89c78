//! Finds the records of a compacted partition whose key has a newer value, here or at the server.
//!
//! The keys that occur in a window of offsets are tracked to the end of the log. That bounds memory
//! use, but a partition with more keys is read once for each window.
//!
//! The server may have values that the log lacks: those of other sites, and those that were sent
//! after the backup from which this gateway was restored. They are compared by their timestamps.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::ops::Range;
use std::sync::Arc;

use edge_site::{RecordBatch, Site, Topic, TopicPartition};
use uplink::dead_letter::SOURCE_HEADER;
use uplink::resend::{Resender, Setback, Stored};

use super::read;

/// The maximum number of keys in one window. They take about 4 MB.
const KEYS_MAX: usize = 100_000;

/// The newest record of a key in the log.
#[derive(Debug)]
struct Value {
    offset: i64,
    timestamp_ms: i64,
    hash: u32,
    /// Whether the server's last record with this key is newer and has a different value.
    is_replaced: bool,
}

/// Caches the windows of recently used partitions. Dead letters alternate between partitions, and
/// without the cache each switch would reread the server.
#[derive(Debug, Default)]
pub struct Windows(Vec<Newest>);

impl Windows {
    /// Returns the window of a partition. Before a new one is added, the cache is cleared if it
    /// holds many keys.
    pub fn of(&mut self, tp: TopicPartition) -> &mut Newest {
        if let Some(at) = self.0.iter().position(|it| it.tp == Some(tp)) {
            return &mut self.0[at];
        }
        if self.0.iter().map(|it| it.by_hash.len() + 1).sum::<usize>() > KEYS_MAX / 2 {
            self.0.clear();
        }
        self.0.insert(0, Newest::default());
        &mut self.0[0]
    }
}

/// The newest records of the keys of one partition.
#[derive(Debug, Default)]
pub struct Newest {
    tp: Option<TopicPartition>,
    /// The offsets whose keys are all tracked.
    window: Range<i64>,
    read_to: i64,
    by_hash: HashMap<u64, Value>,
    /// The oldest timestamp of the window's values, once the server has been asked.
    oldest_ms: Option<i64>,
    /// The offset up to which the server's partition has been read.
    fetched_to: i64,
}

impl Newest {
    /// Reads up to the end of the log, starting a new window if the current one does not contain
    /// `offset`.
    pub async fn catch_up(
        &mut self,
        site: &Site,
        tp: TopicPartition,
        offset: i64,
    ) -> Result<(), String> {
        if self.tp != Some(tp) || !self.covers(offset) {
            self.by_hash.clear();
            self.tp = Some(tp);
            self.window = offset..i64::MAX;
            self.read_to = offset;
            self.oldest_ms = None;
            self.fetched_to = 0;
        }
        let end = site.marks(tp).map_or(0, |marks| marks.stable_end);
        while self.read_to < end {
            let page = read::page(site, tp, self.read_to..end).await?;
            page.records
                .iter()
                .for_each(|stored| self.track_local(stored));
            self.read_to = page.next;
        }
        Ok(())
    }

    /// Reads up to the end of the server's partition, and marks the keys that have a newer value
    /// there.
    pub async fn read_back(
        &mut self,
        site: &Site,
        resender: &mut dyn Resender,
        topic: &Topic,
        partition: u32,
    ) -> Result<(), Setback> {
        let oldest_ms = || self.by_hash.values().map(|it| it.timestamp_ms).min();
        self.oldest_ms = self.oldest_ms.or_else(oldest_ms);
        let Some(since_ms) = self.oldest_ms else {
            return Ok(());
        };
        let remote = resender.offsets_there(topic, partition, since_ms).await?;
        if !(remote.start..=remote.end).contains(&self.fetched_to) {
            self.fetched_to = remote.start;
        }
        let source = format!("{}/{}/{partition}/", site.name(), topic.name);
        while self.fetched_to < remote.end {
            let batches = resender.fetch(topic, partition, self.fetched_to).await?;
            let next = batches.last().map_or(0, RecordBatch::next_offset);
            if next <= self.fetched_to {
                return Err(format!("the server returns no records of {} now", topic.name).into());
            }
            while self.fetched_to < next {
                let page =
                    read::decode(batches.clone(), self.fetched_to..next, Arc::default()).await;
                for stored in &page.records {
                    self.track_remote(stored, &source);
                }
                self.fetched_to = page.next;
            }
        }
        Ok(())
    }

    /// Handles a record from the server. If its `edge-src` names an earlier offset of this
    /// partition, it counts as older regardless of its timestamp.
    fn track_remote(&mut self, remote: &Stored, source: &str) {
        let hash = self.value_hash(remote);
        let Some(local) = self.hash(remote).and_then(|key| self.by_hash.get_mut(&key)) else {
            return;
        };
        let header = remote
            .record
            .headers
            .last()
            .filter(|it| it.key == SOURCE_HEADER);
        let offset = header.and_then(|it| {
            let source_header = str::from_utf8(it.value.as_ref()?).ok()?;
            source_header.strip_prefix(source)?.parse::<i64>().ok()
        });
        local.is_replaced = hash != local.hash
            && remote.record.timestamp_ms > local.timestamp_ms
            && offset.is_none_or(|it| it > local.offset);
    }

    fn value_hash(&self, stored: &Stored) -> u32 {
        let value = stored.record.value.as_ref();
        value.map_or(0, |it| self.by_hash.hasher().hash_one(it) as u32)
    }

    fn hash(&self, stored: &Stored) -> Option<u64> {
        Some(self.by_hash.hasher().hash_one(stored.record.key.as_ref()?))
    }

    fn track_local(&mut self, stored: &Stored) {
        let Some(hash) = self.hash(stored) else {
            return;
        };
        if self.by_hash.len() < KEYS_MAX || self.by_hash.contains_key(&hash) {
            let value = Value {
                offset: stored.offset,
                timestamp_ms: stored.record.timestamp_ms,
                hash: self.value_hash(stored),
                is_replaced: false,
            };
            self.by_hash.insert(hash, value);
        } else {
            self.window.end = self.window.end.min(stored.offset);
        }
    }

    pub fn covers(&self, offset: i64) -> bool {
        self.window.contains(&offset)
    }

    /// Whether a record may have a newer value. That holds for any record which has left the log,
    /// because the newer value may have left it, too.
    pub fn is_superseded(&self, stored: &Stored) -> bool {
        debug_assert!(self.covers(stored.offset));
        let is_newest = |hash| {
            let value = self.by_hash.get(&hash);
            value.is_some_and(|it| it.offset == stored.offset && !it.is_replaced)
        };
        self.hash(stored)
            .is_some_and(|hash| stored.batch.is_none() || !is_newest(hash))
    }
}

#[cfg(test)]
mod tests {
    use edge_site::Record;

    use super::*;

    #[test]
    fn a_full_window_takes_no_new_keys_but_tracks_its_own() {
        let stored = |offset: usize, key: usize| Stored {
            offset: offset as i64,
            record: Record {
                key: Some(key.to_string().into()),
                ..Record::default()
            },
            stored_ms: 0,
            batch: None,
        };
        let mut newest = Newest {
            window: 0..i64::MAX,
            ..Newest::default()
        };
        (0..KEYS_MAX + 5).for_each(|number| newest.track_local(&stored(number, number)));
        let newer = stored(KEYS_MAX + 5, 7);
        newest.track_local(&newer);
        assert_eq!(newest.window, 0..KEYS_MAX as i64);
        assert_eq!(newest.by_hash.len(), KEYS_MAX);
        assert_eq!(
            newest.by_hash[&newest.hash(&newer).unwrap()].offset,
            newer.offset
        );
    }
}
