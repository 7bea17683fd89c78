//! The gateways of a site, as raft counts them.
//!
//! A change of members is a control entry like any other. It counts as soon as it is in the log,
//! applied or not: so a gateway that finds itself among the voters there has all commits of before,
//! and every later one needs the new voters. Nothing on the wire or on disk has raft's own form.
//! One change at a time: the next one is proposed when the last one is applied.
//!
//! ```text
//! site join ─▶ learner: copies the log, starts ─▶ has all of it ─▶ voter
//! ```

use bytes::Bytes;
use edge_log::{Frame, Item};
use raft::eraftpb::{self, ConfChangeSingle, ConfChangeType, ConfChangeV2};

use super::topic::Planned;
use super::{AWAY_MS, Output, PendingControl, SiteCore};
use crate::model::{Applied, Control, Level, Member, Now, Refused, Role, State, TopicError};

/// Gateways of a site.
const MEMBERS_MAX: usize = 5;

/// A gateway that lacks no more entries than these is told to vote: the rest comes by itself.
const BEHIND_MAX: u64 = 16;

impl<T> SiteCore<T> {
    /// Whether this gateway's word is enough for a commit.
    pub fn is_alone(&self) -> bool {
        match &self.raw {
            Some(raw) => {
                let voters = raw.raft.prs().conf().voters();
                voters.contains(self.store_id) && voters.ids().len() == 1
            }
            None => votes_alone(&self.state, self.store_id, self.previous_id),
        }
    }

    /// Whether others take part, be it that they only copy the log.
    pub(super) fn has_peers(&self) -> bool {
        let raw = self.raw.as_ref();
        raw.is_some_and(|raw| raw.raft.prs().iter().any(|(id, _)| *id != self.store_id))
    }

    /// Tells raft what new entries change, or what is as before because they overwrite a change.
    pub(super) fn follow_log(&mut self, entries: &[eraftpb::Entry]) {
        let Some(first) = entries.first() else { return };
        let before = self.ahead.len();
        self.ahead.retain(|(index, _)| *index < first.index);
        let mut changed = self.ahead.len() < before;
        // A gateway that was never in a site has nobody to tell raft of.
        let entries = entries.iter().filter(|_| !self.state.voters.is_empty());
        for entry in entries {
            let changes = changes_in(entry.term, &entry.data);
            let changes = changes.into_iter().map(|change| (entry.index, change));
            let known = self.ahead.len();
            self.ahead.extend(changes);
            changed |= self.ahead.len() > known;
        }
        if changed {
            self.tell_raft();
        }
    }

    fn tell_raft(&mut self) {
        let (voters, learners) = self.newest_members();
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
        let known = tracker.iter().map(|(id, _)| *id);
        let gone = known.filter(|id| !is_in(&voters, *id) && !is_in(&learners, *id));
        let gone = gone.map(|id| change(id, None));
        let changes: Vec<_> = new_voters.chain(new_learners).chain(gone).collect();
        for change in changes {
            // An error says that the last voter would go, and others vote always.
            let _ = raw.raft.apply_conf_change(&change);
        }
    }

