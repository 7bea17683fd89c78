//! Log compaction (`cleanup.policy=compact`): keeps the newest record of each key and removes the
//! older ones.
//!
//! With `compact,delete` the newest record also expires, but retention handles that.
//!
//! ```text
//! set_compaction ─> due? ─> a round for each share of the keys ─> rewrite
//!
//!      map      in each round, slice by slice: the newest offset of each key   (reads)
//!      measure  in each round, slice by slice: the records that are dead       (reads)
//!      rewrite  neighbours that are dead enough, into one slice                (as retention does)
//! ```
//! This works like Kafka's log cleaner, with three differences:
//!
//! - All partitions share one log, so one map serves them all, and a slice is rewritten for the
//!   space that they free together.
//! - A full map covers a share of the keys across the whole log, rather than all keys in a part of
//!   the log. The rounds collect their dead records for a single rewrite (see `dead`).
//! - The space that a rewrite would free is measured first, because SD cards wear out. It must be
//!   half of a slice, a quarter if the store is half full, or a tenth if it is nearly full.
//!
//! Compaction considers only the slices that retention may remove: those that are sealed, covered
//! by a checkpoint, and older than Raft's window (`storage.raft_window_bytes`). It removes only
//! offsets below the limit that the site sets.
//!
//! The newest record of a key is never removed, unless it is a tombstone (a record without a
//! value). A tombstone is removed once it is older than `delete.retention.ms` and no older record
//! of its key is still stored, not even a dead one. Its age is that of its frame (see `ages`).
//! Kafka instead counts from an earlier cleaning, whose time it has to store in the batch.
//!
//! Records of an aborted transaction supersede nothing and are removed. Records of an open
//! transaction supersede nothing yet. `markers` decides which transaction markers stay.
//!
//! Compaction runs on the upkeep thread, one slice at a time. The plain file `compacted` records
//! how far each partition has been scanned. If it is missing, the partitions are scanned again.

pub mod ages;
pub mod dead;
pub mod filter;
pub mod markers;
pub mod offset_map;
pub mod pass;

use std::collections::BTreeMap;

use kafka_wire::BatchHeader;

/// The limits within which a partition is compacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactTo {
    /// Records from this offset on stay as they are.
    pub below: i64,
    /// A tombstone with an earlier timestamp is eventually removed, even as the newest record of
    /// its key.
    pub delete_before_ms: i64,
    /// Records with a later timestamp stay as they are.
    pub young_after_ms: i64,
    /// The offset at which an open transaction begins, at least `below`. Records from there on
    /// supersede nothing.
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
