//! Manages the set of consumer groups: dispatches calls to them, writes completed generations to
//! the log, and expires idle groups.

use kafka_wire::protocol::ErrorCode;

use super::group::Group;
use super::subscription::CONSUMER;
use super::{
    Coordinator, Description, ENTRY_BYTES, GroupCall, GroupPhase, ID_BYTES_MAX, IDLE_MS_MAX, Join,
    Listed, Outcome, REPEAT_MS, Reply, Sync, Who,
};
use crate::model::{Consumers, Decision, Generation, GroupChange};

impl Coordinator {
    /// Handles a call about a group. Returns `None` if the group queues the reply itself, now or
    /// later.
    pub(super) fn call_group(&mut self, number: u64, id: &str, call: GroupCall) -> Option<Outcome> {
        if id.len() > ID_BYTES_MAX {
            return Some(Err(ErrorCode::INVALID_GROUP_ID));
        }
        self.quota.payer = self.group_owner(id).unwrap_or(self.quota.caller);
        let outcome = match call {
            GroupCall::Join(join) => self.join(number, id, join).err().map(Err),
            GroupCall::Sync(sync) => self.sync(number, id, sync).err().map(Err),
            GroupCall::Heartbeat(who) => Some(self.heartbeat(id, &who).map(Reply::Done)),
            GroupCall::Leave(members) => Some(Ok(Reply::Each(self.leave(id, &members)))),
            GroupCall::Commit(who, offsets) => {
                Some(self.commit(id, &who, offsets).map(Reply::Done))
            }
            GroupCall::Fetch => Some(Ok(Reply::Fetched(self.fetch(id)))),
            GroupCall::Forget(partitions) => Some(self.forget(id, partitions).map(Reply::Each)),
            GroupCall::Describe => Some(self.describe(id).map(Reply::Group)),
            GroupCall::Delete => Some(self.delete(id).map(Reply::Done)),
            GroupCall::Beat(beat) => Some(self.beat(id, &beat).map(Reply::Share)),
            GroupCall::DescribeConsumers => {
                let group = self.as_consumers(id).cloned().map(Reply::Consumers);
                Some(group.ok_or(ErrorCode::GROUP_ID_NOT_FOUND))
            }
        };
        self.collect(id);
        outcome
    }

    /// Returns the group, creating it if necessary. A new group is charged to the memory quota.
    pub(super) fn group(&mut self, id: &str) -> Result<&mut Group, ErrorCode> {
        if !self.live.contains_key(id) {
            let is_new = !self.decided.groups.contains_key(id);
            self.reserve_memory(
                if is_new {
                    2 * (ENTRY_BYTES + id.len())
                } else {
                    0
                },
                true,
            )?;
            let stored = self.decided.groups.get(id);
            let generation = stored.map(|group| group.generation.clone());
            let mut group = Group::of(&generation.unwrap_or_default(), self.now_ms);
            group.owner = self.quota.payer;
            self.live.insert(id.to_owned(), group);
        }
        let group = self.live.get_mut(id).ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?;
        group.used_ms = self.now_ms;
        Ok(group)
    }

    /// Returns the group of which a client claims to be a member.
    pub(super) fn live_group(&mut self, id: &str) -> Result<&mut Group, ErrorCode> {
        self.live.get_mut(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)
    }

    /// Phase and members of a group, if there is such a group.
    pub(super) fn phase_and_generation(
        &self,
        id: &str,
    ) -> Result<(GroupPhase, &Generation), ErrorCode> {
        let live = self.live.get(id);
        let live = live.map(|group| (group.phase(), group.generation()));
        let stored = self.decided.groups.get(id);
        let stored = stored.map(|group| (GroupPhase::Empty, &group.generation));
        live.or(stored).ok_or(ErrorCode::GROUP_ID_NOT_FOUND)
    }