    /// Voters and learners by all that is in the log.
    pub(super) fn newest_members(&self) -> (Vec<u64>, Vec<u64>) {
        let mut voters = match votes_alone(&self.state, self.store_id, self.previous_id) {
            true => vec![self.store_id],
            false => self.state.voters.clone(),
        };
        let mut learners: Vec<u64> = self.state.learners().collect();
        for (_, control) in &self.ahead {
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

    /// Tells which sessions came to this gateway, went, or have to go.
    pub(super) fn tell_moves(&mut self, applied: &Applied) {
        let moves = applied.moves.iter();
        let own = moves.filter(|one| one.gateway == self.store_id);
        let own: Vec<_> = own.map(|one| (one.client.clone(), one.what)).collect();
        if !own.is_empty() {
            self.out.push_back(Output::Sessions(own));
        }
    }

    pub(super) fn found(&mut self, site_id: u128, name: String, member: Member) -> Planned {
        if self.state.members.site_id != 0 {
            return Planned::Done(None);
        }
        let founded = Control::Founded { site_id, name };
        self.controls.push_back(PendingControl::silent(founded));
        Planned::Control(Control::Member {
            id: self.store_id,
            member: Some((Role::Voter, member)),
        })
    }

    pub(super) fn let_join(&mut self, id: u64, member: Member) -> Result<Planned, TopicError> {
        let members = &self.state.members.list;
        if let Some(known) = members.get(&id).filter(|known| known.key == member.key) {
            let name = known.name.clone();
            return match known.addresses == member.addresses {
                true => Ok(Planned::Done(None)),
                false => self.change_member(id, Some((self.role(id), Member { name, ..member }))),
            };
        }
        let mut known = members.iter();
        let itself = known.find(|(_, known)| known.key == member.key);
        let itself = itself.map(|(id, _)| *id);
        let named = self.member_named(&member.name);
        let why = match named.is_some() && named != itself {
            true => "a member has this name; give another one (site.name), or join with --replaces",
            false if members.len() < MEMBERS_MAX || itself.is_some() => "",
            false => "a site has at most five gateways",
        };
        if !why.is_empty() {
            let (name, why) = (member.name, why.into());
            return Err(TopicError::Member { name, why });
        }
        let joins = self.change_member(id, Some((Role::Learner, member)))?;
        // Its old store goes with the same frame.
        if let Some(itself) = itself
            && let Planned::Control(leaves) = self.remove(itself)?
        {
            self.controls.push_back(PendingControl::silent(leaves));
        }
        Ok(joins)
    }

    fn role(&self, id: u64) -> Role {
        match self.state.voters.contains(&id) {
            true => Role::Voter,
            false => Role::Learner,
        }
    }

    pub(super) fn let_leave(&mut self, name: &str) -> Result<Planned, TopicError> {
        match self.member_named(name) {
            Some(id) => self.remove(id),
            None => Err(TopicError::Member {
                name: name.to_owned(),
                why: "no such member; see edge-broker site status".into(),
            }),
        }
    }

    fn remove(&mut self, id: u64) -> Result<Planned, TopicError> {
        if id == self.store_id {
            // The others are asked again, once one of them leads.
            self.hand_over(self.state.applied_index);
            return Err(Refused::NoLeader.into());
        }
        let (voters, _) = self.newest_members();
        if voters.len() == 2 && voters.contains(&id) {
            self.let_go(id);
            return Err(Refused::NoLeader.into());
        }
        self.change_member(id, None)
    }

    fn change_member(
        &mut self,
        id: u64,
        member: Option<(Role, Member)>,
    ) -> Result<Planned, TopicError> {
        if self.members_change() {
            return Err(Refused::NoLeader.into());
        }
        Ok(Planned::Control(Control::Member { id, member }))
    }

    fn member_named(&self, name: &str) -> Option<u64> {
        let mut members = self.state.members.list.iter();
        members
            .find(|(_, member)| member.name == name)
            .map(|(id, _)| *id)
    }

    /// Whether a change of members is on its way.
    pub(super) fn members_change(&self) -> bool {
        let mut waiting = self.controls.iter();
        waiting.any(|pending| changes_members(&pending.control)) || !self.ahead.is_empty()
    }

    /// A gateway that copies the log, has all of it, and is there.
    pub(super) fn ready_learner(&self, now: Now) -> Option<u64> {
        let raw = self.raw.as_ref()?;
        let last = raw.raft.raft_log.last_index();
        let is_ready = |id: &u64| {
            let progress = raw.raft.prs().get(*id);
            let is_near = progress.is_some_and(|other| other.matched + BEHIND_MAX >= last);
            let heard = self.heard(*id);
            let is_well = heard.is_some_and(|heard| {
                let hello = &heard.hello;
                now.mono_ms < heard.at_ms + AWAY_MS && !hello.is_stuck
            });
            is_near && is_well && !self.leaves(now, *id)
        };
        self.state.learners().find(is_ready)
    }

    /// Lets a gateway vote that has all of the log.
    pub(super) fn promote(&mut self, now: Now) {
        if !self.leads || self.members_change() || !self.may_take_in() {
            return;
        }
        let ready = self.ready_learner(now);
        let member = ready.and_then(|id| Some((id, self.state.members.list.get(&id)?.clone())));
        if let Some((id, member)) = member {
            let member = Some((Role::Voter, member));
            let control = Control::Member { id, member };
            self.controls.push_back(PendingControl::silent(control));
        }
    }
}

/// Whether an entry says who is in the site, or by which line it goes.
fn changes_members(control: &Control) -> bool {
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

/// Whether a store decides alone, by the state. `previous_id` is its id before it lost something;
/// 0 = it lost that, too.
fn votes_alone(state: &State, id: u64, previous_id: Option<u64>) -> bool {
    let was_it = |voter| match previous_id {
        Some(0) => state.members.list.len() == 1,
        previous_id => previous_id == Some(voter),
    };
    match state.voters[..] {
        [] => true,
        [voter] => voter == id || was_it(voter),
        _ => false,
    }
}

/// Raft's word for a change; no role = away.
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
