//! Upkeep: schedules the store's background jobs and applies their outcomes.
//!
//! ```text
//! maintain ──> identity file, space, tail ─> outcome of the last job ──> choice ──> worker ─┐
//!                                                │                                          │
//!                                          catalog, gone                    jobs <──────────┘
//! ```
//! One job runs at a time. With a real disk it runs on a thread of its own, so that an append never
//! waits for a slice to be sealed. With the simulated disk it runs inline, so that the seed
//! determines the whole run. Each failure has its own back-off, so a slice that cannot be removed,
//! sealed or copied delays no other work.

mod choice;
mod compaction;
mod gone;
mod held;
mod neighbours;
mod outcome;
mod retention;
mod sweep;
mod worker;

use std::collections::BTreeMap;

use compaction::Compacting;
use gone::Disposal;
use held::Held;
pub use sweep::Sweep;
use sweep::Sweeping;
use worker::Worker;

use crate::catalog::{Catalog, SliceEntry};
use crate::jobs::{Kind, Source};
use crate::pause::Pause;
use crate::{Checkpoint, Disk, DiskError, Maintained, Store, shared};

/// The running job and the pending work.
pub struct Upkeep<D: Disk> {
    background: bool,
    worker: Option<Worker<D>>,
    running: Option<Kind>,
    /// The slices that are waiting to be removed or quarantined.
    gone: Vec<Disposal>,
    checkpoint: Option<Checkpoint>,
    /// Plain files to write, by name.
    pub(crate) files: BTreeMap<&'static str, Vec<u8>>,
    /// The back-off of each kind of work whose last attempt failed.
    pauses: BTreeMap<Kind, Pause>,
    checked_at_ms: u64,
    /// Whether the start offsets or the checkpoint have moved since retention last ran.
    stale: bool,
    pub(crate) compacting: Compacting,
    sweeping: Sweeping,
    pub(crate) held: Held,
    /// Whether compaction has its turn before retention's rewriting. This alternates.
    compaction_first: bool,
    /// The work done since the last call of `maintain`.
    report: Maintained,
}

const POLL_MS: u64 = 200;

impl<D: Disk> Upkeep<D> {
    /// Creates the upkeep state, with no work pending.
    pub fn new(background: bool) -> Upkeep<D> {
        Upkeep {
            background,
            worker: None,
            running: None,
            gone: Vec::new(),
            checkpoint: None,
            files: BTreeMap::new(),
            pauses: BTreeMap::new(),
            checked_at_ms: 0,
            stale: true,
            compacting: Compacting::default(),
            sweeping: Sweeping::default(),
            held: Held::default(),
            compaction_first: false,
            report: Maintained::default(),
        }
    }

    /// Queues a checkpoint to be written, replacing any that is still queued.
    pub fn save_later(&mut self, checkpoint: Checkpoint) {
        self.checkpoint = Some(checkpoint);
    }

    /// Makes retention check again, after the start offsets or the checkpoint have moved.
    pub fn check_again(&mut self) {
        self.stale = true;
    }

    /// Whether work of a kind may be tried now.
    pub(crate) fn may(&self, kind: Kind, now_ms: u64) -> bool {
        self.pauses
            .get(&kind)
            .is_none_or(|pause| pause.is_over(now_ms))
    }

    /// Records a failure of this kind of work, and returns the back-off in milliseconds.
    fn failed(&mut self, kind: Kind, now_ms: u64) -> u64 {
        self.pauses.entry(kind).or_default().failed(now_ms)
    }
}

impl<D: Disk> Store<D> {
    pub(crate) fn do_upkeep(&mut self) -> Maintained {
        let now_ms = self.shared.disk.now_ms();
        if !self.read_only {
            self.maintain_files(now_ms);
        }
        self.collect(false);
        if !self.tail.is_empty() && !self.read_only && self.upkeep.may(Kind::SaveTail, now_ms) {
            let saved = self.save_tail();
            let what = "the end of the log is not copied yet";
            self.note_attempt(Kind::SaveTail, what, &saved, now_ms);
        }
        if !self.read_only {
            self.maintain_shortage(now_ms);
        }
        let mut more = false;
        if self.upkeep.running.is_none()
            && let Some(job) = self.choose(now_ms)
        {
            more = self.start_job(job);
        }
        Maintained {
            more,
            append_bytes_left: self.append_bytes_left(),
            filesystem_full: self.space.filesystem_full(),
            ..std::mem::take(&mut self.upkeep.report)
        }
    }

