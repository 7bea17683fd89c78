//! The part of the core that knows this gateway's store: its writes, its usage and its faults.
//!
//! It never touches the disk itself. It asks the storage thread by outputs, and hears the results.

mod checkpoint;
mod compacted_quota;
mod damage;
mod expiry;
mod free_space;
mod sweep;
mod usage;
mod write_queue;

use std::collections::BTreeMap;

use edge_log::{CompactTo, TopicPartition, Usage};

use self::checkpoint::Checkpoints;
use self::compacted_quota::CompactedQuota;
pub use self::compacted_quota::KeysWanted;
pub use self::damage::Loss;
use self::expiry::Lookups;
pub use self::free_space::NO_SPACE;
use self::free_space::SpaceWait;
use self::sweep::Sweeps;
#[cfg(test)]
pub use self::usage::{FILESYSTEM_FULL_FIX, STORE_FULL_FIX};
pub use self::write_queue::Persisted;
use self::write_queue::{LAZY_MS, WriteQueue};
use super::Replica;
use crate::core::wear::WearBudget;
use crate::model::{FREE_BYTES_MIN, Now, Refused};

/// The core's view of its own store.
#[derive(Default)]
pub struct Disk {
    writes: WriteQueue,
    durable_index: u64,
    checkpoints: Checkpoints,
    /// Writes with entries that are done, and all bytes that went to the device.
    commits: u64,
    device_bytes: u64,
    wear: WearBudget,
    usage: Usage,
    append_bytes_left: Option<u64>,
    first_report: Option<(u64, u64)>,
    bytes_since_report: u64,
    report_wanted: bool,
    room: SpaceWait,
    /// The smallest limit of another member's log, if that is below this store's.
    peer_bytes_max: Option<u64>,
    /// When records went for the sake of another gateway.
    tightened_at_ms: u64,
    /// As the store was told last.
    compaction: BTreeMap<TopicPartition, CompactTo>,
    compacted: CompactedQuota,
    lookups: Lookups,
    sweeps: Sweeps,
    full: bool,
    /// Somebody misses what goes, or is refused, because it is full.
    harms: bool,
    kept_bytes: u64,
    filesystem_full: bool,
    /// The filesystem takes no writes.
    read_only: bool,
    /// A description of the last loss that was found.
    lost: Option<String>,
    /// The start has found a loss whose records the store cannot name.
    has_unnamed_loss: bool,
    /// This is the first start on a copy: records that it lacks are missing at its source, too.
    is_copy: bool,
    /// Ends that the slices must reach; taken once that was looked at.
    ends_at_start: Option<BTreeMap<TopicPartition, i64>>,
}

impl Disk {
    /// The store as it was opened: everything up to `durable_index` is surely on it.
    pub fn new(now: Now, durable_index: u64, checkpoint_bytes: usize, replica: &Replica) -> Disk {
        Disk {
            durable_index,
            checkpoints: Checkpoints::at(replica.state.applied_index, checkpoint_bytes),
            wear: WearBudget::new(replica.config.site.wear_gb_per_day, now.mono_ms),
            sweeps: Sweeps::after(&replica.state),
            ..Disk::default()
        }
    }

    pub fn durable_index(&self) -> u64 {
        self.durable_index
    }

    pub fn usage(&self) -> &Usage {
        &self.usage
    }

    pub fn kept_bytes(&self) -> u64 {
        self.kept_bytes
    }

    /// The number of commits, and the bytes that were written to the device.
    pub fn written(&self) -> (u64, u64) {
        (self.commits, self.device_bytes)
    }

    pub fn wear(&self) -> &WearBudget {
        &self.wear
    }

    pub fn wear_mut(&mut self) -> &mut WearBudget {
        &mut self.wear
    }

    pub fn is_read_only(&self) -> bool {
        self.read_only
    }

    pub fn is_filesystem_full(&self) -> bool {
        self.filesystem_full
    }

    /// Whether topics that refuse appends to a full store have to do so now.
    pub fn is_full(&self) -> bool {
        self.full
    }

    /// Whether a checkpoint is being saved, or keys or offsets are being read.
    pub fn has_jobs(&self) -> bool {
        self.checkpoints.saving || self.compacted.is_reading || self.lookups.is_reading
    }

    /// The disk takes no writes.
    pub fn is_broken(&self) -> bool {
        self.read_only || self.writes.failures >= 2
    }

    /// Why an append would be refused now, whatever its topic.
    pub fn refusal(&self, replica: &Replica) -> Option<Refused> {
        if replica.halted.is_some() || self.read_only {
            return Some(Refused::ReadOnly);
        }
        if self.writes.failures >= 2 {
            return Some(Refused::Poisoned {
                retry_after_ms: 1000 << self.writes.failures.saturating_sub(1).min(6),
            });
        }
        if self.filesystem_full {
            return Some(Refused::Full {
                limit: FREE_BYTES_MIN.into(),
            });
        }
        if self.is_stuck() {
            return Some(NO_SPACE);
        }
        None
    }

    /// When the next write or the next query for the store is due.
    pub fn deadline_ms(&self, replica: &Replica) -> Option<u64> {
        let writes = &self.writes;
        if replica.halted.is_some() {
            // Only a write that is out still comes to its end.
            return writes.retry_at_ms;
        }
        // After a write that is out it has no time of its own.
        let lazy = writes.queued.lazy_since_ms.filter(|_| !self.is_writing());
        let lazy = lazy.map(|since| since + LAZY_MS);
        let times = [lazy, writes.retry_at_ms, self.room.check_at_ms];
        times.into_iter().flatten().min()
    }
}
