//! Starts the core from the checkpoint and the log that the store recovered.
//!
//! ```text
//! open ─▶ replay, until nothing is wanted ─▶ start
//! ```

use edge_log::{Entry, Recovery};

use crate::core::disk::Loss;
use crate::core::progress::ReportedProgress;
use crate::core::{
    Appender, Consensus, CoreConfig, Disk, KafkaMemory, Outbox, Output, Proposer, Replica, Rpc,
    SiteCore, TopicIds,
};
use crate::model::{ApplyError, Now, State};

/// The progress of recovery between `open` and `start`.
pub struct Opened {
    recovery: Recovery,
    /// The last index known to be durable on this disk.
    durable_index: u64,
    /// The last index known to be committed, and therefore applied during replay.
    replay_to: u64,
    next: u64,
    /// The entries after `replay_to`, which are passed to Raft unapplied.
    tail: Vec<Entry>,
    frames: u64,
}

impl Opened {
    fn new(recovery: Recovery, durable_index: u64, next: u64) -> Opened {
        Opened {
            durable_index,
            replay_to: 0,
            recovery,
            next,
            tail: Vec::new(),
            frames: 0,
        }
    }
}

impl<T> SiteCore<T> {
    /// Creates a core from what the store recovered. Call `replay` and then `start` next.
    pub fn open(config: CoreConfig, recovery: Recovery, now: Now) -> SiteCore<T> {
        let saved = recovery.checkpoint.as_ref();
        let decoded = saved.map_or(Ok(State::default()), |c| State::decode(&c.data));
        let unknown = decoded.as_ref().err().copied();
        let state = decoded.unwrap_or_default();
        let last = recovery.last_index.max(state.applied_index);
        let durable_index = recovery.proven_index.clamp(state.applied_index, last);
        let next = (state.applied_index + 1).max(recovery.first_index);
        let replica = Replica::new(config, &recovery, state, now);
        let mut core = SiteCore {
            disk: Disk::new(
                now,
                durable_index,
                saved.map_or(0, |c| c.data.len()),
                &replica,
            ),
            consensus: Consensus::new(replica.store_id),
            appender: Appender::new(replica.boot_count),
            rpc: Rpc::new(now, replica.boot_count),
            leader: None,
            proposer: Proposer::new(),
            ids: TopicIds::new(replica.config.seed),
            kafka_memory: KafkaMemory::default(),
            reported: ReportedProgress::default(),
            opened: Some(Opened::new(recovery, durable_index, next)),
            level_due_ms: None,
            supported: Default::default(),
            out: Outbox::new(),
            replica,
        };
        if let Some(unknown) = unknown {
            core.halt(ApplyError::Checkpoint(unknown), now);
        }
        core.update_replay_limit(0);
        core
    }

    /// The range `from..to` of entries still to be replayed before `start`. The caller may supply
    /// them in chunks of any size.
    pub fn replay_wants(&self) -> Option<(u64, u64)> {
        let opened = self.opened.as_ref()?;
        let to = opened.recovery.last_index + 1;
        (opened.next < to && self.replica.halted.is_none()).then_some((opened.next, to))
    }

    /// Replays log entries, which must be in order. Lost entries may be missing or empty.
    pub fn replay(&mut self, entries: Vec<Entry>, now: Now) {
        if let Some(opened) = &mut self.opened
            && entries.is_empty()
        {
            opened.next = opened.recovery.last_index + 1;
        }
        for entry in entries {
            if let Err(error) = self.replay_one(entry) {
                return self.halt(error, now);
            }
        }
    }

    fn replay_one(&mut self, entry: Entry) -> Result<(), ApplyError> {
        let Some(opened) = &mut self.opened else {
            return Ok(());
        };
        opened.next = opened.next.max(entry.index + 1);
        self.disk.note_log_bytes(entry.data.len());
        if entry.index > opened.replay_to {
            opened.tail.push(entry);
        } else if entry.index > self.replica.state.applied_index {
            opened.frames += 1;
            let state = &mut self.replica.state;
            let applied = state.apply(entry.index, entry.term, &entry.data)?;
            self.disk.note_applied(entry.index, &applied);
            if applied.members_changed {
                self.update_replay_limit(entry.index);
            }
        }
        Ok(())
    }

    /// Decides how far to replay under the current membership. For a sole voter, every durable
    /// entry is committed, including one that adds another voter. After that, Raft's stored commit
    /// index applies, which is only written periodically.
    fn update_replay_limit(&mut self, changed_index: u64) {
        let alone = self.is_alone();
        if let Some(opened) = &mut self.opened {
            let committed = opened.recovery.hard_state.commit.min(opened.durable_index);
            opened.replay_to = match alone {
                true => opened.durable_index,
                false => committed.max(changed_index),
            };
        }
    }

    /// Frames applied by `replay`.
    pub fn frames_replayed(&self) -> u64 {
        self.opened.as_ref().map_or(0, |opened| opened.frames)
    }

    /// Starts taking part in Raft. A sole voter becomes the leader immediately.
    pub fn start(&mut self, now: Now) {
        let Some(Opened { recovery, tail, .. }) = self.opened.take() else {
            return;
        };
        self.appender.start_numbering(&self.replica);
        self.out.push(Output::Members);
        self.out.push(Output::Topics(self.replica.refresh_table()));
        self.out.note_corrections(true);
        self.report_damage(now, &recovery);
        if recovery.read_only {
            self.disk.note_read_only(now, &self.replica, &mut self.out);
            self.refuse_unwritten();
        }
        self.disk.begin_hole_check(&self.replica);
        self.check_level(now);
        if self.replica.halted.is_some() {
            // Do not send start offsets. With an incomplete state, the store would treat the
            // records of unknown topics as deleted.
            return;
        }
        self.out.push(Output::Starts(self.replica.state.starts()));
        let (replica, disk) = (&self.replica, &mut self.disk);
        match self.consensus.start_raft(&recovery, &tail, replica, disk) {
            Ok(()) => self.advance(now),
            Err(error) => self.halt(error, now),
        }
    }

    /// Reports the losses found when the store was opened. If the store got a new id, they enter
    /// the ledger with the entry that announces that id.
    fn report_damage(&mut self, now: Now, recovery: &Recovery) {
        for lost in &recovery.lost {
            let mut loss = Loss::of_entries(lost, &self.replica.state);
            if loss.spans.is_empty() {
                self.disk.note_unnamed_loss();
            }
            if recovery.previous_store_id.is_some() {
                self.proposer.note_lost(std::mem::take(&mut loss.spans));
            }
            self.report_loss(now, loss);
        }
    }
}