    /// Retries a failed sync of the identity file, refreshes the free space, and checks that the
    /// journal still exists.
    fn maintain_files(&mut self, now_ms: u64) {
        if !self.identity.is_failed() {
            self.upkeep.pauses.remove(&Kind::SyncIdentity);
        } else if self.identity.sync_is_due(now_ms) && self.upkeep.may(Kind::SyncIdentity, now_ms) {
            let synced = self.sync_identity();
            let what = "the identity file is not synced";
            self.note_attempt(Kind::SyncIdentity, what, &synced, now_ms);
        }
        if now_ms.saturating_sub(self.upkeep.checked_at_ms) >= POLL_MS {
            self.upkeep.checked_at_ms = now_ms;
            self.space.refresh(&self.shared.disk);
            self.check_journal();
        }
    }

    /// Ends a shortage that is over, and saves its start or its end.
    fn maintain_shortage(&mut self, now_ms: u64) {
        if self.space.shortage().is_some() && self.upkeep.running.is_none() {
            // A job may just have changed the free space.
            self.space.refresh(&self.shared.disk);
            self.space.check_relief();
        }
        if !self.space.is_shortage_saved() && self.upkeep.may(Kind::SaveFile, now_ms) {
            let saved = self.space.save_shortage(&self.shared.disk);
            let what = "the file shortage is not up to date";
            self.note_attempt(Kind::SaveFile, what, &saved, now_ms);
        }
    }

    /// Lets small commits go through a journal and into packs from now on, also after a restart.
    /// This writes the version barrier, which makes programs before 0.4 refuse the folder. If the
    /// disk fails, a later call tries again.
    pub fn enable_journal(&mut self) {
        let disk = &self.shared.disk;
        if disk.has_barrier() || self.read_only {
            return;
        }
        let now_ms = disk.now_ms();
        if self.upkeep.may(Kind::WriteBarrier, now_ms) {
            let written = disk.write_barrier();
            let what = "the data folder is not marked for its new format yet";
            self.note_attempt(Kind::WriteBarrier, what, &written, now_ms);
        }
    }

    /// Records the result of work that ran inline rather than as a job.
    fn note_attempt(
        &mut self,
        kind: Kind,
        what: &str,
        result: &Result<(), DiskError>,
        now_ms: u64,
    ) {
        match result {
            Ok(()) => drop(self.upkeep.pauses.remove(&kind)),
            Err(error) => {
                self.free_ballast_if_full(error);
                let wait_ms = self.upkeep.failed(kind, now_ms);
                log::error!("{what}, next try in {wait_ms} ms: {error}");
            }
        }
    }

    /// Whether a job is in progress, whose outcome [`maintain`](Store::maintain) has to collect.
    pub fn is_at_work(&self) -> bool {
        self.upkeep.running.is_some()
    }

    /// Waits for a sync of the identity file that is in progress.
    pub(crate) fn finish_identity_sync(&mut self) {
        if self.upkeep.running == Some(Kind::SyncIdentity) {
            self.collect(true);
        }
    }

    /// Waits for the job in progress; nothing new is begun.
    pub(crate) fn finish_upkeep(&mut self) {
        self.collect(true);
        self.upkeep.worker = None;
    }

    /// The slice created ahead, waiting for it if it is just being created.
    pub(crate) fn take_prepared(&mut self) -> Option<(u64, shared::Held<D>)> {
        if self.next.is_none() && self.upkeep.running == Some(Kind::Prepare) {
            self.collect(true);
        }
        self.next.take()
    }

    pub(crate) fn take_number(&self) -> u64 {
        self.shared.take_number()
    }

    /// Recounts the size of the store's files. The journal is charged to the reserve, so that it
    /// does not look like growth of the log. Sealed slices count with their recorded sizes, because
    /// there can be thousands of them and appends wait for this call.
    pub(crate) fn count_space(&mut self) {
        let journal = self.active.as_ref().and_then(|it| it.journal.as_ref());
        let journal_bytes = journal.map_or(0, |it| it.file_bytes as u64);
        let catalog = self.shared.catalog();
        let sealed = catalog.slices().filter(|slice| slice.sealed());
        let sealed_sizes = sealed
            .map(|slice| (slice.number, slice.file_bytes))
            .collect();
        drop(catalog);
        let used = self.shared.disk.bytes_used_knowing(&sealed_sizes);
        let used = used.saturating_sub(journal_bytes);
        self.space
            .set_used(used.saturating_sub(self.space.ballast_file_bytes()));
    }
}

/// Slices to copy, as the catalog knows them.
pub(crate) fn sources(catalog: &Catalog, slices: &[&SliceEntry]) -> Vec<Source> {
    let numbers = slices.iter().map(|entry| entry.number);
    numbers
        .filter_map(|number| source(catalog, number))
        .collect()
}

/// A slice to copy, as the catalog knows it.
fn source(catalog: &Catalog, number: u64) -> Option<Source> {
    let entry = catalog.get(number)?;
    let mut summary = entry.summary.clone();
    summary.partitions = catalog.parts_of(number);
    Some(Source {
        number,
        summary,
        live: entry.live.clone().map(Box::new),
    })
}
