//! Keeps Raft's voters and learners in step with the membership entries in the log.
//!
//! A membership change is an ordinary control entry, and Raft's own `ConfChange` format is never
//! sent or stored. A change takes effect as soon as it is in the log, before it is applied. So a
//! gateway whose log lists it as a voter has all earlier commits, and every later commit needs the
//! new voters. Changes happen one at a time: the next is proposed only when the previous one is
//! applied.
//!
//! ```text
//! site join ─▶ learner: copies the log, starts ─▶ has all of it ─▶ voter
//! ```

use bytes::Bytes;
use edge_log::{Frame, Item};
use raft::eraftpb::{self, ConfChangeSingle, ConfChangeType, ConfChangeV2};

use super::heartbeat::AWAY_MS;
use super::{Consensus, LocalState};
use crate::core::Replica;
use crate::model::{Control, Level, Now, Role, State};

/// A learner is promoted to voter once it lags by at most this many entries.
const BEHIND_MAX: u64 = 16;

impl Consensus {
    /// Whether this gateway is the only voter, and so can commit by itself.
    pub fn is_alone(&self, replica: &Replica) -> bool {
        match &self.raw {
            Some(raw) => {
                let voters = raw.raft.prs().conf().voters();
                (voters.is_singleton() || voters.ids().len() == 1) && voters.contains(self.id)
            }
            None => votes_alone(&replica.state, self.id, replica.previous_id),
        }
    }

    /// Whether the Raft group has other members, including learners.
    pub fn has_peers(&self) -> bool {
        let raw = self.raw.as_ref();
        raw.is_some_and(|raw| raw.raft.prs().iter().any(|(id, _)| *id != self.id))
    }

    /// Whether a change of members is in the log and not applied yet.
    pub fn has_unapplied_changes(&self) -> bool {
        !self.unapplied.is_empty()
    }

    /// Updates Raft's configuration if new entries contain a membership change or overwrite one.
    pub(super) fn follow_log(&mut self, entries: &[eraftpb::Entry], replica: &Replica) {
        let Some(first) = entries.first() else { return };
        let before = self.unapplied.len();
        self.unapplied.retain(|(index, _)| *index < first.index);
        let mut changed = self.unapplied.len() < before;
        // A gateway that has never had peers has no membership changes, so skip the decoding.
        let entries = entries.iter().filter(|_| !replica.state.voters.is_empty());
        for entry in entries {
            let changes = changes_in(entry.term, &entry.data);
            let changes = changes.into_iter().map(|change| (entry.index, change));
            let len_before = self.unapplied.len();
            self.unapplied.extend(changes);
            changed |= self.unapplied.len() > len_before;
        }
        if changed {
            self.sync_raft_config(replica);
        }
    }

    fn sync_raft_config(&mut self, replica: &Replica) {
        let (voters, learners) = self.newest_members(replica);
        let Some(raw) = &mut self.raw else { return };
        let (tracker, is_in) = (raw.raft.prs(), |list: &[u64], id| list.contains(&id));
        let new_voters = voters
            .iter()
            .filter(|id| !tracker.conf().voters().contains(**id));
        let new_voters = new_voters.map(|id| change(*id, Some(Role::Voter)));
        let new_learners = learners
            .iter()
            .filter(|id| !tracker.conf().learners().contains(id));
        let new_learners = new_learners.map(|id| change(*id, Some(Role::Learner)));
        let tracked = tracker.iter().map(|(id, _)| *id);
        let gone = tracked.filter(|id| !is_in(&voters, *id) && !is_in(&learners, *id));
        let gone = gone.map(|id| change(id, None));
        let changes: Vec<_> = new_voters.chain(new_learners).chain(gone).collect();
        for change in changes {
            // This fails only if the last voter would be removed, and there is always another
            // voter.
            let _ = raw.raft.apply_conf_change(&change);
        }
    }

