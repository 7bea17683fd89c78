//! Operations on the members of a site: founding it, joining it and leaving it.
//!
//! Only one change is in progress at a time. `consensus::membership` passes each one on to Raft.

use super::topics::Planned;
use super::{Leader, PendingControl};
use crate::core::consensus::changes_members;
use crate::core::{Consensus, Replica};
use crate::model::{Control, Member, Refused, Role, TopicError};

/// The maximum number of gateways in a site.
const MEMBERS_MAX: usize = 5;

impl<T> Leader<T> {
    /// Founds a site with this gateway as its first voter, unless one exists already.
    pub(super) fn found(
        &mut self,
        site_id: u128,
        name: String,
        member: Member,
        replica: &Replica,
    ) -> Planned {
        if replica.state.members.site_id != 0 {
            return Planned::Done(None);
        }
        let founded = Control::Founded { site_id, name };
        self.push_control(founded);
        Planned::Control(Control::Member {
            id: replica.store_id,
            member: Some((Role::Voter, member)),
        })
    }

    pub(super) fn plan_join(
        &mut self,
        id: u64,
        member: Member,
        replica: &Replica,
        consensus: &mut Consensus,
    ) -> Result<Planned, TopicError> {
        let members = &replica.state.members.list;
        if let Some(existing) = members
            .get(&id)
            .filter(|existing| existing.key == member.key)
        {
            let name = existing.name.clone();
            if existing.addresses == member.addresses {
                return Ok(Planned::Done(None));
            }
            let moved = Some((self.role(id, replica), Member { name, ..member }));
            return self.change_member(id, moved, consensus);
        }
        let mut existing = members.iter();
        let old_id = existing.find(|(_, existing)| existing.key == member.key);
        let old_id = old_id.map(|(id, _)| *id);
        self.check_name_and_count(&member.name, old_id, replica)?;
        let joins = self.change_member(id, Some((Role::Learner, member)), consensus)?;
        // A gateway that rejoins with a new store has its old store id removed in the same frame.
        if let Some(old_id) = old_id
            && let Planned::Control(leaves) = self.remove(old_id, replica, consensus)?
        {
            self.push_control(leaves);
        }
        Ok(joins)
    }

    /// Refuses a name that is taken, or a sixth gateway. `old_id` is the joining gateway's previous
    /// id, if it is rejoining.
    fn check_name_and_count(
        &self,
        name: &str,
        old_id: Option<u64>,
        replica: &Replica,
    ) -> Result<(), TopicError> {
        let (named, count) = (
            self.member_named(name, replica),
            replica.state.members.list.len(),
        );
        let why = match named.is_some() && named != old_id {
            true => "a member has this name; give another one (site.name), or join with --replaces",
            false if count < MEMBERS_MAX || old_id.is_some() => return Ok(()),
            false => "a site has at most five gateways",
        };
        let (name, why) = (name.to_owned(), why.into());
        Err(TopicError::Member { name, why })
    }

    fn role(&self, id: u64, replica: &Replica) -> Role {
        match replica.state.voters.contains(&id) {
            true => Role::Voter,
            false => Role::Learner,
        }
    }

    pub(super) fn plan_leave(
        &mut self,
        name: &str,
        replica: &Replica,
        consensus: &mut Consensus,
    ) -> Result<Planned, TopicError> {
        match self.member_named(name, replica) {
            Some(id) => self.remove(id, replica, consensus),
            None => Err(TopicError::Member {
                name: name.to_owned(),
                why: "no such member; see edge-broker site status".into(),
            }),
        }
    }

    fn remove(
        &mut self,
        id: u64,
        replica: &Replica,
        consensus: &mut Consensus,
    ) -> Result<Planned, TopicError> {
        if id == replica.store_id {
            // The leader cannot remove itself. It hands over, and the request is retried at the new
            // leader.
            consensus.hand_over(replica.state.applied_index);
            return Err(Refused::NoLeader.into());
        }
        let (voters, _) = consensus.newest_members(replica);
        if voters.len() == 2 && voters.contains(&id) {
            // A member of a pair must lose its vote first. The request is retried after that.
            consensus.mark_leaving(id);
            return Err(Refused::NoLeader.into());
        }
        self.change_member(id, None, consensus)
    }

    fn change_member(
        &mut self,
        id: u64,
        member: Option<(Role, Member)>,
        consensus: &Consensus,
    ) -> Result<Planned, TopicError> {
        if self.is_changing_members(consensus) {
            return Err(Refused::NoLeader.into());
        }
        Ok(Planned::Control(Control::Member { id, member }))
    }

    fn member_named(&self, name: &str, replica: &Replica) -> Option<u64> {
        let mut members = replica.state.members.list.iter();
        members
            .find(|(_, member)| member.name == name)
            .map(|(id, _)| *id)
    }

    /// Whether a membership change is in progress.
    pub fn is_changing_members(&self, consensus: &Consensus) -> bool {
        let mut waiting = self.controls.iter();
        waiting.any(|pending| changes_members(&pending.control))
            || consensus.has_unapplied_changes()
    }

    /// Drops a stopping gateway's queued claim to the line, which is the right to continue alone in
    /// a pair without a referee. The other gateway may stop before the claim is committed, and then
    /// neither would hold the line.
    pub fn withdraw_line(&mut self, replica: &Replica, consensus: &Consensus) {
        let own = Some(replica.store_id);
        let takes_line = |pending: &PendingControl<T>| match pending.control {
            Control::Line { line, held } => held && line.alone == own,
            _ => false,
        };
        if !consensus.is_alone(replica) && self.controls.iter().all(takes_line) {
            self.controls.clear();
        }
    }
}
