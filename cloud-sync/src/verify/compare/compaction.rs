//! Distinguishes records that central has compacted away from records that are really missing.
//!
//! A compacted topic guarantees only the newest record of each key, and drops that too if it is a
//! tombstone. So an absent record counts as missing only if it is the newest of its key. An absent
//! tombstone counts only if central still has the value that it should have deleted.

use std::collections::HashMap;

use super::Digest;

/// The maximum number of keys tracked per partition.
pub(super) const KEYS_MAX: usize = 50_000;

#[derive(Debug, Default)]
struct Key {
    /// The offset, timestamp and content hash of the newest local record, if it was not found at
    /// central.
    absent: Option<(i64, i64, u64)>,
    is_tombstone: bool,
    /// The content of the newest record at central.
    content: Option<u64>,
    /// The timestamp of that record, if another producer wrote it.
    foreign_ms: Option<i64>,
}

/// The newest record of each key, here and at central.
#[derive(Debug, Default)]
pub(super) struct Keys(HashMap<u64, Key>);

impl Keys {
    /// Notes a record of central.
    pub fn handle_central(&mut self, record: &Digest, is_ours: bool) {
        // Half of the capacity is reserved for keys with an absent record.
        if let Some(key) = self.entry(record.key, KEYS_MAX / 2) {
            key.content = Some(record.content);
            key.foreign_ms = (!is_ours).then_some(record.timestamp_ms);
        }
    }

    /// Notes a local record that central has.
    pub fn handle_present(&mut self, record: &Digest) {
        if let Some(key) = self.0.get_mut(&record.key) {
            key.absent = None;
        }
    }

    /// Notes a forwarded record that central lacks. Returns false if no more keys can be tracked.
    pub fn handle_absent(&mut self, record: &Digest) -> bool {
        let absent = (record.offset, record.timestamp_ms, record.content);
        let Some(key) = self.entry(record.key, KEYS_MAX) else {
            return false;
        };
        key.absent = Some(absent);
        key.is_tombstone = record.is_tombstone;
        true
    }

    /// The offsets of absent records that nothing has replaced, in order.
    pub fn missing(&self) -> Vec<i64> {
        let missing = self.0.values().filter_map(|key| {
            let (offset, timestamp_ms, content) = key.absent?;
            let is_replaced = key.content == Some(content) || key.foreign_ms >= Some(timestamp_ms);
            let has_our_value = key.content.is_some() && key.foreign_ms.is_none();
            (!is_replaced && (has_our_value || !key.is_tombstone)).then_some(offset)
        });
        let mut missing: Vec<i64> = missing.collect();
        missing.sort_unstable();
        missing
    }

    fn entry(&mut self, key: u64, keys_max: usize) -> Option<&mut Key> {
        let has_capacity = self.0.len() < keys_max || self.0.contains_key(&key);
        has_capacity.then(|| self.0.entry(key).or_default())
    }
}
