//! Membership and rebalancing of one consumer group under Kafka's classic protocol.
//!
//! ```text
//!            join, leave, timeout          all have joined            the leader assigns
//! Empty, Stable ──────────────▶ Preparing ───────────────▶ Completing ──────────────▶ Stable
//!                                   ▲ └─ nobody is left ─▶ Empty  │
//!                                   └───── join, leave, timeout ──┘
//! ```
//! The `join` module handles JoinGroup. Offsets, memory limits and writes to the log are left to
//! the coordinator.

mod join;

use std::collections::BTreeMap;

use kafka_wire::protocol::ErrorCode;

use super::{Assigned, GroupPhase, Outcome, Reply, Sync, Who};
use crate::model::collect::CollectTree;
use crate::model::heap::block_bytes;
use crate::model::{Generation, Owner, map_bytes};

/// A group with its members.
#[derive(Debug)]
pub(super) struct Group {
    /// The members and their generation. While a rebalance is being prepared, the number is still
    /// that of the previous generation.
    generation: Generation,
    phase: GroupPhase,
    /// The deadline of a rebalance.
    until_ms: u64,
    /// When each member last sent a heartbeat or another request.
    heard_ms: BTreeMap<String, u64>,
    /// The number of each member's pending call: a join in `Preparing`, or a sync in `Completing`.
    waiting: BTreeMap<String, u64>,
    /// The member ids given to clients that must join again (KIP-394), each with its expiry time.
    invited: BTreeMap<String, u64>,
    /// The user charged for the group's memory, if the replicated state records no owner.
    pub(super) owner: Owner,
    /// The time of the last call about this group.
    pub(super) used_ms: u64,
    /// Whether the generation is complete but has not been written to the log yet.
    pub(super) is_new: bool,
    /// Replies with the numbers of their calls.
    pub(super) replies: Vec<(u64, Outcome)>,
}

impl Group {
    /// Restores a group from a completed generation.
    pub(super) fn of(generation: &Generation, now_ms: u64) -> Group {
        let members = generation.members.keys();
        Group {
            generation: generation.clone(),
            phase: match generation.members.is_empty() {
                true => GroupPhase::Empty,
                false => GroupPhase::Stable,
            },
            until_ms: 0,
            heard_ms: members.map(|id| (id.clone(), now_ms)).collect_tree(),
            waiting: BTreeMap::new(),
            invited: BTreeMap::new(),
            owner: Owner::default(),
            used_ms: now_ms,
            is_new: false,
            replies: Vec::new(),
        }
    }

    pub(super) fn generation(&self) -> &Generation {
        &self.generation
    }

    pub(super) fn phase(&self) -> GroupPhase {
        self.phase
    }

    /// The group's heap memory, excluding what it shares with its stored generation.
    pub(super) fn heap_bytes(&self, stored: Option<&Generation>) -> usize {
        let maps = [&self.heard_ms, &self.waiting, &self.invited].map(|map| map_bytes(map, |_| 0));
        let replies = block_bytes(self.replies.capacity() * size_of::<(u64, Outcome)>());
        self.generation.heap_bytes(stored) + maps.iter().sum::<usize>() + replies
    }

    pub(super) fn invited_count(&self) -> usize {
        self.invited.len()
    }

