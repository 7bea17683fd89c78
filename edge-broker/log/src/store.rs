//! The interface of a store, which one storage thread owns: its operations and its statistics.
//!
//! ```text
//! open     ──> recovery ──> tail        what an earlier process left
//! persist  ──> append ──> newest        frames, one sync
//! maintain ──> upkeep ──> jobs          everything off the append path
//! reader   ──> shared                   reads beside all of that
//! ```

mod append;
mod names;
mod newest;
mod tail;
mod upkeep;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::catalog::Catalog;
use crate::identity::{Identity, IdentityFile, Mark};
use crate::pause::Pause;
use crate::scan::Found;
use crate::shared::{Held, Shared};
use crate::space::DiskSpace;
use crate::stats::Stats;
use crate::{
    Checkpoint, CompactTo, Disk, DiskError, Maintained, PersistError, Reader, StoreConfig,
    TopicPartition, Usage, checkpoint,
};
pub(crate) use names::Names;
pub(crate) use newest::{Active, poison_file};
pub(crate) use tail::Leftover;
pub use upkeep::Sweep;
use upkeep::Upkeep;

/// One store. Every call may block on the disk.
pub struct Store<D: Disk> {
    pub(crate) shared: Arc<Shared<D>>,
    pub(crate) config: StoreConfig,
    pub(crate) identity: IdentityFile,
    pub(crate) active: Option<Active<D>>,
    /// The next slice, which is created in advance.
    pub(crate) next: Option<(u64, Held<D>)>,
    pub(crate) next_sequence: u64,
    /// Whether the next start will use another log. Nothing is appended to this one any more.
    pub(crate) replaced: bool,
    /// A temporary minimum for the size of the Raft window, set by `keep_whole`.
    keep_bytes: u64,
    /// The smallest limit of any store that has the same log.
    site_bytes_max: u64,
    /// Whether entries beyond `bytes_max` are refused.
    is_limit_enforced: bool,
    /// The last write that is surely on the disk.
    pub(crate) durable: Mark,
    pub(crate) checkpoint_index: u64,
    /// The index from which a restart would continue if the newest checkpoint file were lost. Later
    /// frames are therefore kept.
    pub(crate) covered_index: u64,
    /// The newest checkpoint, held until its second file is on the disk. If the first file turns
    /// out to be damaged, this is the only copy.
    pub(crate) uncovered: Option<Checkpoint>,
    /// The folders in which an earlier process's directory entries may not be durable yet.
    pub(crate) names: Names,
    pub(crate) starts: Option<Arc<BTreeMap<TopicPartition, i64>>>,
    pub(crate) stats: Stats,
    pub(crate) space: DiskSpace,
    pub(crate) upkeep: Upkeep<D>,
    /// Frames that recovery found after the durable mark: written again before anything else.
    pub(crate) tail: Vec<Found>,
    /// Slices that hold nothing but frames of `tail`.
    leftovers: Vec<Leftover>,
    /// The backoff before a caller may retry.
    retry: Pause,
    /// Whether the last write found the filesystem read-only. Upkeep is suspended until a write
    /// succeeds, because all of it would fail.
    pub(crate) read_only: bool,
    /// Small commits count this down, and large ones up. At 0 the newest slice gets a journal.
    pub(crate) commits_until_journal: usize,
    scratch: Vec<u8>,
}

/// The delay after which the site retries a checkpoint that could not be written.
const CHECKPOINT_RETRY_MS: u64 = 1000;

/// The result of recovery, from which the store starts.
pub(crate) struct Start<D: Disk> {
    pub disk: D,
    pub catalog: Catalog,
    pub identity: IdentityFile,
    pub active: Option<Active<D>>,
    pub held: Vec<(u64, Held<D>)>,
    pub next_number: u64,
    pub next_sequence: u64,
    pub durable: Mark,
    pub checkpoint: Option<Checkpoint>,
    pub covered_index: u64,
    pub names: Names,
    pub read_only: bool,
}

impl<D: Disk> Store<D> {
    /// The disk that the store is on.
    pub fn disk(&self) -> &D {
        &self.shared.disk
    }