    fn join(&mut self, number: u64, id: &str, join: Join) -> Result<(), ErrorCode> {
        if id.is_empty() {
            return Err(ErrorCode::INVALID_GROUP_ID);
        }
        if self.has_consumers(id) {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        let members = self
            .phase_and_generation(id)
            .ok()
            .map(|(_, group)| &group.members);
        let existing = members.and_then(|members| members.get(&join.member_id));
        let old_bytes = existing.map(|member| member.bytes());
        let added_bytes = join.member.bytes().saturating_sub(old_bytes.unwrap_or(0));
        self.reserve_memory(added_bytes, old_bytes.is_none())?;
        let now_ms = self.now_ms;
        self.group(id)?.join(now_ms, number, join)
    }

    fn sync(&mut self, number: u64, id: &str, sync: Sync) -> Result<(), ErrorCode> {
        let now_ms = self.now_ms;
        self.live_group(id)?.renew_session(now_ms, &sync.who)?;
        let bytes = sync.assignments.iter().map(|(_, share)| share.len());
        self.reserve_memory(bytes.sum(), false)?;
        self.live_group(id)?.sync(now_ms, number, sync)
    }

    fn heartbeat(&mut self, id: &str, who: &Who) -> Result<(), ErrorCode> {
        let now_ms = self.now_ms;
        self.live_group(id)?.heartbeat(now_ms, who)
    }

    fn leave(&mut self, id: &str, members: &[Who]) -> Vec<ErrorCode> {
        let now_ms = self.now_ms;
        if self.has_consumers(id) {
            return self.expel(id, members);
        }
        let leave = |who| {
            self.live_group(id)
                .and_then(|group| group.leave(now_ms, who))
        };
        let results = members.iter().map(leave);
        results
            .map(|results| results.err().unwrap_or_default())
            .collect()
    }

    fn describe(&self, id: &str) -> Result<Description, ErrorCode> {
        if self.as_consumers(id).is_some() {
            return Err(ErrorCode::GROUP_ID_NOT_FOUND);
        }
        let (phase, generation) = self.phase_and_generation(id)?;
        let generation = generation.clone();
        Ok(Description { phase, generation })
    }

    fn delete(&mut self, id: &str) -> Result<(), ErrorCode> {
        if self.phase_and_generation(id)?.0 != GroupPhase::Empty || self.has_consumers(id) {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        self.live.remove(id);
        self.decide(Decision::Group(id.to_owned(), GroupChange::Deleted));
        Ok(())
    }

    pub(super) fn list_groups(&self) -> Vec<Listed> {
        let stored = self.decided.groups.keys();
        let stored = stored.filter(|id| !self.live.contains_key(*id));
        let listed = |id: &String| {
            let (phase, generation) = self.phase_and_generation(id).ok()?;
            let consumers = self.as_consumers(id);
            let protocol_type = consumers.map_or(&*generation.protocol_type, |_| CONSUMER);
            Some(Listed {
                id: id.clone(),
                protocol_type: protocol_type.to_owned(),
                phase: consumers.map_or(phase, Consumers::phase),
                is_classic: consumers.is_none(),
            })
        };
        self.live.keys().chain(stored).filter_map(listed).collect()
    }

    /// Moves a group's queued replies and any newly completed generation to the coordinator's
    /// outputs.
    fn collect(&mut self, id: &str) {
        let Some(group) = self.live.get_mut(id) else {
            return;
        };
        self.out.replies.append(&mut group.replies);
        if std::mem::take(&mut group.is_new) {
            let change = GroupChange::Generation(group.generation().clone());
            self.decide(Decision::Group(id.to_owned(), change));
        }
    }

    pub(super) fn expire_groups(&mut self) {
        let (now_ms, mut changed) = (self.now_ms, Vec::new());
        let stored = &self.decided.groups;
        self.live.retain(|id, group| {
            let before = (group.generation().members.len(), group.invited_count());
            group.expire(now_ms);
            let after = (group.generation().members.len(), group.invited_count());
            self.is_counted &= before == after && (after != (0, 0) || stored.contains_key(id));
            if group.is_new || !group.replies.is_empty() {
                changed.push(id.clone());
                return true;
            }
            after != (0, 0) || stored.contains_key(id) && now_ms < group.used_ms + IDLE_MS_MAX
        });
        changed.iter().for_each(|id| self.collect(id));
        if now_ms >= self.begun_ms + super::GRACE_MS {
            self.forget_idle_groups();
        }
    }

    fn forget_idle_groups(&mut self) {
        let groups = self.decided.groups.iter();
        let idle = groups.filter(|(id, group)| {
            let is_used = self.live.contains_key(*id) || self.has_consumers(id);
            // An earlier leader may have received repeated offset commits that it did not log.
            let unlogged_ms = if group.at_ms < self.begun_ms {
                REPEAT_MS
            } else {
                0
            };
            self.now_ms >= group.at_ms + unlogged_ms + IDLE_MS_MAX && !is_used
        });
        let idle: Vec<String> = idle.map(|(id, _)| id.clone()).collect();
        for id in idle {
            self.decide(Decision::Group(id, GroupChange::Deleted));
        }
    }
}
