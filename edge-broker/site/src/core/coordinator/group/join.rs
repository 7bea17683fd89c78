//! Handles JoinGroup: which clients may join, when a join starts a rebalance, and when the join
//! phase is complete.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kafka_wire::protocol::ErrorCode;

use super::Group;
use crate::core::coordinator::subscription::{CONSUMER, topics};
use crate::core::coordinator::{GroupPhase, Join, Joined, MEMBERS_MAX, Reply};
use crate::model::GroupMember;

/// Session timeouts that a member may ask for, as in Kafka.
const SESSION_MS: RangeInclusive<u32> = 6_000..=1_800_000;

/// The maximum number of protocols per member. Clients normally offer two or three.
const PROTOCOLS_MAX: usize = 16;

impl Group {
    /// Handles a client's request to join the next generation. On `Ok`, a reply is queued now or
    /// later.
    pub(in crate::core::coordinator) fn join(
        &mut self,
        now_ms: u64,
        call: u64,
        join: Join,
    ) -> Result<(), ErrorCode> {
        let instance = join.member.instance.as_deref();
        let old_id = instance.and_then(|one| self.member_of(one)).cloned();
        self.check_join(&join, old_id.as_deref().unwrap_or(&join.member_id))?;
        let is_invited = old_id.is_none() && self.invited.remove(&join.member_id).is_some();
        match (join.member_id.is_empty(), old_id) {
            (true, Some(old_id)) => self.replace(now_ms, call, &old_id, join),
            (true, None) if join.comes_again && instance.is_none() => {
                self.invite(now_ms, call, join);
            }
            (true, None) => self.enter(now_ms, call, join.fresh_id.clone(), join),
            (false, _) if is_invited => self.enter(now_ms, call, join.member_id.clone(), join),
            (false, _) => {
                self.check_member(&join.member_id, instance)?;
                self.rejoin(now_ms, call, join);
            }
        }
        Ok(())
    }

    /// Checks that a client is compatible with the other members. `own_id` is its own current
    /// member id, which is excluded.
    fn check_join(&self, join: &Join, own_id: &str) -> Result<(), ErrorCode> {
        if !SESSION_MS.contains(&join.member.session_ms) {
            return Err(ErrorCode::INVALID_SESSION_TIMEOUT);
        }
        let members = self.generation.members.iter();
        let others = members.filter(|(id, _)| *id != own_id);
        let all_support = |name: &str| others.clone().all(|(_, one)| one.metadata(name).is_some());
        let protocols = &join.member.protocols;
        let count = others.clone().count();
        let is_same_type = count == 0 || join.protocol_type == self.generation.protocol_type;
        if join.protocol_type.is_empty()
            || !is_same_type
            || protocols.len() > PROTOCOLS_MAX
            || !protocols.iter().any(|(name, _)| all_support(name))
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        match count < MEMBERS_MAX {
            true => Ok(()),
            false => Err(ErrorCode::GROUP_MAX_SIZE_REACHED),
        }
    }

    /// Only assigns a member id, so that a client that never receives it leaves no member behind.
    fn invite(&mut self, now_ms: u64, call: u64, join: Join) {
        let until_ms = now_ms + u64::from(join.member.session_ms);
        self.invited.insert(join.fresh_id.clone(), until_ms);
        let joined = Joined {
            member_id: join.fresh_id,
            ..Joined::default()
        };
        self.replies.push((call, Ok(Reply::Joined(joined))));
    }

    /// Adds the member to the next generation, starting a rebalance if necessary.
    fn enter(&mut self, now_ms: u64, call: u64, id: String, join: Join) {
        self.generation.protocol_type = join.protocol_type;
        self.generation.members.insert(id.clone(), join.member);
        self.heard_ms.insert(id.clone(), now_ms);
        if self.phase != GroupPhase::Preparing {
            self.rebalance(now_ms);
        }
        self.wait(id, call);
        self.complete_join(now_ms);
    }

    /// Handles a join by an existing member. If its metadata is unchanged, it has only missed the
    /// reply, which is repeated. The leader of a stable group always triggers a rebalance, for
    /// example because a topic has gained partitions.
    fn rejoin(&mut self, now_ms: u64, call: u64, join: Join) {
        let id = join.member_id.clone();
        let member = self.generation.members.get(&id);
        let is_same = member.is_some_and(|member| member.protocols == join.member.protocols);
        let is_repeat = match self.phase {
            GroupPhase::Completing => is_same,
            GroupPhase::Stable => is_same && id != self.generation.leader,
            _ => false,
        };
        if !is_repeat {
            return self.enter(now_ms, call, id, join);
        }
        let joined = self.joined(&id);
        self.heard_ms.insert(id, now_ms);
        self.replies.push((call, Ok(Reply::Joined(joined))));
    }

