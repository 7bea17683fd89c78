//! Applies changes of the membership, and of the referee's `Line`, to the state.

use super::{Applied, INCARNATION_JUMP, Member, Role, State};
use crate::model::referee::Line;

impl State {
    /// Adds a gateway to the site or changes its role.
    pub(super) fn set_member(&mut self, id: u64, role: Role, member: Member, out: &mut Applied) {
        if self.members.list.is_empty() {
            // A single gateway is founding a site, so all existing sessions belong to it.
            self.clients.rename_gateway(0, id);
            self.sessions.rename_gateway(0, id);
        }
        self.voters.retain(|voter| *voter != id);
        if role == Role::Voter {
            self.voters.push(id);
            self.voters.sort_unstable();
        }
        self.members.list.insert(id, member);
        self.members.changed_index = self.applied_index;
        out.members_changed = true;
    }

    /// Removes a gateway from the site.
    pub(super) fn remove_member(&mut self, id: u64, out: &mut Applied) {
        self.voters.retain(|voter| *voter != id);
        self.members.list.remove(&id);
        self.members.reached.remove(&id);
        self.clients.release_gateway(id);
        self.members.changed_index = self.applied_index;
        out.members_changed = true;
    }

    /// Applies the `Line` that the leader recorded. If an operator promoted the leader, another
    /// gateway may have assigned offsets that are unknown here, so all offsets jump far beyond
    /// them.
    pub(super) fn set_line(&mut self, line: Line, held: bool, out: &mut Applied) {
        if line.reign() > self.members.line.reign() {
            self.jump_offsets(INCARNATION_JUMP, out);
        }
        (self.members.line, self.members.held) = (line, held);
        self.members.changed_index = self.applied_index;
        out.members_changed = true;
    }

    /// Changes the id of the only voter, which continues under a new id after losing data.
    pub(super) fn rename_only_voter(&mut self, id: u64) {
        if let [voter] = &mut self.voters[..] {
            self.members.reached.remove(voter);
            let member = self.members.list.remove(voter);
            if member.is_some() {
                self.clients.rename_gateway(*voter, id);
                self.sessions.rename_gateway(*voter, id);
            }
            self.members.list.extend(member.map(|member| (id, member)));
            *voter = id;
        }
    }

    /// Members that copy the log and do not vote.
    pub fn learners(&self) -> impl Iterator<Item = u64> + '_ {
        let ids = self.members.list.keys().copied();
        ids.filter(|id| !self.voters.contains(id))
    }
}
