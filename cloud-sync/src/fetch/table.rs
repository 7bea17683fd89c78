//! The newest committed value of each key in a partition.
//!
//! ```text
//! offset  0 a=1    1 b=1 by 7    2 a=2 by 7    3 7 commits    4 a=3 by 8    5 8 aborts
//! a       1        1             1             2              2             2
//! ```
//! Here 7 and 8 are transactional producers. Their commit and abort markers decide which records
//! count. The broker's last stable offset is not used, because it stands still while any
//! transaction is open, so one hanging producer would block every reader.
//!
//! This module does no I/O. [`super::catch_up`] fetches the batches.

use std::collections::HashMap;

use kafka_wire::{BatchError, DECOMPRESSED_BYTES_MAX, RecordBatch};

/// Values by key, as far as the partition was read.
#[derive(Debug, Default)]
pub(crate) struct Table {
    prefix: Vec<u8>,
    next_offset: Option<i64>,
    values: HashMap<Vec<u8>, Value>,
    /// The records of open transactions, by producer id.
    open: HashMap<i64, Vec<(Vec<u8>, Value)>>,
}

/// The offset and value of a record. `bytes` is `None` for a tombstone.
#[derive(Debug)]
struct Value {
    offset: i64,
    bytes: Option<Vec<u8>>,
}

impl Table {
    /// A table of the keys that begin with `prefix`; nothing is read yet.
    pub fn new(prefix: &str) -> Self {
        Self {
            prefix: prefix.into(),
            ..Self::default()
        }
    }

    /// The newest committed value of a key.
    pub fn get(&self, key: &str) -> Option<&[u8]> {
        self.values.get(key.as_bytes())?.bytes.as_deref()
    }

    /// Returns the offset to read next, or `None` before the first batch.
    pub fn next_offset(&self) -> Option<i64> {
        self.next_offset
    }

    /// Whether an open transaction has written to one of the keys.
    pub fn has_open_transaction(&self) -> bool {
        !self.open.is_empty()
    }

    /// Forgets everything that was read.
    pub fn clear(&mut self) {
        *self = Self {
            prefix: std::mem::take(&mut self.prefix),
            ..Self::default()
        };
    }

    /// Applies the batches fetched from offset `from`, and returns the next offset.
    pub fn handle_batches(
        &mut self,
        batches: &[RecordBatch],
        from: i64,
    ) -> Result<i64, BatchError> {
        let mut next = from;
        for batch in batches {
            self.handle_batch(batch, next)?;
            next = batch.next_offset();
            self.next_offset = Some(next);
        }
        Ok(next)
    }

    fn handle_batch(&mut self, batch: &RecordBatch, from: i64) -> Result<(), BatchError> {
        let header = batch.header();
        if header.is_control() {
            if let Some(commits) = batch
                .marker_commits()
                .filter(|_| header.base_offset >= from)
            {
                self.handle_marker(header.producer_id, commits);
            }
            return Ok(());
        }
        for record in batch.decompress(DECOMPRESSED_BYTES_MAX)?.views() {
            let record = record?;
            if record.offset < from {
                continue; // a broker gives whole batches
            }
            if let Some(key) = record.key.filter(|key| key.starts_with(&self.prefix)) {
                let value = Value {
                    offset: record.offset,
                    bytes: record.value.map(<[u8]>::to_vec),
                };
                if header.is_transactional() {
                    let records = self.open.entry(header.producer_id).or_default();
                    records.push((key.to_vec(), value));
                } else {
                    self.insert_if_newer(key.to_vec(), value);
                }
            }
        }
        Ok(())
    }

    fn handle_marker(&mut self, producer_id: i64, commits: bool) {
        let records = self.open.remove(&producer_id).unwrap_or_default();
        if commits {
            for (key, value) in records {
                self.insert_if_newer(key, value);
            }
        }
    }

    fn insert_if_newer(&mut self, key: Vec<u8>, value: Value) {
        let current = self.values.get(&key);
        if current.is_none_or(|current| current.offset < value.offset) {
            self.values.insert(key, value);
        }
    }
}

#[cfg(test)]
mod tests;