    /// Handles a static member that returns after a restart. Its old member id is fenced, and it
    /// keeps its assignment without a rebalance if possible (KIP-345).
    fn replace(&mut self, now_ms: u64, call: u64, old_id: &str, mut join: Join) {
        let id = join.fresh_id.clone();
        let assignment = self.reusable_assignment(old_id, &join);
        self.remove(old_id, ErrorCode::FENCED_INSTANCE_ID);
        let was_leader = self.generation.leader == old_id;
        if was_leader {
            self.generation.leader.clone_from(&id);
        }
        let Some(assignment) = assignment else {
            return self.enter(now_ms, call, id, join);
        };
        join.member.assignment = assignment;
        self.generation.members.insert(id.clone(), join.member);
        let mut joined = self.joined(&id);
        joined.skips = was_leader && join.can_skip;
        if was_leader && !join.can_skip {
            // Hide the leadership from an older client, which would otherwise compute a new
            // assignment.
            (joined.leader, joined.members) = (old_id.to_owned(), Vec::new());
        }
        self.heard_ms.insert(id, now_ms);
        self.is_new = true;
        self.replies.push((call, Ok(Reply::Joined(joined))));
    }

    /// Returns the assignment of member `old_id`, if it is still valid for the client that replaces
    /// it.
    fn reusable_assignment(&self, old_id: &str, join: &Join) -> Option<Bytes> {
        let generation = &self.generation;
        let (old, protocol) = (generation.members.get(old_id)?, &generation.protocol);
        let same_topics = generation.protocol_type != CONSUMER
            || topics(old, protocol) == topics(&join.member, protocol);
        let is_valid = self.phase == GroupPhase::Stable
            && join.protocol_type == generation.protocol_type
            && join.member.metadata(protocol).is_some()
            && same_topics;
        is_valid.then(|| old.assignment.clone())
    }

    /// Starts the next generation if all members have joined, or if the deadline has passed and
    /// only static members are missing.
    pub(super) fn complete_join(&mut self, now_ms: u64) {
        let is_late = now_ms >= self.until_ms && !self.waiting.is_empty();
        let missing = self.generation.members.iter();
        let mut missing = missing.filter(|(id, _)| !self.waiting.contains_key(*id));
        if !missing.all(|(_, member)| is_late && member.instance.is_some()) {
            return;
        }
        self.generation.number = self.generation.number.checked_add(1).unwrap_or(1);
        self.generation.protocol = self.chosen_protocol();
        if !self.waiting.contains_key(&self.generation.leader) {
            self.generation.leader = self.waiting.keys().next().cloned().unwrap_or_default();
        }
        if self.generation.members.is_empty() {
            (self.phase, self.is_new) = (GroupPhase::Empty, true);
            return;
        }
        let members = self.generation.members.values_mut();
        members.for_each(|member| member.assignment = Bytes::new());
        self.begin(GroupPhase::Completing, now_ms);
        for (id, call) in std::mem::take(&mut self.waiting) {
            let joined = self.joined(&id);
            self.replies.push((call, Ok(Reply::Joined(joined))));
            self.heard_ms.insert(id, now_ms);
        }
    }

    /// Chooses the group's protocol. Each member votes for its favourite among the protocols that
    /// all members support.
    fn chosen_protocol(&self) -> String {
        let members = self.generation.members.values();
        let names = |member| GroupMember::protocol_names(member);
        let all_support = |name: &&str| members.clone().all(|one| one.metadata(name).is_some());
        let first = members.clone().take(1).flat_map(names);
        let common: Vec<&str> = first.filter(all_support).collect();
        let favourite = |member| names(member).find(|name| common.contains(name));
        let favourites: Vec<&str> = members.clone().filter_map(favourite).collect();
        let votes = |name: &&&str| favourites.iter().filter(|one| one == name).count();
        let chosen = common.iter().rev().max_by_key(votes);
        chosen.map_or_else(String::new, |name| (*name).to_owned())
    }

    /// Builds the JoinGroup reply for a member.
    fn joined(&self, id: &str) -> Joined {
        let generation = &self.generation;
        let members = generation.members.iter().map(|(id, member)| {
            let metadata = member.metadata(&generation.protocol).cloned();
            let instance = member.instance.clone();
            (id.clone(), instance, metadata.unwrap_or_default())
        });
        Joined {
            member_id: id.to_owned(),
            generation: Some(generation.number),
            protocol: generation.protocol.clone(),
            leader: generation.leader.clone(),
            skips: false,
            members: match id == generation.leader {
                true => members.collect(),
                false => Vec::new(),
            },
        }
    }
}
