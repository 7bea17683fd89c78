//! Chooses the next upkeep job: the most urgent one that is not backing off.
//!
//! `upkeep` calls this whenever no job is running. `retention` and `compaction` choose the slices
//! for their own jobs.

use super::source;
use crate::catalog::{Catalog, SliceEntry};
use crate::jobs::{Job, Kind, Source};
use crate::{Disk, Store, journal};

/// The next slice is created once this share of the newest one is used, in percent.
const PREPARE_AT_PERCENT: u64 = 25;

impl<D: Disk> Store<D> {
    /// The most urgent job of those that may be tried now.
    pub(super) fn choose(&mut self, now_ms: u64) -> Option<Job> {
        self.refresh_holds(now_ms);
        if let Some(checkpoint) = self.upkeep.checkpoint.take() {
            return Some(Job::Checkpoint(checkpoint));
        }
        if self.read_only || self.replaced {
            return None;
        }
        if self.identity.sync_is_due(now_ms) && !self.identity.is_failed() {
            self.identity.begin_sync();
            return Some(Job::SyncIdentity);
        }
        if self.upkeep.may(Kind::Prepare, now_ms) && self.next_slice_is_due() {
            return Some(Job::Prepare {
                number: self.take_number(),
            });
        }
        if let Some(checkpoint) = &self.uncovered
            && self.upkeep.may(Kind::Checkpoint, now_ms)
        {
            return Some(Job::CopyCheckpoint(checkpoint.clone()));
        }
        if !self.names.are_synced() && self.upkeep.may(Kind::SyncNames, now_ms) {
            let slices = self.names.next();
            return Some(Job::SyncNames { slices });
        }
        if self.upkeep.may(Kind::SaveFile, now_ms)
            && let Some((name, bytes)) = self.upkeep.files.pop_first()
        {
            return Some(Job::SaveFile { name, bytes });
        }
        // An uncopied tail lies in slices whose indexes do not list it. Sealing or copying those
        // slices now would lose it.
        let is_tail_saved = self.tail.is_empty();
        if is_tail_saved && let Some(job) = self.close_slice(now_ms) {
            return Some(job);
        }
        // A slice that has left the catalog takes space that no report explains. If such slices
        // piled up, retention would give up more and more records in their place.
        if let Some(job) = self.next_disposal(now_ms) {
            return Some(job);
        }
        // This comes after the removal of old journals. Otherwise a series of quick restarts would
        // fill the store with one journal per start.
        if self.upkeep.may(Kind::CreateJournal, now_ms)
            && let Some(job) = self.journal_wanted()
        {
            return Some(job);
        }
        let may_drop = is_tail_saved && self.names.are_synced();
        if may_drop && self.upkeep.stale {
            self.upkeep.stale = false;
            self.drop_dead();
        }
        let job = self.next_disposal(now_ms);
        job.or_else(|| {
            let may_rewrite = may_drop && self.upkeep.may(Kind::Rewrite, now_ms);
            may_rewrite.then(|| self.next_rewrite(now_ms)).flatten()
        })
    }

    /// Retention and compaction take turns, and a sweep comes last.
    fn next_rewrite(&mut self, now_ms: u64) -> Option<Job> {
        self.upkeep.compaction_first = !self.upkeep.compaction_first;
        if self.upkeep.compaction_first
            && let Some(job) = self.next_compaction(now_ms)
        {
            return Some(job);
        }
        if let Some(job) = self.rewrite_mostly_dead() {
            self.upkeep.compacting.disturb();
            return Some(job);
        }
        let job = self.next_compaction(now_ms);
        job.or_else(|| self.next_sweep_job())
    }

    /// Copies a slice that is not to be trusted, or seals one that was filled.
    fn close_slice(&mut self, now_ms: u64) -> Option<Job> {
        if let Some(source) = self.untrusted(now_ms) {
            return Some(Job::Rescue {
                source,
                number: self.take_number(),
            });
        }
        let may_seal = self.upkeep.may(Kind::Seal, now_ms);
        may_seal.then(|| self.next_seal()).flatten()
    }

    /// Whether to create the next slice now. A store that has just filled one slice may fill
    /// another before the first is sealed, so preparing then takes priority over sealing.
    fn next_slice_is_due(&self) -> bool {
        let Some(active) = self.active.as_ref().filter(|_| self.next.is_none()) else {
            return false;
        };
        let used_percent = active.stored_bytes * 100 / self.space.slice_bytes();
        let catalog = self.shared.catalog();
        used_percent >= PREPARE_AT_PERCENT || catalog.slices().any(|e| self.needs_sealing(e))
    }

    /// The newest slice gets a journal once its commits have turned out to be small.
    fn journal_wanted(&self) -> Option<Job> {
        let disk = &self.shared.disk;
        let active = self.active.as_ref().filter(|it| it.journal.is_none())?;
        let blocks = journal::blocks(disk, &self.config);
        let bytes = (blocks * disk.block_bytes()) as u64;
        let is_useful =
            self.commits_until_journal == 0 && active.stored_bytes < self.space.slice_bytes();
        let fits = || self.space.refuses(2 * bytes).is_none() && !self.space.filesystem_full();
        (disk.has_barrier() && is_useful && fits()).then_some(Job::CreateJournal {
            number: active.number,
            blocks,
        })
    }

    /// Picks an untrusted slice to rescue, and stops writing to it. Slices that are backing off are
    /// skipped, so that they do not delay others.
    fn untrusted(&mut self, now_ms: u64) -> Option<Source> {
        let catalog = self.shared.catalog();
        let is_due = |entry: &&SliceEntry| entry.copy_pause.is_over(now_ms);
        let number = catalog
            .slices()
            .filter(is_due)
            .find(|entry| !entry.trusted() && !self.has_original_on_disk(entry))?
            .number;
        let source = source(&catalog, number);
        drop(catalog);
        self.active.take_if(|active| active.number == number);
        source
    }

    /// Whether a slice is filled but not yet sealed.
    fn needs_sealing(&self, entry: &SliceEntry) -> bool {
        let active = self.active.as_ref().map(|active| active.number);
        !entry.sealed() && Some(entry.number) != active
    }

    /// Whether slices are being closed or removed, or are waiting for that.
    pub(crate) fn is_closing(&self, catalog: &Catalog) -> bool {
        let upkeep = &self.upkeep;
        let is_busy = upkeep.running.is_some() || upkeep.stale || !upkeep.gone.is_empty();
        let awaits_second_copy = self.uncovered.is_some();
        is_busy || awaits_second_copy || catalog.slices().any(|entry| self.needs_sealing(entry))
    }

    /// Returns a job that seals the oldest trusted slice that is filled but not sealed.
    fn next_seal(&self) -> Option<Job> {
        let catalog = self.shared.catalog();
        let entry = catalog
            .slices()
            .find(|e| self.needs_sealing(e) && e.trusted())?;
        let index = entry.live.clone()?;
        let summary = Box::new(entry.summary.clone());
        Some(Job::Seal {
            number: entry.number,
            summary,
            index: Box::new(index),
        })
    }
}
