//! Decides by key which records of a compacted topic are backfilled.
//!
//! A key that the site already has is not copied. For any other key, only the newest record is
//! copied: if an older one went first, the site would have the key and the newest would be skipped.

use std::collections::{HashMap, HashSet};

use edge_site::{OnDamage, RecordView, Site, Topic, TopicPartition};
use host::failure::Failure;

use super::{Backfill, READ_BYTES, hash};

/// The keys of one compacted topic, as 64-bit hashes.
#[derive(Default)]
pub struct Keys {
    /// The keys that the site has.
    in_site: HashSet<u64>,
    /// For each partition of the site's topic, the first offset that has not been read.
    next: Vec<i64>,
    /// The offset of each key's newest record, in the old partition that is being copied.
    newest: HashMap<u64, i64>,
}

impl Keys {
    /// Creates a set that treats `names` as keys that the site has, so they are never copied.
    pub fn without(names: &[String]) -> Keys {
        Keys {
            in_site: names.iter().map(|name| hash(name.as_bytes())).collect(),
            ..Keys::default()
        }
    }

    /// Whether to copy this record: it must be the newest of a key that the site lacks. Tombstones
    /// are skipped, because the site has nothing to delete.
    pub fn wants(&self, offset: i64, record: &RecordView<'_>) -> bool {
        let is_wanted =
            |key| !self.in_site.contains(&key) && self.newest.get(&key) == Some(&offset);
        record.value.is_some() && record.key.map(hash).is_some_and(is_wanted)
    }

    /// Scans the rest of an old partition for the newest record of each key, before any of it is
    /// submitted.
    pub(super) async fn scan_newest(
        &mut self,
        backfill: &Backfill,
        from: TopicPartition,
        (mut offset, end): (i64, i64),
    ) -> Result<(), Failure> {
        self.newest.clear();
        while offset < end {
            let piece = backfill.read(from, offset, end).await?;
            piece.each_record(&mut |record| {
                self.newest
                    .extend(record.key.map(|key| (hash(key), record.offset)));
            });
            offset = piece.offsets.end;
        }
        Ok(())
    }

    /// Adds the keys that the site's topic has received since the last call.
    pub async fn follow(&mut self, site: &Site, topic: &Topic) -> Result<(), Failure> {
        self.next.resize(topic.partitions as usize, 0);
        for (number, next) in (0..).zip(&mut self.next) {
            let tp = topic.partition(number);
            while let Some(marks) = site.marks(tp).filter(|marks| *next < marks.stable_end) {
                let reader = site.partition_reader(tp, OnDamage::Fail);
                let piece = reader.read(*next..marks.stable_end, READ_BYTES).await;
                let piece = piece.map_err(Failure::io)?;
                piece.each_record(&mut |record| self.in_site.extend(record.key.map(hash)));
                *next = piece.offsets.end;
            }
        }
        Ok(())
    }
}
