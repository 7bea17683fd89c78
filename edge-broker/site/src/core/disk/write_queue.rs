//! The queue of writes: the entries that Raft wants on disk, and the messages that wait for them.
//!
//! One write is in flight at a time, and a failed write is retried until it succeeds.
//!
//! The kernel remounts the filesystem of a failing SD card read-only. The write is then retried
//! every second. Readers, live QoS 0 delivery and the uplinks continue with the stored data, even
//! after a restart.

use std::sync::Arc;

use alarm_codes::AlarmCode;
use edge_log::{Durable, Entry, HardState, PersistError};
use raft::eraftpb::{self, Message, MessageType};

use super::Disk;
use super::usage::FILESYSTEM_FULL_FIX;
use crate::core::window::to_log;
use crate::core::{Outbox, Output, PersistJob, Replica};
use crate::model::Now;

/// How long a new commit index may wait for another write before it is written on its own.
pub(super) const LAZY_MS: u64 = 1000;

/// A write that takes longer than this makes a gateway transfer its leadership.
const STALL_MS: u64 = 5000;

/// How long a write must keep failing before the leadership is transferred. A retry on a new slice
/// may succeed a second later.
const FAILING_MS: u64 = 1000;

/// A disk that accepts no write for this long counts as stuck.
const STUCK_MS: u64 = 20_000;

/// How long a full filesystem may refuse writes before it counts as stuck. By then the gateway has
/// released its ballast, the space that it reserves for this case.
const STUCK_FULL_MS: u64 = 3000;

const FAILING_FIX: &str = "check the SD card and its power supply; replace it if this continues";

const HANGS: &str = "the disk does not answer: a write has not returned for over 20 s";

const READ_ONLY: &str = "the filesystem is read-only; stored messages can still be read";

const READ_ONLY_FIX: &str = "make a backup on another disk now (edge-broker backup FILE): this \
                             usually means that the SD card is failing; then replace it, or \
                             check the filesystem (fsck) before it is mounted for writing";

/// How often a write is retried on a full or read-only disk.
const FULL_RETRY_MS: u64 = 1000;

/// Entries that raft wants on disk, and messages that wait for them.
#[derive(Default)]
pub(super) struct WriteQueue {
    number: u64,
    active: Option<ActiveWrite>,
    active_since_ms: u64,
    hangs: bool,
    pub(super) queued: NextWrite,
    pub(super) failures: u32,
    pub(super) retry_at_ms: Option<u64>,
}

struct ActiveWrite {
    job: Arc<PersistJob>,
    ready_number: u64,
    messages: Vec<Message>,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct NextWrite {
    entries: Vec<Entry>,
    hard_state: Option<HardState>,
    must_sync: bool,
    ready_number: u64,
    messages: Vec<Message>,
    bytes: usize,
    pub(super) lazy_since_ms: Option<u64>,
}

/// The result of persisting Raft's `Ready`s up to `ready_number`.
pub struct Persisted {
    pub ready_number: u64,
    /// The messages that were waiting for the write, and may now be sent.
    pub messages: Vec<Message>,
    /// The duration of the write, if it had entries.
    pub took_ms: Option<u64>,
}

impl Disk {
    /// Queues the entries of one `Ready` of Raft, and the messages that must wait for them.
    pub fn queue_entries(
        &mut self,
        number: u64,
        entries: &[eraftpb::Entry],
        messages: Vec<Message>,
    ) {
        let queued = &mut self.writes.queued;
        if let Some(first) = entries.first() {
            queued.entries.retain(|entry| entry.index < first.index);
            queued.entries.extend(entries.iter().map(to_log));
            queued.bytes += entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        }
        queued.messages.extend(messages);
        queued.ready_number = number;
    }

    /// Queues a new hard state. A new commit index alone can wait for other writes.
    pub fn queue_hard_state(&mut self, now: Now, old: HardState, new: HardState) {
        let queued = &mut self.writes.queued;
        queued.must_sync |= (old.term, old.vote) != (new.term, new.vote);
        queued.hard_state = Some(new);
        queued.lazy_since_ms.get_or_insert(now.mono_ms);
    }

    /// Queues a sync even though nothing has changed.
    pub fn queue_sync(&mut self, hard_state: HardState) {
        self.writes.queued.hard_state = Some(hard_state);
        self.writes.queued.must_sync = true;
    }