    /// Returns the voters and learners according to the whole log, including unapplied entries.
    pub fn newest_members(&self, replica: &Replica) -> (Vec<u64>, Vec<u64>) {
        let mut voters = match votes_alone(&replica.state, self.id, replica.previous_id) {
            true => vec![self.id],
            false => replica.state.voters.clone(),
        };
        let mut learners: Vec<u64> = replica.state.learners().collect();
        for (_, control) in &self.unapplied {
            let Control::Member { id, member } = control else {
                continue;
            };
            voters.retain(|voter| voter != id);
            learners.retain(|learner| learner != id);
            match member {
                Some((Role::Voter, _)) => voters.push(*id),
                Some((Role::Learner, _)) => learners.push(*id),
                None => {}
            }
        }
        (voters, learners)
    }

    /// Returns a learner that has caught up, is reachable and is not leaving.
    pub(super) fn ready_learner(&self, now: Now, replica: &Replica) -> Option<u64> {
        let raw = self.raw.as_ref()?;
        let last = raw.raft.raft_log.last_index();
        let is_ready = |id: &u64| {
            let progress = raw.raft.prs().get(*id);
            let is_near = progress.is_some_and(|other| other.matched + BEHIND_MAX >= last);
            let heard = self.heard(*id);
            let is_healthy = heard.is_some_and(|heard| {
                let hello = &heard.hello;
                now.mono_ms < heard.at_ms + AWAY_MS && !hello.is_stuck
            });
            is_near && is_healthy && !self.leaves(now, *id)
        };
        replica.state.learners().find(is_ready)
    }

    /// Returns the entry that promotes a caught-up learner to voter, if that is allowed now.
    pub fn promote(&self, now: Now, local: LocalState, replica: &Replica) -> Option<Control> {
        let id = self.ready_learner(now, replica)?;
        if !local.may_change || !self.may_add_voter(replica) {
            return None;
        }
        let member = Some((Role::Voter, replica.state.members.list.get(&id)?.clone()));
        Some(Control::Member { id, member })
    }
}

/// Whether an entry changes the members, or the record of which gateway may continue alone
/// (`Line`).
pub fn changes_members(control: &Control) -> bool {
    matches!(control, Control::Member { .. } | Control::Line { .. })
}

/// The changes of members in an entry's data.
pub(super) fn changes_in(term: u64, data: &Bytes) -> Vec<Control> {
    if data.is_empty() {
        return Vec::new();
    }
    let Some(frame) = Frame::decode(data.clone()).ok() else {
        return Vec::new();
    };
    let applies = frame.header().proposer_term == term;
    let changes = frame.items().filter_map(|item| match item {
        Item::Control(bytes) if applies && bytes.first() == Some(&Level::FOURTH.0) => {
            Control::decode(&bytes).ok()
        }
        _ => None,
    });
    changes.filter(changes_members).collect()
}

/// Whether the state makes this store the only voter. `previous_id` is the id that the store had
/// before it lost data, or 0 if that id was lost too.
fn votes_alone(state: &State, id: u64, previous_id: Option<u64>) -> bool {
    let is_former_id = |voter| match previous_id {
        Some(0) => state.members.list.len() == 1,
        previous_id => previous_id == Some(voter),
    };
    match state.voters[..] {
        [] => true,
        [voter] => voter == id || is_former_id(voter),
        _ => false,
    }
}

/// Builds a Raft configuration change. Without a role, the member is removed.
pub(super) fn change(id: u64, role: Option<Role>) -> ConfChangeV2 {
    let mut single = ConfChangeSingle {
        node_id: id,
        ..Default::default()
    };
    single.set_change_type(match role {
        Some(Role::Voter) => ConfChangeType::AddNode,
        Some(Role::Learner) => ConfChangeType::AddLearnerNode,
        None => ConfChangeType::RemoveNode,
    });
    let mut change = ConfChangeV2::default();
    change.set_changes(vec![single].into());
    change
}
