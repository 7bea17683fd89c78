//! Applies changes of the membership, and of the line of a pair, to the state.

use super::{Applied, INCARNATION_JUMP, Member, Role, State};
use crate::model::referee::Line;

impl State {
    /// A gateway comes, or changes its part in the site.
    pub(super) fn set_member(&mut self, id: u64, role: Role, member: Member, out: &mut Applied) {
        if self.members.list.is_empty() {
            // The only gateway so far founds a site: all that it has is its own.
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

    /// A gateway leaves the site.
    pub(super) fn remove_member(&mut self, id: u64, out: &mut Applied) {
        self.voters.retain(|voter| *voter != id);
        self.members.list.remove(&id);
        self.members.reached.remove(&id);
        self.clients.release_gateway(id);
        self.members.changed_index = self.applied_index;
        out.members_changed = true;
    }

    /// Applies the state of the line that the leader recorded. If a person named it, others may
    /// have given offsets that are not known here: its own begin far beyond them.
    pub(super) fn set_line(&mut self, line: Line, held: bool, out: &mut Applied) {
        if line.reign() > self.members.line.reign() {
            self.jump_offsets(INCARNATION_JUMP, out);
        }
        (self.members.line, self.members.held) = (line, held);
        self.members.changed_index = self.applied_index;
        out.members_changed = true;
    }

    /// A gateway that votes alone lost something, and goes on under another id.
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
