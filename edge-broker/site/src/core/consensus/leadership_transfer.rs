//! Transfers the leadership before a planned stop, so that the other gateways continue without a
//! pause.
//!
//! In a site of two, the *line* (see `pair`) is the record of which gateway may continue alone.
//!
//! ```text
//! A                                             B
//! stop announced       ── Stopping ─────────▶   A gets no leadership any more
//! clients are gone     ── leadership transfer ▶ B leads
//! only in a pair       ── Stopping, leaves ─▶   B gets the line, and takes A's vote
//! A has applied that, and stops
//! ```
//! These are the normal steps for a pair. B merely does at once what it would do after a second of
//! silence, so a lost, late or repeated notice can cost time, but never safety.
//!
//! A leader whose disk has no space transfers its leadership in the same way, and stays a member.
//!
//! A stopping gateway exits within 2 s if no other can take over, and waits 1.5 s for the referee.
//! If both gateways of a pair stop within 100 ms and there is a referee, either can lead
//! afterwards. Without a referee, only the former leader can.

use std::collections::BTreeMap;

use raft::StateRole;

use super::Consensus;
use super::heartbeat::AWAY_MS;
use crate::core::{Disk, Outbox, PeerMessage, Replica};
use crate::model::Now;

/// How often the stop notice is repeated, because it may get lost.
const REPEAT_MS: u64 = 100;

/// The delay before a handover, so that gateways that are stopped at the same moment learn of each
/// other's stop.
const GRACE_MS: u64 = 100;

/// How long a stop notice is valid. It must outlast its sender's last hello, or a gateway that has
/// just stopped would be made a voter again.
const NOTICE_MS: u64 = 3 * AWAY_MS;

/// The longest that a stop waits for the other gateways.
const HANDOVER_MS_MAX: u64 = 1500;

/// The longest that a stop waits while the line is changing hands. Until that is committed, neither
/// gateway holds it.
const CHANGE_MS_MAX: u64 = 3000;

/// How long a leader keeps its leadership after its disk has run out of space.
const NO_SPACE_MS: u64 = 1000;

/// The state of this gateway's planned stop, and the stop notices of the others.
#[derive(Default)]
pub(super) struct Transfer {
    announced_at_ms: Option<u64>,
    /// When this gateway stopped taking requests.
    begun_at_ms: Option<u64>,
    /// When the last notice was sent, and its `leaves` flag.
    last_sent: Option<(u64, bool)>,
    /// Whether this gateway has asked another one to take over the leadership.
    transferred: bool,
    is_over: bool,
    /// The latest stop notice from each member.
    notices: BTreeMap<u64, Notice>,
    no_space_since_ms: Option<u64>,
}

/// Another gateway's announcement that it is stopping.
struct Notice {
    boot_count: u64,
    /// Whether the sender is a follower by now, and is ready to give up its vote.
    leaves: bool,
    /// When the notice arrived, counting only time in which this process was running.
    uptime_ms: u64,
}

impl Consensus {
    /// Notifies the other gateways that this one is going to stop.
    pub fn announce_stop<T>(&mut self, now: Now, replica: &Replica, out: &mut Outbox<T>) {
        self.transfer.announced_at_ms.get_or_insert(now.mono_ms);
        self.send_notice(now, replica, out);
    }

    /// Whether the leadership is being given away. Raft takes no proposals meanwhile.
    pub fn is_transferring(&self) -> bool {
        let raw = self.raw.as_ref();
        raw.is_some_and(|raw| raw.raft.lead_transferee.is_some())
    }

    /// Begins the handover, or takes its next step.
    pub fn hand_over_before_stop(&mut self, now: Now, is_flushed: bool, replica: &Replica) {
        let begun_at_ms = *self.transfer.begun_at_ms.get_or_insert(now.mono_ms);
        let limit_ms = match self.is_line_changing(replica) {
            true => CHANGE_MS_MAX,
            false => HANDOVER_MS_MAX,
        };
        self.transfer.is_over |=
            now.mono_ms >= begun_at_ms + limit_ms || !self.waits_for_others(is_flushed, replica);
        if let Some(raw) = self.raw.as_mut().filter(|_| self.transfer.is_over) {
            raw.raft.abort_leader_transfer();
        } else if self.is_past_grace(now) && self.has_successor(replica) {
            self.transfer.transferred = true;
            self.transfer_to_successor(replica);
        }
    }

    /// Repeats the notice of a stop, and gives the leadership away if the disk has no space.
    pub fn tick_transfer<T>(
        &mut self,
        now: Now,
        leads: bool,
        replica: &Replica,
        disk: &Disk,
        out: &mut Outbox<T>,
    ) {
        self.send_notice(now, replica, out);
        if !disk.is_filesystem_full() && !disk.is_stuck() {
            self.transfer.no_space_since_ms = None;
            return;
        }
        let since_ms = *self.transfer.no_space_since_ms.get_or_insert(now.mono_ms);
        if leads && now.mono_ms >= since_ms + NO_SPACE_MS {
            self.transfer_to_successor(replica);
        }
    }

    /// Handles another gateway's stop notice.
    pub fn handle_stopping(&mut self, from: u64, boot_count: u64, leaves: bool, replica: &Replica) {
        let members = &replica.state.members.list;
        let notice = Notice {
            boot_count,
            leaves,
            uptime_ms: self.elections.uptime_ms,
        };
        self.transfer.notices.insert(from, notice);
        self.transfer
            .notices
            .retain(|id, _| members.contains_key(id));
        if let Some(raw) = &mut self.raw
            && raw.raft.lead_transferee == Some(from)
        {
            raw.raft.abort_leader_transfer();
        }
    }