    /// Checks that a client is a member of this generation, and renews its session.
    pub(super) fn renew_session(&mut self, now_ms: u64, who: &Who) -> Result<(), ErrorCode> {
        self.check_member(&who.member, who.instance.as_deref())?;
        if who.generation != self.generation.number {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        if let Some(heard_ms) = self.heard_ms.get_mut(&who.member) {
            *heard_ms = now_ms;
        }
        Ok(())
    }

    pub(super) fn heartbeat(&mut self, now_ms: u64, who: &Who) -> Result<(), ErrorCode> {
        self.renew_session(now_ms, who)?;
        match self.phase {
            GroupPhase::Preparing => Err(ErrorCode::REBALANCE_IN_PROGRESS),
            _ => Ok(()),
        }
    }

    /// Handles SyncGroup. The reply is delayed until the group leader has sent the assignments.
    pub(super) fn sync(&mut self, now_ms: u64, call: u64, sync: Sync) -> Result<(), ErrorCode> {
        self.heartbeat(now_ms, &sync.who)?;
        let generation = &mut self.generation;
        let differs = |claimed: Option<String>, actual: &str| {
            claimed.is_some_and(|claimed| claimed != actual)
        };
        if differs(sync.protocol_type, &generation.protocol_type)
            || differs(sync.protocol, &generation.protocol)
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        if self.phase == GroupPhase::Completing && sync.who.member == generation.leader {
            for (id, assignment) in sync.assignments {
                if let Some(member) = generation.members.get_mut(&id) {
                    member.assignment = assignment;
                }
            }
            (self.phase, self.is_new) = (GroupPhase::Stable, true);
        }
        self.wait(sync.who.member, call);
        if self.phase == GroupPhase::Stable {
            self.assign(now_ms);
        }
        Ok(())
    }

    /// Replies to all waiting members with their assignments.
    fn assign(&mut self, now_ms: u64) {
        for (id, call) in std::mem::take(&mut self.waiting) {
            let member = self.generation.members.get(&id);
            let assigned = Assigned {
                protocol_type: self.generation.protocol_type.clone(),
                protocol: self.generation.protocol.clone(),
                assignment: member.map(|one| one.assignment.clone()).unwrap_or_default(),
            };
            self.replies.push((call, Ok(Reply::Assigned(assigned))));
            self.heard_ms.insert(id, now_ms);
        }
    }

    /// Handles LeaveGroup for one member. An admin client may identify a static member by its
    /// instance id alone.
    pub(super) fn leave(&mut self, now_ms: u64, who: &Who) -> Result<(), ErrorCode> {
        if self.invited.remove(&who.member).is_some() {
            return Ok(());
        }
        let id = match who.instance.as_deref() {
            Some(instance) if who.member.is_empty() => self.member_of(instance),
            _ => Some(&who.member),
        };
        let id = id.cloned().unwrap_or_default();
        self.check_member(&id, who.instance.as_deref())?;
        self.remove(&id, ErrorCode::UNKNOWN_MEMBER_ID);
        self.rebalance(now_ms);
        Ok(())
    }

    /// Removes the members whose session has timed out, or that have missed the deadline of a
    /// rebalance.
    pub(super) fn expire(&mut self, now_ms: u64) {
        self.invited.retain(|_, until_ms| now_ms < *until_ms);
        let rebalances = matches!(self.phase, GroupPhase::Preparing | GroupPhase::Completing);
        let is_late = rebalances && now_ms >= self.until_ms;
        // A static member that does not rejoin stays in the group until its session times out.
        let keeps_static = self.phase == GroupPhase::Preparing;
        let members = self.generation.members.iter();
        let gone = members.filter(|(id, member)| {
            let heard_ms = self.heard_ms.get(*id).copied().unwrap_or(0);
            let is_silent = now_ms >= heard_ms + u64::from(member.session_ms);
            let is_kept = keeps_static && member.instance.is_some();
            !self.waiting.contains_key(*id) && (is_silent || is_late && !is_kept)
        });
        let gone: Vec<String> = gone.map(|(id, _)| id.clone()).collect();
        for id in &gone {
            self.remove(id, ErrorCode::UNKNOWN_MEMBER_ID);
        }
        if !gone.is_empty() || is_late {
            self.rebalance(now_ms);
        }
    }

    /// Starts a rebalance unless one is being prepared, and completes the join phase if all members
    /// have joined.
    fn rebalance(&mut self, now_ms: u64) {
        if self.phase != GroupPhase::Preparing {
            for (id, call) in std::mem::take(&mut self.waiting) {
                let error = Err(ErrorCode::REBALANCE_IN_PROGRESS);
                self.replies.push((call, error));
                self.heard_ms.insert(id, now_ms);
            }
            self.begin(GroupPhase::Preparing, now_ms);
        }
        self.complete_join(now_ms);
    }

    fn begin(&mut self, phase: GroupPhase, now_ms: u64) {
        let members = self.generation.members.values();
        let timeout_ms = members.map(|member| member.rebalance_ms).max();
        self.phase = phase;
        self.until_ms = now_ms + u64::from(timeout_ms.unwrap_or(0));
    }

    /// Registers a member's pending call. An earlier call that it has abandoned gets
    /// `REBALANCE_IN_PROGRESS`.
    fn wait(&mut self, id: String, call: u64) {
        let before = self.waiting.insert(id, call);
        let reply = before.map(|call| (call, Err(ErrorCode::REBALANCE_IN_PROGRESS)));
        self.replies.extend(reply);
    }

    fn remove(&mut self, id: &str, code: ErrorCode) {
        self.generation.members.remove(id);
        self.heard_ms.remove(id);
        let call = self.waiting.remove(id);
        self.replies.extend(call.map(|call| (call, Err(code))));
    }

    /// The id that a static member has now.
    fn member_of(&self, instance: &str) -> Option<&String> {
        let mut members = self.generation.members.iter();
        let found = members.find(|(_, member)| member.instance.as_deref() == Some(instance));
        found.map(|(id, _)| id)
    }

    fn check_member(&self, id: &str, instance: Option<&str>) -> Result<(), ErrorCode> {
        match instance.map(|instance| self.member_of(instance)) {
            Some(Some(holder)) if holder != id => Err(ErrorCode::FENCED_INSTANCE_ID),
            Some(None) => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            _ if !self.generation.members.contains_key(id) => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            _ => Ok(()),
        }
    }
}
