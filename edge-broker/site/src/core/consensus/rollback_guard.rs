//! Tracks how far each gateway is known to have progressed, so that none can rejoin with an older
//! image of its disk.
//!
//! ```text
//! hello of B ─▶ A: opened 7 times, the log up to 900    A notes it, and the leader logs it
//! B's card is replaced by an image of last month
//! hello of A ─▶ B: you were at 7 and 900                B is at 5 and 400: it stops at once
//! ```
//! A gateway ignores another one's Raft messages until its first hello. So a gateway with an old
//! image learns of the rollback before it can vote or lead. Only progress that another gateway saw
//! is protected: an image from within the last hour goes undetected if all the other gateways were
//! away.

use raft::eraftpb::{Message, MessageType};

use super::{Consensus, LocalState};
use crate::core::{Disk, Replica};
use crate::model::{ApplyError, Control, Now, Reached};

/// How often the progress of all gateways is written to the log.
const NOTE_MS: u64 = 3_600_000;

impl Consensus {
    /// Returns this gateway's progress, or `None` if its disk is read-only and cannot persist it.
    pub(super) fn reached(&self, replica: &Replica, disk: &Disk) -> Option<Reached> {
        let reached = Reached {
            boot_count: replica.boot_count,
            boot_number: replica.config.seed as u64,
            index: replica.state.applied_index,
        };
        (!disk.is_read_only()).then_some(reached)
    }

    /// Returns how far another gateway is known to have come, from its own reports or from the log.
    pub(super) fn known_progress(&self, id: u64, replica: &Replica) -> Option<Reached> {
        let heard = self.heartbeats.reached.get(&id);
        let written = replica.state.members.reached.get(&id);
        heard.into_iter().chain(written).copied().max()
    }

    /// Records the progress that another gateway reports, unless it is behind what is known.
    pub fn note_reached(&mut self, id: u64, reached: Reached, replica: &Replica) {
        if self
            .known_progress(id, replica)
            .is_none_or(|known| !reached.misses(known))
        {
            self.heartbeats.reached.insert(id, reached);
        }
    }

    /// On the leader, returns the entries that record each gateway's progress. One is written after
    /// each restart of a gateway, and every `NOTE_MS`.
    pub(super) fn progress_entries(
        &mut self,
        now: Now,
        local: LocalState,
        replica: &Replica,
        disk: &Disk,
    ) -> Vec<Control> {
        let is_due = now.mono_ms >= self.heartbeats.written_ms + NOTE_MS;
        if is_due {
            self.heartbeats.written_ms = now.mono_ms;
        }
        let members = &replica.state.members;
        let is_new = |(id, reached): &(u64, Reached)| {
            let is_later = |written: &Reached| {
                let has_restarted = written.boot_count != reached.boot_count;
                has_restarted || is_due && written.index < reached.index
            };
            members.list.contains_key(id) && members.reached.get(id).is_none_or(is_later)
        };
        let own = self
            .reached(replica, disk)
            .map(|reached| (self.id, reached));
        let others = self.heartbeats.reached.iter();
        let all = others.map(|(id, reached)| (*id, *reached)).chain(own);
        let new = all.filter(|one| local.leads && is_new(one));
        new.map(|(id, reached)| Control::Reached { id, reached })
            .collect()
    }

    /// Checks another gateway's report of this one's progress. If this gateway is not that far, an
    /// older image of its disk was restored.
    pub fn check_rollback(
        &self,
        known: Reached,
        replica: &Replica,
        disk: &Disk,
    ) -> Option<ApplyError> {
        let last_index = self.last_index()?;
        let here = self.reached(replica, disk).map(|reached| Reached {
            index: last_index,
            ..reached
        });
        let went_back = replica.halted.is_none() && here.is_some_and(|here| here.misses(known));
        went_back.then_some(ApplyError::WentBack { last_index })
    }

    /// Detects a rollback from a Raft heartbeat, whose commit index never exceeds what this store
    /// has acknowledged. If the log ends before it, an older disk image was restored, and taking
    /// part would change records that were already read.
    pub fn check_heartbeat(&self, message: &Message) -> Option<ApplyError> {
        let raw = self.raw.as_ref()?;
        let last_index = raw.raft.raft_log.last_index();
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        let went_back =
            is_heartbeat && message.term >= raw.raft.term && message.commit > last_index;
        went_back.then_some(ApplyError::WentBack { last_index })
    }
}