    /// Keeps messages back until the next write is done.
    pub fn hold_messages(&mut self, messages: Vec<Message>) {
        self.writes.queued.messages.extend(messages);
    }

    /// Removes and returns the held messages that promise nothing about this disk, and so need not
    /// wait for the write.
    pub fn take_unblocked_messages(&mut self) -> Vec<Message> {
        let is_term_unsynced = self.is_term_unsynced();
        let needs_no_disk = |message: &mut Message| match message.get_msg_type() {
            MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse => true,
            MessageType::MsgHeartbeatResponse => !is_term_unsynced,
            _ => false,
        };
        let waiting = &mut self.writes.queued.messages;
        waiting.extract_if(.., needs_no_disk).collect()
    }

    /// Completes the queued `Ready` immediately if it needs no sync and no write is in flight. A
    /// new commit index is written later.
    pub fn take_without_write(&mut self) -> Option<Persisted> {
        let queued = &mut self.writes.queued;
        let needs_write = !queued.entries.is_empty() || queued.must_sync;
        let can_skip = self.writes.active.is_none() && !needs_write && queued.ready_number != 0;
        can_skip.then(|| Persisted {
            ready_number: std::mem::take(&mut queued.ready_number),
            messages: std::mem::take(&mut queued.messages),
            took_ms: None,
        })
    }

    /// Whether a new term or vote is not on the disk yet.
    pub fn is_term_unsynced(&self) -> bool {
        let WriteQueue { active, queued, .. } = &self.writes;
        queued.must_sync
            || active
                .as_ref()
                .is_some_and(|one| one.job.must_sync_hard_state)
    }

    pub fn is_writing(&self) -> bool {
        self.writes.active.is_some()
    }

    pub fn has_queued_entries(&self) -> bool {
        !self.writes.queued.entries.is_empty()
    }

    /// Whether the write in flight is taking so long that another gateway should lead.
    pub fn stalls(&self, now: Now) -> bool {
        let since = self.writes.active_since_ms;
        self.writes.active.is_some() && now.mono_ms >= since + STALL_MS
    }

    /// Whether the disk has failed for so long that another gateway should lead.
    pub fn fails(&self, now: Now) -> bool {
        let since = self.writes.active_since_ms;
        self.writes.retry_at_ms.is_some() && now.mono_ms >= since + FAILING_MS
    }

    /// Whether the write in flight has been pending for so long that the disk counts as stuck.
    pub fn is_write_stuck(&self, now: Now) -> bool {
        let since = self.writes.active_since_ms;
        let limit_ms = match self.filesystem_full {
            true => STUCK_FULL_MS,
            false => STUCK_MS,
        };
        self.writes.active.is_some() && now.mono_ms >= since + limit_ms
    }

    /// Raises `storage.stuck` while a write does not return, and clears it afterwards.
    ///
    /// Without a leader only the spool is written, so its write counts, too. `spool_since_ms` is
    /// when that write began.
    pub fn check_hanging<T>(&mut self, now: Now, spool_since_ms: Option<u64>, out: &mut Outbox<T>) {
        // A disk that answers with errors has alarms that name the error.
        let has_error =
            self.filesystem_full || self.is_broken() || self.writes.retry_at_ms.is_some();
        let log_hangs = self.is_write_stuck(now) && !has_error;
        let spool_hangs = spool_since_ms.is_some_and(|since| now.mono_ms >= since + STUCK_MS);
        let hangs = log_hangs || spool_hangs;
        if hangs != self.writes.hangs {
            self.writes.hangs = hangs;
            let alarm = hangs.then(|| (HANGS.to_owned(), FAILING_FIX));
            out.set_alarm(now, AlarmCode::StorageStuck, alarm);
        }
    }

    /// Whether `storage.stuck` is raised.
    pub fn hangs(&self) -> bool {
        self.writes.hangs
    }

    /// Starts the next write, if none is in flight and there is something to write.
    pub fn start_persist<T>(&mut self, now: Now, replica: &Replica, out: &mut Outbox<T>) {
        if self.writes.active.is_some() || replica.halted.is_some() {
            return;
        }
        let queued = &self.writes.queued;
        let lazy = queued
            .lazy_since_ms
            .is_some_and(|since| now.mono_ms >= since + LAZY_MS);
        if queued.entries.is_empty() && !queued.must_sync && !lazy && !replica.stopping {
            return;
        }
        if queued.entries.is_empty() && queued.hard_state.is_none() {
            return;
        }
        let queued = std::mem::take(&mut self.writes.queued);
        self.writes.number += 1;
        self.writes.active_since_ms = now.mono_ms;
        let job = Arc::new(PersistJob {
            number: self.writes.number,
            entries: queued.entries,
            hard_state: queued.hard_state,
            must_sync_hard_state: queued.must_sync,
        });
        self.writes.active = Some(ActiveWrite {
            job: job.clone(),
            ready_number: queued.ready_number,
            messages: queued.messages,
            bytes: queued.bytes,
        });
        out.push(Output::Persist(job));
    }

