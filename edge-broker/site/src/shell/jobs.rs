//! The queue of the storage thread, and the jobs in it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Condvar};
use std::time::Duration;

use bytes::Bytes;
use edge_log::{
    Checkpoint, CompactTo, Disk, DiskError, Entry, Import, PersistError, ReadError, TopicPartition,
};
use smol::channel::Sender;

use crate::core::copy::Copier;
use crate::core::{Fetch, PersistJob};
use crate::shell::lock::Mutex;

/// A job from the site thread.
pub(crate) enum Job {
    Persist {
        job: Arc<PersistJob>,
        /// Whether entries beyond the store's size limit are refused.
        is_limit_enforced: bool,
    },
    Checkpoint(Checkpoint),
    Starts(BTreeMap<TopicPartition, i64>),
    Kept(edge_log::KeptBatches),
    Compaction(BTreeMap<TopicPartition, CompactTo>),
    Sweep(edge_log::Sweep),
    Fetch(Fetch),
    /// Writes these proposals to the spool.
    Spool(Vec<Bytes>),
    /// Reads the spooled proposals that follow this number.
    ReadSpool(u64),
    /// Reads the spooled proposals after this number, up to about this many bytes, for a reader
    /// outside the core.
    ReadSpoolFor(u64, usize, Sender<Result<Vec<Bytes>, ReadError>>),
    /// Removes the proposals up to this number from the spool, because they are in the log.
    ForgetSpool(u64),
    /// Stores the remaining wear budget, in bytes.
    WearNote(i64),
    /// Sets how many bytes at the end of the log stay intact for Raft.
    KeepWhole(u64),
    /// The new `bytes_max` of the store.
    Limit(u64),
    /// The smallest `bytes_max` in the site has changed.
    SiteLimit(u64),
    /// Sets whether the store may reuse its own space while the filesystem is short of it.
    Reuse(bool),
    /// Imports another log, starting after the first index and reaching at least the second.
    Import(u64, u64, Sender<ImportJob>),
    /// Finishes a complete import by saving its checkpoint.
    EndImport(Checkpoint, Sender<Result<(), PersistError>>),
    Report,
    Stop,
}

/// The storage thread's queue. It needs no limit, because the core has at most one persist, one
/// checkpoint and one report outstanding.
#[derive(Default)]
pub(crate) struct Jobs {
    queue: Mutex<VecDeque<Job>>,
    wake: Condvar,
}

impl Jobs {
    pub fn post(&self, job: Job) {
        let mut queue = self.queue.lock();
        match job {
            // An append never waits behind housekeeping.
            Job::Persist { .. } => queue.push_front(job),
            // Only the newest start offsets matter.
            Job::Starts(_) => {
                queue.retain(|other| !matches!(other, Job::Starts(_)));
                queue.push_back(job);
            }
            Job::Compaction(_) => {
                queue.retain(|other| !matches!(other, Job::Compaction(_)));
                queue.push_back(job);
            }
            _ => queue.push_back(job),
        }
        drop(queue);
        self.wake.notify_one();
    }

    pub fn take(&self, wait: Duration) -> Option<Job> {
        let mut queue = self.queue.lock();
        if queue.is_empty() && !wait.is_zero() {
            queue = match self.wake.wait_timeout(queue, wait) {
                Ok((queue, _)) => queue,
                Err(poisoned) => poisoned.into_inner().0,
            };
        }
        queue.pop_front()
    }
}

/// The state machine and the destination of a log copy that is ready to begin.
pub(crate) type ImportJob = (Copier, Box<dyn LogImport>);

/// Writes a copied log into a store. The trait hides the type of the disk.
pub(crate) trait LogImport: Send {
    fn set_starts(&mut self, starts: &BTreeMap<TopicPartition, i64>);
    fn add(&mut self, entries: Vec<Entry>) -> Result<(), DiskError>;
    fn enable_packs(&mut self) -> Result<(), DiskError>;
    fn close(&mut self) -> Result<(), DiskError>;
}

impl<D: Disk> LogImport for Import<D> {
    fn set_starts(&mut self, starts: &BTreeMap<TopicPartition, i64>) {
        Import::set_starts(self, starts);
    }

    fn add(&mut self, entries: Vec<Entry>) -> Result<(), DiskError> {
        Import::add(self, entries)
    }

    fn enable_packs(&mut self) -> Result<(), DiskError> {
        Import::enable_packs(self)
    }

    fn close(&mut self) -> Result<(), DiskError> {
        Import::close(self)
    }
}