    pub(crate) fn start(start: Start<D>, config: StoreConfig) -> Store<D> {
        let Start {
            disk,
            catalog,
            active,
            held,
            checkpoint,
            covered_index,
            ..
        } = start;
        let space = DiskSpace::new(&disk, &config);
        let upkeep = Upkeep::new(disk.background());
        let shared = Arc::new(Shared::new(
            disk,
            start.identity.current().secret,
            catalog,
            (config.slices_open_max, start.next_number),
        ));
        for (number, slice) in held {
            shared.hold(number, slice);
        }
        let mut store = Store {
            shared,
            config,
            identity: start.identity,
            active,
            next: None,
            next_sequence: start.next_sequence,
            replaced: false,
            keep_bytes: 0,
            site_bytes_max: u64::MAX,
            is_limit_enforced: true,
            durable: start.durable,
            checkpoint_index: checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.index),
            covered_index,
            uncovered: checkpoint.filter(|checkpoint| checkpoint.index > covered_index),
            names: start.names,
            starts: None,
            stats: Stats::default(),
            space,
            upkeep,
            tail: Vec::new(),
            leftovers: Vec::new(),
            retry: Pause::default(),
            read_only: start.read_only,
            commits_until_journal: 0,
            scratch: Vec::new(),
        };
        store.count_space();
        store
    }

    /// Writes a checkpoint. Frames up to its index may be deleted from then on.
    pub fn save_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), PersistError> {
        let mut saved = checkpoint::save(&self.shared.disk, checkpoint);
        if saved == Err(DiskError::Full) {
            self.space.give_up_ballast(&self.shared.disk);
            saved = checkpoint::save(&self.shared.disk, checkpoint);
        }
        let saved = saved.map(|()| checkpoint.data.len() as u64);
        self.note_checkpoint(checkpoint.clone(), saved)
    }

    /// Queues a checkpoint, so that appends need not wait for its two syncs.
    /// [`maintain`](Store::maintain) writes it and reports when it is done. A newer checkpoint
    /// replaces one that is still queued.
    pub fn save_checkpoint_later(&mut self, checkpoint: Checkpoint) {
        self.upkeep.save_later(checkpoint);
    }

    pub(crate) fn note_checkpoint(
        &mut self,
        checkpoint: Checkpoint,
        saved: Result<u64, DiskError>,
    ) -> Result<(), PersistError> {
        // Appends can continue, so this failure does not affect their back-off.
        let bytes = saved.map_err(|error| self.persist_error(&error, CHECKPOINT_RETRY_MS))?;
        let index = checkpoint.index;
        self.note_had_checkpoint();
        if index >= self.checkpoint_index {
            self.checkpoint_index = index;
            self.uncovered = (index > self.covered_index).then_some(checkpoint);
        }
        self.space.grow(bytes);
        self.upkeep.check_again();
        let mut catalog = self.shared.catalog_mut();
        if catalog.last_index < index {
            // A checkpoint from a peer, ahead of this log: the log begins anew after it.
            catalog.first_index = index + 1;
            catalog.last_index = index;
        }
        Ok(())
    }

    fn note_had_checkpoint(&mut self) {
        let identity = self.identity.current();
        if !identity.had_checkpoint {
            let had_checkpoint = true;
            let identity = Identity {
                had_checkpoint,
                ..identity
            };
            self.identity.write(&self.shared.disk, identity);
        }
    }

    /// Queues a plain file to be written whole next to the slices, off the append path. A newer
    /// file of the same name replaces a queued one. Files still queued are written on closing.
    pub fn save_file_later(&mut self, name: &'static str, bytes: Vec<u8>) {
        self.upkeep.files.insert(name, bytes);
    }

    /// Does a bounded amount of the work that is not on the append path: preparing the next slice,
    /// sealing, dropping, rewriting, salvage, and syncing the identity file. Call it at least a few
    /// times a second, even while idle, and again at once if the result has `more` set.
    pub fn maintain(&mut self) -> Maintained {
        self.do_upkeep()
    }

    pub(crate) fn sync_identity(&mut self) -> Result<(), DiskError> {
        self.finish_identity_sync();
        let disk = &self.shared.disk;
        self.stats.time_sync(disk, || self.identity.sync(disk))
    }

    /// Sets the applied start offset of every partition, which is 0 if it has none. Records below
    /// it are dead, and so is every partition that is not listed.
    pub fn set_starts(&mut self, starts: &BTreeMap<TopicPartition, i64>) {
        let starts = Arc::new(starts.clone());
        self.shared.catalog_mut().set_starts(Arc::clone(&starts));
        self.starts = Some(starts);
        self.upkeep.check_again();
    }

    /// Sets the batches that stay in the partitions that are thinned. The others in those ranges
    /// are removed, and only those that a reader may lack give a [`Removal`](crate::Removal).
    pub fn set_kept(&mut self, kept: crate::KeptBatches) {
        self.shared.catalog_mut().set_kept(kept);
        self.upkeep.check_again();
    }

    /// Sets which partitions are compacted, and up to where. Everything below that point must be
    /// committed and applied.
    pub fn set_compaction(&mut self, to: &BTreeMap<TopicPartition, CompactTo>) {
        self.take_compaction(to);
    }

    /// Keeps the newest slices up to this size whole for Raft, even if less is configured, so that
    /// a peer which copies the log can catch up afterwards. 0 restores the configured size.
    pub fn keep_whole(&mut self, bytes: u64) {
        self.keep_bytes = bytes;
        self.upkeep.check_again();
    }

    /// Sets whether [`persist`](Store::persist) refuses entries beyond `bytes_max` (the default). A
    /// writer that stops by itself when [`append_bytes_left`](Store::append_bytes_left) is 0 can
    /// turn this off, so that it can always write the entries which free space.
    pub fn enforce_limit(&mut self, is_enforced: bool) {
        self.is_limit_enforced = is_enforced;
    }

    /// Changes [`StoreConfig::bytes_max`].
    pub fn set_bytes_max(&mut self, bytes_max: u64) {
        self.config.bytes_max = bytes_max;
        self.space.set_limit(&self.config);
        self.upkeep.check_again();
    }

    /// Sets the smallest size limit of any store with the same log. This store then frees dead
    /// records as early as that one must, so that its own file size shows how full that one is. It
    /// still accepts entries up to its own limit.
    pub fn set_site_bytes_max(&mut self, bytes_max: u64) {
        self.site_bytes_max = bytes_max;
        self.upkeep.check_again();
    }

    /// Sets whether appends may use the space that the store itself frees while the filesystem is
    /// below [`StoreConfig::free_bytes_min`]. This is only for a log that no other store has.
    pub fn allow_reuse(&mut self, may_reuse: bool) {
        self.space.allow_reuse(may_reuse);
        self.upkeep.check_again();
    }

    /// The settings of this store with the smallest limit of the site.
    pub(crate) fn smallest_config(&self) -> StoreConfig {
        StoreConfig {
            bytes_max: self.config.bytes_max.min(self.site_bytes_max),
            ..self.config.clone()
        }
    }

    /// The bytes that may still be appended under the smallest limit of the site.
    pub(crate) fn site_bytes_left(&self) -> u64 {
        let left = self
            .smallest_config()
            .append_bytes_left(self.space.bytes_used());
        left.min(self.append_bytes_left())
    }

    /// Size of raft's window.
    pub(crate) fn window_bytes(&self) -> u64 {
        let wanted = self.config.raft_window_bytes.max(self.keep_bytes);
        let bytes_max = self.space.shortage().map_or(u64::MAX, |it| it.peak_bytes);
        wanted.min(bytes_max.min(self.smallest_config().bytes_max) / 4)
    }

    /// Bytes that may still be appended, as in [`Usage`]; cheap.
    pub fn append_bytes_left(&self) -> u64 {
        self.space.append_bytes_left()
    }

    /// The first Raft index that is still stored, as in [`Usage`]. This call is cheap.
    pub fn first_index(&self) -> u64 {
        self.shared.catalog().first_index
    }

    /// Returns the store's statistics. It visits every slice, so it is too slow for the append
    /// path.
    pub fn usage(&self) -> Usage {
        let disk = &self.shared.disk;
        let compacting = self.is_compacting();
        let catalog = self.shared.catalog();
        let (protected, held) = (self.protected_numbers(&catalog), &self.upkeep.held);
        Usage {
            bytes_used: self.space.bytes_used(),
            bytes_max: self.config.bytes_max,
            append_bytes_left: self.append_bytes_left(),
            own_bytes_left: self.space.own_bytes_left(),
            free_bytes: disk.free_bytes(),
            filesystem_full: self.space.filesystem_full(),
            reuses_space: self.space.may_reuse(),
            shortage: self.space.shortage(),
            debt_bytes: self.space.debt_bytes(),
            ballast: self.space.has_ballast(),
            slices: catalog.infos(|entry| !protected.contains(&entry.number) && !held.hides(entry)),
            device_bytes_written: disk.device_bytes(),
            entry_bytes_written: self.stats.entry_bytes_written,
            syncs: self.stats.syncs,
            sync_times: self.stats.sync_times.percentiles(),
            poisoned_slices: self.stats.poisoned_slices,
            poisoned: self.retry.is_failing(),
            quarantined: disk
                .list_files("quarantine")
                .map_or(0, |names| names.len() as u64),
            compacting,
            compacted: self.compacted(),
            window_bytes: self.window_bytes(),
            first_index: catalog.first_index,
            closing: self.is_closing(&catalog),
        }
    }

    /// Returns a reader that can run concurrently with the writer.
    pub fn reader(&self) -> Reader<D> {
        Reader::new(Arc::clone(&self.shared))
    }

    /// Syncs the store, records a clean shutdown, and closes it.
    pub fn close(mut self) {
        self.finish_upkeep();
        self.erase_journal();
        for (name, bytes) in std::mem::take(&mut self.upkeep.files) {
            if let Err(error) = self.shared.disk.replace_file(name, &bytes) {
                log::warn!("file `{name}` is not written: {error}");
            }
        }
        let identity = Identity {
            clean: true,
            ..self.identity.current()
        };
        self.identity.write(&self.shared.disk, identity);
        if let Err(error) = self.sync_identity() {
            log::error!("the log cannot be marked as cleanly stopped: {error}");
        }
    }
}