    /// Whether a gateway, this one or another, has announced its stop.
    pub(super) fn is_stopping(&self, id: u64) -> bool {
        match id == self.id {
            true => self.transfer.announced_at_ms.is_some(),
            false => self.notice_of(id).is_some(),
        }
    }

    /// Whether another gateway is waiting for this one to continue without it.
    pub(super) fn wants_to_leave(&self, id: u64) -> bool {
        !self.is_stopping(self.id) && self.notice_of(id).is_some_and(|notice| notice.leaves)
    }

    /// Whether the others need nothing more from this gateway before it stops.
    pub fn has_handed_over(&self) -> bool {
        self.transfer.is_over
    }

    /// Whether this stopping gateway ignores further entries and proposals from `other`. Under load
    /// it would otherwise never become idle. `is_persisted` means that its own proposals are all in
    /// the log or the spool.
    pub fn has_left(&self, other: u64, is_persisted: bool) -> bool {
        self.transfer.is_over && is_persisted && !self.is_stopping(other)
    }

    /// Returns a gateway's stop notice, unless it has expired or that gateway has restarted.
    fn notice_of(&self, id: u64) -> Option<&Notice> {
        let notice = self.transfer.notices.get(&id)?;
        let reached = self.heard(id).and_then(|heard| heard.hello.reached);
        let has_restarted = reached.is_some_and(|reached| reached.boot_count > notice.boot_count);
        (!has_restarted && self.elections.uptime_ms < notice.uptime_ms + NOTICE_MS)
            .then_some(notice)
    }

    fn send_notice<T>(&mut self, now: Now, replica: &Replica, out: &mut Outbox<T>) {
        if !self.is_stopping(self.id) {
            return;
        }
        let is_follower = self.remote_leader().is_some();
        let leaves = replica.stopping && is_follower && self.is_past_grace(now);
        let was_just_sent = |(at_ms, last_sent): (u64, bool)| {
            last_sent == leaves && now.mono_ms < at_ms + REPEAT_MS
        };
        if self.transfer.last_sent.is_some_and(was_just_sent) {
            return;
        }
        self.transfer.last_sent = Some((now.mono_ms, leaves));
        let boot_count = replica.boot_count;
        for id in replica.state.members.list.keys().copied() {
            if id != self.id {
                let notice = PeerMessage::Stopping { boot_count, leaves };
                out.send_to(id, notice);
            }
        }
    }

    fn is_past_grace(&self, now: Now) -> bool {
        let announced_at_ms = self.transfer.announced_at_ms;
        announced_at_ms.is_some_and(|at_ms| now.mono_ms >= at_ms + GRACE_MS)
    }

    fn is_present(&self, id: u64) -> bool {
        self.heard(id).is_some() && self.silent_ms(id) < AWAY_MS
    }

    fn is_line_changing(&self, replica: &Replica) -> bool {
        let (voters, _) = self.newest_members(replica);
        let is_pair = voters.len() == 2 && voters.iter().any(|id| self.is_present(*id));
        is_pair && !self.unapplied.is_empty()
    }

    /// Whether stopping now would make the others pause, or would leave proposals in the spool that
    /// are about to be committed.
    fn waits_for_others(&self, is_flushed: bool, replica: &Replica) -> bool {
        if replica.halted.is_some() || !self.has_peers() || self.is_alone(replica) {
            return false;
        }
        if self.is_line_changing(replica) {
            return true;
        }
        match self.leader() {
            Some((id, _)) if id == self.id => self.has_successor(replica),
            Some((id, _)) if !self.is_present(id) => false,
            Some((id, _)) if !is_flushed || self.is_stopping(id) => !is_flushed,
            Some((_, term)) => {
                replica.state.applied_term < term || self.is_needed_by_leader(replica)
            }
            // The successor needs the vote of this gateway.
            None => self.transfer.transferred,
        }
    }

    /// Whether the leader of a pair would be unable to continue immediately without this gateway.
    fn is_needed_by_leader(&self, replica: &Replica) -> bool {
        let voters = &replica.state.voters;
        voters.len() == 2 && voters.contains(&self.id)
    }

    /// Other voters that are present, have all commits, and can write more.
    fn successors(&self, replica: &Replica) -> Vec<u64> {
        let raft = self.raw.as_ref().map(|raw| &raw.raft);
        let Some(raft) = raft.filter(|raft| raft.state == StateRole::Leader) else {
            return Vec::new();
        };
        let is_fit = |id: &u64| {
            let progress = raft.prs().get(*id);
            let is_caught_up =
                progress.is_some_and(|other| other.matched >= replica.state.applied_index);
            let hello = self.heard(*id).map(|heard| &heard.hello);
            // A gateway on a read-only filesystem reports no `reached`.
            let can_write = hello.is_some_and(|h| !h.is_full && !h.is_stuck && h.reached.is_some());
            is_caught_up && can_write && self.is_present(*id) && !self.is_stopping(*id)
        };
        let (voters, _) = self.newest_members(replica);
        voters.into_iter().filter(is_fit).collect()
    }

    fn has_successor(&self, replica: &Replica) -> bool {
        !self.successors(replica).is_empty()
    }

    fn transfer_to_successor(&mut self, replica: &Replica) {
        let successors = self.successors(replica);
        self.hand_over_to(replica.state.applied_index, |id| successors.contains(&id));
    }
}
