//! Remembers local records that lie before the window, as far as bounded memory allows.

use std::collections::{HashMap, HashSet};

use super::Digest;

/// The local records just before the scope.
///
/// Central cannot be entered at an exact record, so some of them are read, too. They must not pass
/// for copies of equal records within the scope.
#[derive(Debug, Default)]
pub(super) struct Earlier {
    stamped: HashSet<u64>,
    /// The number of records with each content that central has not shown yet.
    contents: HashMap<u64, u32>,
}

impl Earlier {
    pub fn add(&mut self, record: &Digest) {
        self.stamped.insert(record.stamped());
        *self.contents.entry(record.content).or_default() += 1;
    }

    /// Whether one of them has this content and timestamp.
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
/// A restored folder sends its whole backlog again, so a copy can be far from its original.
#[derive(Debug, Default)]
pub(super) struct Sample {
    offsets: HashMap<u64, i64>,
    records_max: usize,
    /// A record is kept if its hash has none of these bits.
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

    /// The offset of the record with this content and timestamp, which leaves the sample.
    pub fn take(&mut self, record: &Digest) -> Option<i64> {
        self.offsets.remove(&record.stamped())
    }

    /// Whether every record was kept.
    pub fn is_complete(&self) -> bool {
        self.mask == 0
    }
}
