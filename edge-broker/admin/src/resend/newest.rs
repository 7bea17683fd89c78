//! Finds the records of a compacted partition whose key has a newer value.
//!
//! It follows the keys of a window of offsets to the end of the log. So its memory is bounded, and
//! a partition with more keys is read once for each window.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::ops::Range;

use edge_site::{Site, TopicPartition};
use uplink::resend::Stored;

use super::read;

/// The keys of one window. They take about 2 MB.
const KEYS_MAX: usize = 100_000;

/// The newest offsets of the keys of one partition.
#[derive(Debug, Default)]
pub struct Newest {
    tp: Option<TopicPartition>,
    /// All keys of these offsets are followed.
    window: Range<i64>,
    read_to: i64,
    by_hash: HashMap<u64, i64>,
}

impl Newest {
    /// Reads on to the end of the log, with a window that has this offset.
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
        }
        let end = site.marks(tp).map_or(0, |marks| marks.stable_end);
        while self.read_to < end {
            let page = read::page(site, tp, self.read_to..end).await?;
            page.records.iter().for_each(|stored| self.note(stored));
            self.read_to = page.next;
        }
        Ok(())
    }

    fn hash(&self, stored: &Stored) -> Option<u64> {
        Some(self.by_hash.hasher().hash_one(stored.record.key.as_ref()?))
    }

    fn note(&mut self, stored: &Stored) {
        let Some(hash) = self.hash(stored) else {
            return;
        };
        if self.by_hash.len() < KEYS_MAX || self.by_hash.contains_key(&hash) {
            self.by_hash.insert(hash, stored.offset);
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
        let is_newest = |hash| self.by_hash.get(&hash) == Some(&stored.offset);
        self.hash(stored)
            .is_some_and(|hash| stored.batch.is_none() || !is_newest(hash))
    }
}

#[cfg(test)]
mod tests {
    use edge_site::Record;

    use super::*;

    #[test]
    fn a_full_window_ends_and_still_follows_its_keys() {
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
        (0..KEYS_MAX + 5).for_each(|number| newest.note(&stored(number, number)));
        let newer = stored(KEYS_MAX + 5, 7);
        newest.note(&newer);
        assert_eq!(newest.window, 0..KEYS_MAX as i64);
        assert_eq!(newest.by_hash.len(), KEYS_MAX);
        assert_eq!(newest.by_hash[&newest.hash(&newer).unwrap()], newer.offset);
    }
}
