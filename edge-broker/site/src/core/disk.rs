//! The part of the core that tracks this gateway's store: its writes, its usage and its faults.
//!
//! It does no I/O itself. It emits outputs for the storage thread, and handles their results.

mod checkpoint;
mod compacted_quota;
mod damage;
mod expiry;
mod free_space;
mod sweep;
mod usage;
mod waiting;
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
use self::waiting::Search;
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
    /// The number of completed writes that contained entries.
    commits: u64,
    /// The total bytes written to the device.
    device_bytes: u64,
    wear: WearBudget,
    usage: Usage,
    append_bytes_left: Option<u64>,
    /// An early value of `pinned_bytes` and its time, from which the growth rate is estimated.
    first_report: Option<(u64, u64)>,
    bytes_since_report: u64,
    report_wanted: bool,
    space_wait: SpaceWait,
    /// The smallest limit of another member's log, if that is below this store's.
    peer_bytes_max: Option<u64>,
    /// When the deletion of records was last planned to free space on another gateway.
    tightened_at_ms: u64,
    /// The compaction limits last sent to the store.
    compaction: BTreeMap<TopicPartition, CompactTo>,
    compacted: CompactedQuota,
    lookups: Lookups,
    sweeps: Sweeps,
    full: bool,
    /// Whether the full store is causing refusals, or the deletion of records that are still
    /// needed.
    harms: bool,
    /// The bytes that cannot be deleted yet.
    pinned_bytes: u64,
    filesystem_full: bool,
    search: Search,
    /// Whether the filesystem is read-only.
    read_only: bool,
    /// A description of the last loss that was found.
    lost: Option<String>,
    /// Whether start-up found a loss for which the store cannot identify the records.
    has_unnamed_loss: bool,
    /// Whether this is the first start on a copied log, so that any missing records are also
    /// missing at the source.
    is_copy: bool,
    /// The end offsets that the slices must reach. `None` once the check for holes has run.
    ends_at_start: Option<BTreeMap<TopicPartition, i64>>,
}

impl Disk {
    /// Creates the view of a newly opened store, in which everything up to `durable_index` is known
    /// to be durable.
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

    pub fn pinned_bytes(&self) -> u64 {
        self.pinned_bytes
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

    /// Whether the disk is read-only or fails repeatedly.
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
            // After a halt, only a write that is already in flight is completed.
            return writes.retry_at_ms;
        }
        // A lazy write needs no timer while another write is in flight.
        let lazy = writes.queued.lazy_since_ms.filter(|_| !self.is_writing());
        let lazy = lazy.map(|since| since + LAZY_MS);
        let times = [lazy, writes.retry_at_ms, self.space_wait.check_at_ms];
        times.into_iter().flatten().min()
    }
}
