//! `cleanup.policy=compact`: of each key the newest record stays, the older ones go.
//!
//! With `compact,delete` the newest one expires as well. That is retention's business.
//!
//! ```text
//! set_compaction ─> due? ─> a round for each share of the keys ─> rewrite
//!
//!      map      in each round, slice by slice: the newest offset of each key   (reads)
//!      measure  in each round, slice by slice: the records that are dead       (reads)
//!      rewrite  neighbours that are dead enough, into one slice                (as retention does)
//! ```
//! As Kafka's log cleaner works, with three differences. The log is one for all partitions, so one
//! map serves them all, and a slice is rewritten for what all of them free. A map that is full
//! covers a share of the keys of the whole log, not all keys of a part of it, and the rounds
//! collect their dead records for one rewriting (`dead`). And what a rewriting frees is measured
//! first, because cards wear: half of a slice is worth it, or a tenth if the store is nearly full.
//!
//! Only slices that retention may take are looked at: sealed, covered by a checkpoint, below raft's
//! window (`storage.raft_window_bytes`). Only offsets below the site's limit go.
//!
//! The newest record of a key never goes, unless it is a tombstone (a record without a value). That
//! one goes when it is older than `delete.retention.ms` and nothing older of its key is there any
//! more, not even a dead record. Its age is that of its frame (`ages`). Kafka counts from an
//! earlier cleaning, and has to note in the batch when that was.
//!
//! Records of an aborted transaction replace nothing, and go. Those of an open one replace nothing
//! yet. `markers` says which markers of transactions stay.
//!
//! It all runs on the upkeep's thread, a slice at a time. How far partitions were looked at is in
//! the plain file `compacted`; without it they are looked at once more.

pub mod ages;
pub mod dead;
pub mod filter;
pub mod markers;
pub mod offset_map;
pub mod pass;

use std::collections::BTreeMap;

use kafka_wire::BatchHeader;

/// Up to where a partition is compacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactTo {
    /// Records from this offset on stay as they are.
    pub below: i64,
    /// A null value older than this, the newest of its key, goes in the end.
    pub delete_before_ms: i64,
    /// Records with a later timestamp stay as they are.
    pub young_after_ms: i64,
    /// Records from this offset on replace nothing: a transaction is open there. At least `below`.
    pub stable_end: i64,
    /// Aborted transactions: the offset of the marker, by producer id and first offset.
    pub aborted: BTreeMap<(i64, i64), i64>,
}

impl CompactTo {
    /// Compacts up to an offset, in a partition without transactions; every tombstone stays.
    pub fn below(below: i64) -> CompactTo {
        CompactTo {
            below,
            delete_before_ms: i64::MIN,
            young_after_ms: i64::MAX,
            stable_end: i64::MAX,
            aborted: BTreeMap::new(),
        }
    }

    /// Whether a batch holds records of an aborted transaction.
    fn is_aborted(&self, batch: &BatchHeader) -> bool {
        let (producer_id, offset) = (batch.producer_id, batch.base_offset);
        let mut earlier = self.aborted.range((producer_id, 0)..=(producer_id, offset));
        batch.is_transactional() && earlier.next_back().is_some_and(|(_, end)| offset < *end)
    }
}
