//! Events from the storage thread: finished writes and reads, reports of usage, and damage.

use bytes::Bytes;
use edge_log::{Durable, Entry, Maintained, PersistError, ReadError, Usage};

use crate::core::compacted_keys::ReadKeys;
use crate::core::disk::Loss;
use crate::core::{KeysWanted, Leader, SiteCore};
use crate::model::holes::Span;
use crate::model::{Control, LossCause, Now, holes};

impl<T> SiteCore<T> {
    /// The outcome of a [`PersistJob`](crate::core::PersistJob). After a failure the same job comes
    /// again by itself.
    pub fn handle_persisted(
        &mut self,
        now: Now,
        number: u64,
        outcome: Result<Durable, PersistError>,
    ) {
        let (replica, disk, out) = (&self.replica, &mut self.disk, &mut self.out);
        if !disk.awaits_write(number) {
            return;
        }
        match outcome {
            Ok(durable) => {
                let Some(persisted) = disk.persisted(now, durable, replica, out) else {
                    return;
                };
                if let Some(took_ms) = persisted.took_ms {
                    self.appender.note_write(took_ms);
                }
                self.consensus.handle_durable(persisted, out);
            }
            Err(error) => {
                let is_read_only = error == PersistError::ReadOnly;
                disk.persist_failed(now, error, replica, out);
                if is_read_only {
                    self.refuse_unwritten();
                }
                self.refuse_if_unable(now);
            }
        }
        self.advance(now);
    }

    /// Answers all who wait for a write that may never come, because the filesystem is read-only.
    pub(super) fn refuse_unwritten(&mut self) {
        self.out.touch(self.reported.partitions());
        self.appender.refuse_senders(&mut self.out);
        let mut requesters = self.proposer.take_frame_waiters();
        requesters.extend(self.leader.iter_mut().flat_map(Leader::take_waiters));
        self.rpc
            .refuse_requesters(requesters, &self.replica, &mut self.out);
    }

    fn refuse_if_unable(&mut self, now: Now) {
        if let Some(refused) = self.disk.refusal(&self.replica) {
            self.appender
                .refuse_pending(now, &refused, &self.replica, &mut self.out);
        }
    }

    /// The store's figures: retention and the order of a full disk follow from them.
    pub fn handle_disk_report(&mut self, now: Now, usage: Usage) {
        let (leads, replica) = (self.leads(), &self.replica);
        let planned = self.disk.handle_usage(now, usage, replica, &mut self.out);
        if self.consensus.is_up_to_date(leads, replica)
            && let Some(missing) = self.disk.find_holes(replica)
        {
            if missing.is_empty() && self.disk.has_unnamed_loss() && !self.consensus.has_peers() {
                // Nothing tells the number of records, but the ledger must not say "none".
                self.count_disk_loss(now, 1);
            }
            self.lose_records(now, missing);
            self.disk.end_hole_check();
        }
        let (replica, disk, out) = (&self.replica, &mut self.disk, &mut self.out);
        disk.handle_peer_limit(self.consensus.peer_bytes_max(replica), out);
        disk.judge_space(now, &planned, replica, out);
        disk.storage_alarms(now, replica, out);
        if let Some(leader) = self.leader.as_mut().filter(|_| leads) {
            let others = self.consensus.peer_space(now);
            let tightest = disk.plan_for_tightest(now, others, replica, out);
            let notes = leader.propose_moves(&tightest.unwrap_or(planned), replica);
            self.appender.add_notes(now, notes);
        }
        disk.tell_compaction(self.consensus.tombstone_time_ms(now, replica), replica, out);
        disk.check_compacted(replica, out);
        self.check_quiet_log(now);
        self.follow_level(now);
        self.refuse_if_unable(now);
        self.consensus.follow_window(&self.replica, &self.disk);
        self.advance(now);
    }

    /// The outcome of [`Output::SaveCheckpoint`](crate::core::Output::SaveCheckpoint); a failed one
    /// is tried again after a while.
    pub fn handle_checkpoint_saved(
        &mut self,
        now: Now,
        index: u64,
        outcome: &Result<(), PersistError>,
    ) {
        if self.disk.handle_checkpoint_saved(index, outcome.is_ok()) {
            self.advance(now);
        }
    }

