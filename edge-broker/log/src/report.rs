//! The reports that a store returns: the result of recovery, its usage, and the work that it has
//! done.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Checkpoint, HardState, PersistError, TopicPartition};

/// The result of opening a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// This incarnation's id, and its raft id.
    pub store_id: u64,
    /// The previous store id, if this open began a new incarnation. That happens if something below
    /// the durable mark was lost, or if there were slices but no identity file. The term in
    /// `hard_state` is then one higher, and its vote is empty.
    pub previous_store_id: Option<u64>,
    /// How many times the store has been opened, including this time.
    pub boot_count: u64,
    /// Raft's hard state; `commit` never exceeds `last_index`.
    pub hard_state: HardState,
    /// The newest intact checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// First index that [`Reader::entries`](crate::Reader::entries) has.
    pub first_index: u64,
    /// Last index in the log; `first_index - 1` when there is none.
    pub last_index: u64,
    /// The last index that is surely on the disk. What follows was written before a crash and
    /// may never have been synced: nobody may rely on it before the next persist succeeded.
    pub proven_index: u64,
    /// (first index, term) of each run of one term, from `first_index` on.
    pub terms: Vec<(u64, u64)>,
    /// Frames that were durable and are gone.
    pub lost: Vec<LostRange>,
    /// The paths of the damaged slices and checkpoints that were quarantined.
    pub quarantined: Vec<String>,
    /// Whether the filesystem is read-only. Existing data is served, but nothing can be made
    /// durable.
    pub read_only: bool,
    /// Whether the store had been shut down cleanly.
    pub clean: bool,
    /// Slices found.
    pub slices: usize,
}

/// A range of durable entries that was lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostRange {
    /// First raft index. 0 means unknown.
    pub first_index: u64,
    /// Last raft index. 0 means unknown.
    pub last_index: u64,
    /// (partition, first offset, last offset) of what was in it, as far as known.
    pub partitions: Vec<(TopicPartition, i64, i64)>,
    /// A description of the cause.
    pub cause: String,
}

/// The result of one [`persist`](crate::Store::persist).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Durable {
    /// The durable mark: every write up to this one is on the disk.
    pub sequence: u64,
    /// The last durable raft index.
    pub last_index: u64,
    /// Bytes handed to the device, as the disk counts them.
    pub device_bytes: u64,
    /// How long the syncs took.
    pub sync_us: u64,
    /// Bytes that may still be appended, as in [`Usage`].
    pub append_bytes_left: u64,
}

/// The result of one [`maintain`](crate::Store::maintain).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Maintained {
    /// Slices sealed.
    pub sealed: u32,
    /// Slices dropped, all their records being dead.
    pub dropped: u32,
    /// Slices rewritten without their dead records.
    pub rewritten: u32,
    /// Damage found and salvaged since the last call.
    pub lost: Vec<LostRange>,
    /// Folders moved aside since the last call.
    pub quarantined: Vec<String>,
    /// Checkpoints written since the last call, by index, or why one was not.
    pub checkpoints: Vec<(u64, Result<(), PersistError>)>,
    /// There is more to do; call again soon.
    pub more: bool,
    /// Bytes that may still be appended, as in [`Usage`].
    pub append_bytes_left: u64,
    /// Whether the filesystem is below its minimum of free space, or has reported that it is full.
    pub filesystem_full: bool,
}

/// One partition's part of a slice; stored with the slice's index, in this order of fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSpan {
    /// The partition.
    pub partition: TopicPartition,
    /// Offset of its first record in the slice.
    pub first_offset: i64,
    /// Offset after its last record in the slice.
    pub next_offset: i64,
    /// Bytes of its batches.
    pub bytes: u64,
    /// Latest timestamp.
    pub max_timestamp_ms: i64,
}

/// One slice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SliceInfo {
    /// The slice's number, the name of its folder.
    pub number: u64,
    /// The size of the slice's files.
    pub bytes: u64,
    /// First raft index in it.
    pub first_index: u64,
    /// Last raft index in it.
    pub last_index: u64,
    /// Latest timestamp of a record in it.
    pub max_timestamp_ms: i64,
    /// The slice's part of each partition.
    pub partitions: Vec<PartitionSpan>,
    /// Whether the slice is closed for good, with its index stored.
    pub sealed: bool,
    /// Whether a sync of the slice failed, so that it is never written again.
    pub poisoned: bool,
    /// Whether the slice is damaged or poisoned. Its contents are being copied, and anything
    /// missing is reported as lost.
    pub rescuing: bool,
    /// Whether retention may remove the slice: it is older than the Raft window, and recovery does
    /// not need it.
    pub droppable: bool,
}

