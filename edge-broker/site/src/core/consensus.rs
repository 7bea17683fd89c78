//! The part of the core that runs Raft and tracks the other gateways.
//!
//! ```text
//! propose_to_raft ─▶ Raft's log ─▶ poll_ready ─▶ the disk's queue ─▶ handle_durable ─▶ committed
//! ```
//! Every `Ready` is processed immediately. Its entries go into the window, the in-memory part of
//! the log that Raft reads, and into the queue for the next write. Messages that must not be sent
//! before those entries are durable wait for that write.

mod alarms;
mod bootstrap;
mod catch_up;
mod election;
mod heartbeat;
mod invariants;
mod leadership_transfer;
mod membership;
mod pair;
mod raft_messages;
mod referee;
mod repair;
mod rollback_guard;

use std::collections::VecDeque;

use edge_log::HardState;
use raft::eraftpb::{Message, MessageType};
use raft::{GetEntriesContext, RawNode, StateRole, eraftpb};

use self::catch_up::CatchUp;
use self::election::Elections;
use self::heartbeat::Heartbeats;
pub use self::heartbeat::{AWAY_MS, Heard};
use self::leadership_transfer::Transfer;
pub use self::membership::changes_members;
use self::pair::Pair;
pub use self::pair::Step;
use self::repair::Damage;
use super::disk::Persisted;
use super::{Disk, Outbox, Output, Replica};
use crate::core::window::{Fetch, Window};
use crate::model::referee::Line;
use crate::model::{Applied, Control, Now};

/// Raft, and the rules that this project adds to it.
#[derive(Default)]
pub struct Consensus {
    /// The id of this gateway's store.
    id: u64,
    /// The Raft node, or `None` until the core has started.
    raw: Option<RawNode<Window>>,
    /// The membership changes that are in the log but not applied yet, in index order.
    unapplied: Vec<(u64, Control)>,
    /// The reads of log entries that Raft has requested. The first one is in progress.
    fetching: VecDeque<(Fetch, GetEntriesContext)>,
    elections: Elections,
    heartbeats: Heartbeats,
    transfer: Transfer,
    pair: Pair,
    catch_up: CatchUp,
    /// The records that this disk has lost, and that a copy of the log should restore.
    damage: Option<Damage>,
}

/// The state of the core's other parts that heartbeats and the rules for a two-gateway site depend
/// on.
#[derive(Clone, Copy)]
pub struct LocalState {
    pub leads: bool,
    /// Whether this gateway is the leader and no membership change is in progress.
    pub may_change: bool,
    /// Whether this gateway's disk has accepted no write for a long time.
    pub is_stuck: bool,
    /// Whether messages are waiting in the spool because the log is stalled.
    pub spools: bool,
}

impl Consensus {
    pub fn new(id: u64) -> Consensus {
        Consensus {
            id,
            ..Consensus::default()
        }
    }

    pub fn is_started(&self) -> bool {
        self.raw.is_some()
    }

    pub fn term(&self) -> u64 {
        self.raw.as_ref().map_or(0, |raw| raw.raft.term)
    }

    pub fn last_index(&self) -> Option<u64> {
        Some(self.raw.as_ref()?.raft.raft_log.last_index())
    }

    pub fn window_bytes(&self) -> usize {
        self.raw.as_ref().map_or(0, |raw| raw.store().bytes())
    }

    /// The leader and its term, as far as this gateway knows.
    pub fn leader(&self) -> Option<(u64, u64)> {
        let raft = &self.raw.as_ref()?.raft;
        (raft.leader_id != 0).then_some((raft.leader_id, raft.term))
    }

    /// The leader and its term, if the leader is another gateway.
    pub fn remote_leader(&self) -> Option<(u64, u64)> {
        self.leader().filter(|(id, _)| *id != self.id)
    }

    /// Whether Raft has elected this gateway, even if it is not ready to accept appends yet.
    pub fn is_elected(&self) -> bool {
        let raw = self.raw.as_ref();
        raw.is_some_and(|raw| raw.raft.state == StateRole::Leader)
    }

    /// Proposes one frame to Raft. Returns its index and term, or `None` if Raft dropped it.
    pub fn propose_to_raft(&mut self, data: bytes::Bytes) -> Option<(u64, u64)> {
        let raw = self.raw.as_mut()?;
        let before = raw.raft.raft_log.last_index();
        let entry = eraftpb::Entry {
            data,
            ..Default::default()
        };
        let mut message = Message {
            from: self.id,
            ..Default::default()
        };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(vec![entry].into());
        raw.raft.step(message).ok()?;
        let index = raw.raft.raft_log.last_index();
        (index == before + 1).then_some((index, raw.raft.term))
    }