    /// Entries for [`Output::Fetch`](crate::core::Output::Fetch); empty if they cannot be read.
    pub fn handle_fetched(&mut self, now: Now, entries: Vec<Entry>) {
        self.consensus.handle_fetched(entries, &mut self.out);
        self.advance(now);
    }

    /// The outcome of [`Output::Spool`](crate::core::Output::Spool): the last proposal that is
    /// there.
    pub fn handle_spooled(&mut self, now: Now, outcome: Result<u64, PersistError>) {
        self.appender.handle_spooled(now, outcome, &mut self.out);
        self.advance(now);
    }

    /// Handles the proposals read for [`Output::ReadSpool`](crate::core::Output::ReadSpool), in
    /// order. An empty list means that there are no more. After an error they are asked for again.
    pub fn handle_spool_read(&mut self, now: Now, after: u64, read: Result<Vec<Bytes>, ReadError>) {
        self.appender.handle_spool_read(now, after, read);
        self.advance(now);
    }

    /// The disk lost proposals of the spool. Nobody knows how many records each had: one counts.
    pub fn handle_spool_lost(&mut self, now: Now, count: u64) {
        self.count_disk_loss(now, count);
        let text = format!("the disk lost {count} or more messages that waited in the spool");
        self.disk.note_loss(now, text, &mut self.out);
    }

    /// Counts lost messages whose topics and offsets are not known.
    fn count_disk_loss(&mut self, now: Now, count: u64) {
        let dropped = Control::Dropped {
            cause: LossCause::DiskLoss,
            topic: None,
            count,
        };
        self.handle_note(now, dropped);
    }

    /// A reader did not find these records.
    pub fn handle_missing(&mut self, now: Now, span: Span) {
        // Records may still be in rescue until the start has looked for holes.
        if self.disk.is_checked() {
            self.lose_records(now, holes::expected(&self.replica.state, span));
        }
    }

    /// Findings of maintenance.
    pub fn handle_maintained(&mut self, now: Now, maintained: &Maintained) {
        for lost in &maintained.lost {
            self.lose(now, Loss::of_entries(lost, &self.replica.state));
        }
        self.advance(now);
    }

    fn lose_records(&mut self, now: Now, spans: Vec<Span>) {
        if let Some(loss) = Loss::of_records(spans, &self.replica.state) {
            self.lose(now, loss);
        }
    }

    /// Raises the alarm. Records that no other gateway can have go into the ledger.
    pub(super) fn lose(&mut self, now: Now, Loss { mut text, spans }: Loss) {
        let (replica, disk) = (&self.replica, &mut self.disk);
        if self.consensus.expect_repair(now, &spans, replica, disk) {
            text += "; they are copied from the other gateways";
        } else if !spans.is_empty() {
            self.appender
                .add_note(now, Control::Lost { lost: spans }, replica);
        }
        disk.note_loss(now, text, &mut self.out);
    }

    /// Frees the queue of spooled requests whose senders have given up on the log. They are still
    /// submitted, but would keep out the requests that the spool can acknowledge.
    pub(crate) fn forget_senders(&mut self, is_gone: impl Fn(&T) -> bool) {
        self.appender
            .forget_senders(is_gone, &self.consensus, &mut self.out);
    }

    /// The next read of keys, if one is due.
    pub(crate) fn poll_keys_wanted(&mut self, now: Now) -> Option<KeysWanted> {
        self.disk
            .poll_keys_wanted(now, self.queued_bytes(), &self.replica, &mut self.out)
    }

    /// Takes the keys of the read that was wanted. After none, the next round tries again.
    pub(crate) fn handle_keys(&mut self, now: Now, read: ReadKeys) {
        self.disk
            .handle_keys(now, read, self.queued_bytes(), &self.replica, &mut self.out);
    }

    /// The bytes of appends that are not applied yet, about.
    fn queued_bytes(&self) -> usize {
        self.appender.queue_bytes() + self.proposer.in_flight().1
    }
}
