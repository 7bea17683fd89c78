//! Remembers local records that lie before the window, as far as bounded memory allows.

use std::collections::{HashMap, HashSet};

use super::Digest;

/// The local records just before the scope.
///
/// Reading at central cannot start at an exact record, so some of these records are read there too.
/// They must not be mistaken for duplicates of equal records within the scope.
#[derive(Debug, Default)]
pub(super) struct Earlier {
    /// The hashes of content and timestamp.
    stamped: HashSet<u64>,
    /// For each content hash, the number of records not yet found at central.
    contents: HashMap<u64, u32>,
}

impl Earlier {
    pub fn add(&mut self, record: &Digest) {
        self.stamped.insert(record.stamped());
        *self.contents.entry(record.content).or_default() += 1;
    }

    /// Whether an earlier record has the same content and timestamp as `record`.
    pub fn has(&self, record: &Digest) -> bool {
        self.stamped.contains(&record.stamped())
    }

    /// Uses up one record with this content; false if none is left.
    pub fn take(&mut self, content: u64) -> bool {
        let left = self.contents.get_mut(&content).filter(|left| **left > 0);
        left.map(|left| *left -= 1).is_some()
    }
}

/// A uniform sample of the records that have left the window, by content and timestamp.
///
/// A gateway restored from a backup resends its whole backlog, so a duplicate can be far from its
/// original.
#[derive(Debug, Default)]
pub(super) struct Sample {
    offsets: HashMap<u64, i64>,
    records_max: usize,
    /// A record is sampled if its hash has none of these bits set.
    mask: u64,
}

impl Sample {
    pub fn new(records_max: usize) -> Self {
        Self {
            records_max,
            ..Self::default()
        }
    }

    pub fn add(&mut self, record: &Digest) {
        if record.stamped() & self.mask == 0 {
            self.offsets.insert(record.stamped(), record.offset);
        }
        if self.offsets.len() > self.records_max {
            let mask = self.mask << 1 | 1;
            self.offsets.retain(|hash, _| hash & mask == 0);
            self.mask = mask;
        }
    }

    /// Removes the record with the same content and timestamp from the sample, and returns its
    /// offset.
    pub fn take(&mut self, record: &Digest) -> Option<i64> {
        self.offsets.remove(&record.stamped())
    }

    /// Whether the sample has never been thinned out.
    pub fn is_complete(&self) -> bool {
        self.mask == 0
    }
}
