//! The write that is out, and what happens when it fails: it is repeated until it works.
//!
//! The kernel turns the filesystem of a failing card read-only. Then a write is tried each second.
//! Readers, live QoS 0 and the forwarder go on with what is there, also after a restart.

use std::sync::Arc;

use edge_log::{Entry, HardState, PersistError};

use super::disk::FILESYSTEM_FULL_FIX;
use super::{Message, Output, PersistJob, SiteCore};
use crate::model::{Now, Refused};

const FAILING_FIX: &str = "check the card and its power supply; replace the card if it goes on";

const READ_ONLY: &str = "the filesystem is read-only; what is there is served";

const READ_ONLY_FIX: &str = "copy the data folder to another disk now: the system does this when a \
                             card fails; then replace the card, or check the filesystem (fsck) \
                             before it is mounted for writing";

/// A disk that is full or read-only is asked again this often.
const FULL_RETRY_MS: u64 = 1000;

/// Entries that raft wants on disk, and messages that wait for them.
#[derive(Default)]
pub(super) struct Persisting {
    pub(super) number: u64,
    pub(super) flying: Option<Flying>,
    pub(super) flying_since_ms: u64,
    pub(super) queued: Queued,
    pub(super) failures: u32,
    pub(super) retry_at_ms: Option<u64>,
}

pub(super) struct Flying {
    pub(super) job: Arc<PersistJob>,
    pub(super) ready_number: u64,
    pub(super) messages: Vec<Message>,
    pub(super) bytes: usize,
}

#[derive(Default)]
pub(super) struct Queued {
    pub(super) entries: Vec<Entry>,
    pub(super) hard_state: Option<HardState>,
    pub(super) must_sync: bool,
    pub(super) ready_number: u64,
    pub(super) messages: Vec<Message>,
    pub(super) bytes: usize,
    pub(super) lazy_since_ms: Option<u64>,
}

impl Persisting {
    /// A new term or vote is not on the disk yet.
    pub(super) fn term_waits(&self) -> bool {
        let flying = self.flying.as_ref();
        self.queued.must_sync || flying.is_some_and(|flying| flying.job.must_sync_hard_state)
    }

    pub(super) fn retry_after_ms(&self) -> u64 {
        1000 << self.failures.saturating_sub(1).min(6)
    }
}

impl<T> SiteCore<T> {
    /// Between two reports a fast writer could fill the disk.
    pub(super) fn want_report(&mut self) {
        let slice_bytes = self.config.site.store.slice_bytes;
        if self.disk.bytes_since_report > slice_bytes / 2 {
            self.ask_for_report();
        }
    }

    /// The filesystem takes writes, or says that something else is the matter with it.
    pub(super) fn note_writable(&mut self) {
        // The same alarm stands for a log that cannot be applied.
        if std::mem::take(&mut self.disk.read_only) && self.halted.is_none() {
            self.clear("storage.readonly");
        }
    }

    pub(super) fn persist_failed(&mut self, now: Now, error: PersistError) {
        if error != PersistError::ReadOnly {
            self.note_writable();
        }
        let after_ms = match error {
            PersistError::Full { cause } => {
                self.note_filesystem_full(now, &cause);
                FULL_RETRY_MS
            }
            PersistError::Poisoned {
                retry_after_ms,
                cause,
                remedy,
            } => {
                self.persisting.failures += 1;
                let fix = remedy.as_deref().unwrap_or(FAILING_FIX);
                let text = format!("the disk fails to write, tried again by itself: {cause}");
                self.raise(now, "storage.poisoned", text, fix);
                retry_after_ms
            }
            PersistError::ReadOnly => {
                self.note_read_only(now);
                FULL_RETRY_MS
            }
        };
        self.persisting.retry_at_ms = Some(now.mono_ms + after_ms);
        if let Some(refused) = self.refusal() {
            self.refuse_pending(now, &refused);
        }
    }

    fn note_filesystem_full(&mut self, now: Now, cause: &str) {
        self.disk.filesystem_full = true;
        let text = format!("the filesystem is full: {cause}");
        self.raise(now, "storage.full", text, FILESYSTEM_FULL_FIX);
        self.ask_for_report();
    }

    /// Nothing can be written until a persist works again; each second one is tried.
    pub(super) fn note_read_only(&mut self, now: Now) {
        self.disk.read_only = true;
        self.touched.extend(self.reported.keys());
        if self.halted.is_none() {
            self.raise(now, "storage.readonly", READ_ONLY.into(), READ_ONLY_FIX);
        }
        self.refuse_unwritten();
    }

    /// Answers who waits for a write that may never come. Their frames stay: should the filesystem
    /// take writes again, those records are stored, and a second time by who sent them again.
    fn refuse_unwritten(&mut self) {
        let senders = self.intake.all_mut().flat_map(|own| &mut own.senders);
        let tickets = senders.filter_map(|sender| sender.ticket.take());
        self.out.extend(tickets.map(|ticket| Output::Spent {
            ticket,
            outcome: Err(Refused::ReadOnly),
        }));
        let frames = self.inflight.values_mut();
        let proposed = frames.flat_map(|frame| frame.topics.drain(..).map(|(asker, _)| asker));
        let waiting = self.controls.iter_mut().flat_map(|c| c.waiters.drain(..));
        let askers: Vec<_> = proposed.chain(waiting).collect();
        for asker in askers {
            self.answer(asker, Err(Refused::ReadOnly.into()));
        }
    }

    pub(super) fn retry_persist(&mut self, now: Now) {
        if self
            .persisting
            .retry_at_ms
            .is_none_or(|at| now.mono_ms < at)
        {
            return;
        }
        self.persisting.retry_at_ms = None;
        if let Some(flying) = &self.persisting.flying {
            self.out.push_back(Output::Persist(flying.job.clone()));
        }
    }
}