    /// Takes Raft's next `Ready`. Returns the new role, if any, and the entries to apply.
    pub fn poll_ready<T>(
        &mut self,
        now: Now,
        replica: &Replica,
        disk: &mut Disk,
        out: &mut Outbox<T>,
    ) -> Option<(Option<StateRole>, Vec<eraftpb::Entry>)> {
        let raw = self.raw.as_mut().filter(|_| replica.halted.is_none())?;
        if !raw.has_ready() {
            let persisted = disk.take_without_write()?;
            self.handle_durable(persisted, out);
            return None;
        }
        let mut ready = raw.ready();
        let role = ready.ss().map(|soft| soft.raft_state);
        let (messages, entries) = (ready.take_messages(), ready.take_entries());
        let committed = ready.take_committed_entries();
        debug_assert!(
            entries
                .iter()
                .all(|entry| entry.index > replica.state.applied_index),
            "an applied entry is never overwritten"
        );
        disk.queue_entries(ready.number(), &entries, ready.take_persisted_messages());
        if let Some((term, vote, commit)) = ready.hs().map(|hs| (hs.term, hs.vote, hs.commit)) {
            let new = HardState { term, vote, commit };
            let old = raw.store().hard_state();
            invariants::debug_assert_follows(old, new);
            disk.queue_hard_state(now, old, new);
            raw.mut_store().set_hard_state(new);
        }
        raw.mut_store().append(&entries);
        raw.advance_append_async(ready);
        self.follow_log(&entries, replica);
        self.send_or_hold(messages, replica, disk, out);
        Some((role, committed))
    }

    /// Sends the messages of a `Ready` that Raft allows before the write, unless that is unsafe for
    /// a sole voter.
    fn send_or_hold<T>(
        &mut self,
        messages: Vec<Message>,
        replica: &Replica,
        disk: &mut Disk,
        out: &mut Outbox<T>,
    ) {
        // A sole voter becomes leader before its term is durable. After a power cut it would lead
        // the same term again with different entries, so its messages wait for the write.
        //
        // They also wait while it demotes the other voter. If it lost that entry, it would need the
        // vote of a gateway that has the entry and therefore cannot vote for it.
        let is_demoting = self.is_alone(replica) && !self.unapplied.is_empty();
        match disk.is_term_unsynced() || is_demoting {
            true => disk.hold_messages(messages),
            false => self.send(messages, out),
        }
        self.send(disk.take_unblocked_messages(), out);
    }

    /// Notifies Raft that the committed entries of the last `Ready` have been applied.
    pub fn finish_ready(&mut self, replica: &Replica, disk: &Disk) {
        let (applied, has_peers) = (replica.state.applied_index, self.has_peers());
        if let Some(raw) = &mut self.raw {
            let settled = applied.min(disk.durable_index());
            raw.advance_apply_to(applied);
            raw.mut_store().evict(settled, has_peers);
        }
        self.pin_timeout();
    }

    pub fn handle_durable<T>(&mut self, persisted: Persisted, out: &mut Outbox<T>) {
        if let Some(raw) = &mut self.raw {
            raw.on_persist_ready(persisted.ready_number);
        }
        self.send(persisted.messages, out);
    }

    /// Handles an applied entry. `line` is the referee's record as it was in the state before that
    /// entry.
    pub fn note_applied<T>(
        &mut self,
        applied: &Applied,
        line: Line,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        self.unapplied
            .retain(|(index, _)| *index > replica.state.applied_index);
        if applied.members_changed {
            self.follow_line(line, replica);
            out.push(Output::Members);
        }
    }

    /// Evicts the entries that are cached only for other gateways. They are then read from disk
    /// when needed.
    pub fn release_window(&mut self, replica: &Replica, disk: &Disk) {
        if let Some(raw) = &mut self.raw {
            let settled = replica.state.applied_index.min(disk.durable_index());
            raw.mut_store().evict(settled, false);
        }
    }

    /// Keeps Raft from asking for entries that the store has removed.
    pub fn follow_window(&mut self, replica: &Replica, disk: &Disk) {
        // Raft needs the term of the entry before `first`, so the first stored entry only supplies
        // that term. Index 1 has no predecessor.
        let first = match disk.usage().first_index {
            first @ ..=1 => first,
            first => first + 1,
        };
        let has_peers = self.has_peers();
        if let (Some(raw), true) = (&mut self.raw, has_peers) {
            raw.mut_store()
                .set_first(first.min(replica.state.applied_index));
        }
    }
}