    /// Whether the write in flight has this number.
    pub fn awaits_write(&self, number: u64) -> bool {
        let active = self.writes.active.as_ref();
        active.is_some_and(|active| active.job.number == number)
    }

    /// Handles the success of the write in flight.
    pub fn persisted<T>(
        &mut self,
        now: Now,
        durable: Durable,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) -> Option<Persisted> {
        let active = self.writes.active.take()?;
        self.writes.failures = 0;
        out.clear(AlarmCode::StoragePoisoned);
        self.note_writable(replica, out);
        // The store reports a running total since it was opened, which includes maintenance.
        let written = durable.device_bytes.saturating_sub(self.device_bytes);
        self.device_bytes += written;
        self.note_space(now, durable.append_bytes_left, out);
        if let Some(last) = active.job.entries.last() {
            self.durable_index = last.index;
            self.commits += 1;
            self.note_growth(written.max(active.bytes as u64), replica, out);
            self.wear.spend(now.mono_ms, active.bytes, written);
        } else {
            self.durable_index = self.durable_index.max(durable.last_index);
            self.wear.charge(now.mono_ms, written);
        }
        let took_ms = now.mono_ms.saturating_sub(self.writes.active_since_ms);
        Some(Persisted {
            ready_number: active.ready_number,
            messages: active.messages,
            took_ms: active.job.entries.last().map(|_| took_ms),
        })
    }

    /// Clears the read-only state after a write that succeeded, or failed for another reason.
    fn note_writable<T>(&mut self, replica: &Replica, out: &mut Outbox<T>) {
        // The same alarm also reports a halted log, and must then stay raised.
        if std::mem::take(&mut self.read_only) && replica.halted.is_none() {
            out.clear(AlarmCode::StorageReadOnly);
        }
    }

    pub fn persist_failed<T>(
        &mut self,
        now: Now,
        error: PersistError,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        if error != PersistError::ReadOnly {
            self.note_writable(replica, out);
        }
        let mut after_ms = FULL_RETRY_MS;
        match error {
            PersistError::Full { cause } => self.note_filesystem_full(now, &cause, out),
            PersistError::Poisoned {
                retry_after_ms,
                cause,
                remedy,
            } => {
                self.writes.failures += 1;
                let fix = remedy.as_deref().unwrap_or(FAILING_FIX);
                let text = format!("writing to the disk failed, and is being retried: {cause}");
                out.raise(now, AlarmCode::StoragePoisoned, text, fix);
                after_ms = retry_after_ms;
            }
            PersistError::ReadOnly => self.note_read_only(now, replica, out),
        }
        self.writes.retry_at_ms = Some(now.mono_ms + after_ms);
    }

    fn note_filesystem_full<T>(&mut self, now: Now, cause: &str, out: &mut Outbox<T>) {
        self.filesystem_full = true;
        let text = format!("the filesystem is full: {cause}");
        out.raise(now, AlarmCode::StorageFull, text, FILESYSTEM_FULL_FIX);
        self.request_report(out);
    }

    /// Notes that nothing can be written until a persist works again. A persist is tried every
    /// second.
    pub fn note_read_only<T>(&mut self, now: Now, replica: &Replica, out: &mut Outbox<T>) {
        self.read_only = true;
        if replica.halted.is_none() {
            out.raise(
                now,
                AlarmCode::StorageReadOnly,
                READ_ONLY.into(),
                READ_ONLY_FIX,
            );
        }
    }

    pub fn retry_persist<T>(&mut self, now: Now, out: &mut Outbox<T>) {
        if self.writes.retry_at_ms.is_none_or(|at| now.mono_ms < at) {
            return;
        }
        self.writes.retry_at_ms = None;
        if let Some(active) = &self.writes.active {
            out.push(Output::Persist(active.job.clone()));
        }
    }
}
