//! Events from the storage thread: finished writes and reads, reports of usage, and damage.

use std::ops::Range;

use bytes::Bytes;
use edge_log::{Durable, Entry, KeptBatches, Maintained, PersistError, ReadError, Usage};

use crate::core::compacted_keys::ReadKeys;
use crate::core::disk::Loss;
use crate::core::{KeysWanted, Leader, SiteCore};
use crate::model::holes::Span;
use crate::model::waiting::Findings;
use crate::model::{Control, LossCause, Now, holes};

impl<T> SiteCore<T> {
    /// Handles the outcome of a [`PersistJob`](crate::core::PersistJob). After a failure, the core
    /// emits the same job again later.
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

    /// Fails all requests that are waiting for a write, because the filesystem is read-only.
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
            self.appender.refuse_pending(now, &refused, &mut self.out);
        }
    }

    /// Whether no other gateway has this log, so that its store may reuse space in a shortage.
    pub(crate) fn is_single(&self) -> bool {
        !self.consensus.has_peers() && self.replica.state.members.list.len() <= 1
    }

    /// The frames that have to be searched next for messages that wait for sessions.
    pub(crate) fn frames_to_search(&self) -> Option<Range<u64>> {
        self.disk.frames_to_search()
    }

    /// Handles the result of one step of that search.
    pub(crate) fn handle_findings(&mut self, now: Now, found: Findings) {
        (self.disk).handle_findings(now, found, &self.replica, &mut self.out);
    }

    /// The argument for [`edge_log::Store::set_kept`], if it has changed.
    pub(crate) fn poll_kept(&mut self) -> Option<KeptBatches> {
        self.disk.poll_kept(&self.replica)
    }

    /// Handles the store's usage report, which drives retention and the response to a full disk.
    pub fn handle_disk_report(&mut self, now: Now, usage: Usage) {
        let (leads, replica) = (self.leads(), &self.replica);
        let planned = self.disk.handle_usage(now, usage, replica, &mut self.out);
        if self.consensus.is_up_to_date(leads, replica)
            && let Some(missing) = self.disk.find_holes(replica)
        {
            if missing.is_empty() && self.disk.has_unnamed_loss() && !self.consensus.has_peers() {
                // The number of lost records is unknown, so count one to make the loss visible in
                // the ledger.
                self.count_disk_loss(now, 1);
            }
            self.report_lost_records(now, missing);
            self.disk.end_hole_check();
        }
        let (replica, disk, out) = (&self.replica, &mut self.disk, &mut self.out);
        disk.handle_peer_limit(self.consensus.peer_bytes_max(replica), out);
        disk.update_space_wait(now, &planned, replica, out);
        disk.storage_alarms(now, replica, out);
        if let Some(leader) = self.leader.as_mut().filter(|_| leads) {
            let others = self.consensus.peer_space(now);
            let tightest = disk.plan_for_tightest(now, others, replica, out);
            let notes = leader.propose_moves(&tightest.unwrap_or(planned), replica);
            self.appender.add_notes(now, notes);
        }
        disk.update_compaction_limits(self.consensus.tombstone_time_ms(now, replica), replica, out);
        disk.check_compacted(replica, out);
        self.tick_sweep(now);
        self.follow_level(now);
        self.refuse_if_unable(now);
        self.consensus.follow_window(&self.replica, &self.disk);
        self.advance(now);
    }

    /// Handles the outcome of [`Output::SaveCheckpoint`](crate::core::Output::SaveCheckpoint). A
    /// failed save is retried later.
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

    /// Handles the entries read for [`Output::Fetch`](crate::core::Output::Fetch). The list is
    /// empty if the read failed.
    pub fn handle_fetched(&mut self, now: Now, entries: Vec<Entry>) {
        self.consensus.handle_fetched(entries, &mut self.out);
        self.advance(now);
    }

    /// Handles the outcome of [`Output::Spool`](crate::core::Output::Spool), which is the number of
    /// the last proposal written.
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

    /// Handles the loss of `count` spooled proposals. Their sizes are unknown, so each counts as
    /// one record.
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

    /// Handles records that a reader could not find on disk.
    pub fn handle_missing(&mut self, now: Now, span: Span) {
        // Until the start-up check for holes has run, the records may still be rescued from a
        // damaged slice.
        if self.disk.is_checked() {
            self.report_lost_records(now, holes::expected(&self.replica.state, span));
        }
    }

    /// Handles the losses that store maintenance has found.
    pub fn handle_maintained(&mut self, now: Now, maintained: &Maintained) {
        for lost in &maintained.lost {
            self.report_loss(now, Loss::of_entries(lost, &self.replica.state));
        }
        self.advance(now);
    }

    fn report_lost_records(&mut self, now: Now, spans: Vec<Span>) {
        if let Some(loss) = Loss::of_records(spans, &self.replica.state) {
            self.report_loss(now, loss);
        }
    }

    /// Raises the alarm for a loss. Records that no other gateway can have go into the ledger.
    pub(super) fn report_loss(&mut self, now: Now, Loss { mut text, spans }: Loss) {
        let (replica, disk) = (&self.replica, &mut self.disk);
        if self.consensus.expect_repair(now, &spans, replica, disk) {
            text += "; they are copied from the other gateways";
        } else if !spans.is_empty() {
            self.appender.add_note(now, Control::Lost { lost: spans });
        }
        disk.note_loss(now, text, &mut self.out);
    }

    /// Releases the queue capacity of spooled requests whose senders have stopped waiting for the
    /// commit. They would otherwise block requests that the spool can acknowledge. They are still
    /// submitted later, unless they are withdrawable.
    pub(crate) fn forget_senders(&mut self, is_gone: impl Fn(&T) -> bool) {
        self.appender
            .forget_senders(is_gone, &self.consensus, &mut self.out);
    }

    /// The next read of keys, if one is due.
    pub(crate) fn poll_keys_wanted(&mut self, now: Now) -> Option<KeysWanted> {
        self.disk
            .poll_keys_wanted(now, self.queued_bytes(), &self.replica, &mut self.out)
    }

    /// Handles the result of a read of keys. If it is empty, the next round retries the partition.
    pub(crate) fn handle_keys(&mut self, now: Now, read: ReadKeys) {
        self.disk
            .handle_keys(now, read, self.queued_bytes(), &self.replica, &mut self.out);
    }

    /// The approximate size of the appends that are not applied yet.
    fn queued_bytes(&self) -> usize {
        self.appender.queue_bytes() + self.proposer.in_flight().1
    }
}