/// When space is low, a slice is rewritten if this percentage of its bytes is dead. A slice holds
/// many topics, so it is seldom entirely dead.
const DEAD_PERCENT_LOW_SPACE: u64 = 15;

/// Whether a slice has enough dead batch bytes to be reclaimed once free space falls below
/// [`crate::StoreConfig::wanted_bytes`].
pub(crate) fn is_worth_rewriting(live_bytes: u64, all_bytes: u64) -> bool {
    let dead_bytes = all_bytes.saturating_sub(live_bytes);
    live_bytes == 0 || dead_bytes * 100 >= all_bytes * DEAD_PERCENT_LOW_SPACE
}

/// The minimum disk space that `bytes` of batches take, in a slice that stores `all_bytes` of
/// batches in `file_bytes`.
pub(crate) fn packed_bytes(bytes: u64, all_bytes: u64, file_bytes: u64) -> u64 {
    match file_bytes < all_bytes {
        true => (u128::from(bytes) * u128::from(file_bytes)).div_ceil(all_bytes.into()) as u64,
        false => bytes,
    }
}

impl SliceInfo {
    /// The bytes of all its batches.
    pub fn batch_bytes(&self) -> u64 {
        self.partitions.iter().map(|span| span.bytes).sum()
    }

    /// The disk space that `bytes` of the slice's batches take, which is less if they are packed.
    pub fn packed_bytes(&self, bytes: u64) -> u64 {
        packed_bytes(bytes, self.batch_bytes(), self.bytes)
    }

    /// The batch bytes that the store would free when space is low, if `live_bytes` of this slice
    /// were still live. That is all dead bytes, or 0 if they are too few to justify a rewrite.
    pub fn freed_bytes(&self, live_bytes: u64) -> u64 {
        let all_bytes = self.batch_bytes();
        match is_worth_rewriting(live_bytes, all_bytes) {
            true => all_bytes.saturating_sub(live_bytes),
            false => 0,
        }
    }
}

/// The sizes of a store whose filesystem is below its minimum of free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The store's size at the start of the shortage, or the size that it has grown to since.
    pub peak_bytes: u64,
    /// The size that the store may have, which is more only while a small store may grow.
    pub limit_bytes: u64,
}

/// The space usage and statistics of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The total size of the store's files.
    pub bytes_used: u64,
    /// The store's size limit.
    pub bytes_max: u64,
    /// Bytes that may still be appended before the site must refuse or drop records. This excludes
    /// the space reserved for one rewrite, for checkpoints and for control entries. 0 means full.
    pub append_bytes_left: u64,
    /// The bytes left for appends under the store's own limit alone, however little the filesystem
    /// has left.
    pub own_bytes_left: u64,
    /// Free on the filesystem.
    pub free_bytes: u64,
    /// Whether the filesystem is below its minimum of free space, or has reported that it is full,
    /// so that nothing can be appended.
    pub filesystem_full: bool,
    /// Whether appends may use the space that the store frees in a shortage.
    pub reuses_space: bool,
    /// The current shortage of a store that reuses space.
    pub shortage: Option<Shortage>,
    /// The bytes that the store has to free before the filesystem lets it append again.
    pub debt_bytes: u64,
    /// The ballast file is in place.
    pub ballast: bool,
    /// Every slice, oldest first.
    pub slices: Vec<SliceInfo>,
    /// Written to the device since the store was opened.
    pub device_bytes_written: u64,
    /// Payload appended since the store was opened.
    pub entry_bytes_written: u64,
    /// Syncs since the store was opened.
    pub syncs: u64,
    /// The durations of recent syncs.
    pub sync_times: crate::Percentiles,
    /// Slices that were poisoned since the store was opened.
    pub poisoned_slices: u64,
    /// Whether the last sync failed, and no new slice could be written and verified since.
    pub poisoned: bool,
    /// Folders in quarantine.
    pub quarantined: u64,
    /// Compaction is at work or about to be, and may free space.
    pub compacting: bool,
    /// The offset up to which compaction has scanned each partition.
    pub compacted: BTreeMap<TopicPartition, i64>,
    /// The newest slices up to this size are not compacted.
    pub window_bytes: u64,
    /// The first Raft index that is still stored.
    pub first_index: u64,
    /// Whether slices are being closed or removed, or are waiting for that, which will free space.
    pub closing: bool,
}

/// The records that retention and compaction removed from a partition since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removal {
    /// How often records were removed.
    pub times: u64,
    /// The last frame that may have lost records.
    pub last_index: u64,
}
