//! One consumer group while its members come and go: Kafka's classic protocol.
//!
//! ```text
//!            join, leave, timeout          all have joined            the leader assigns
//! Empty, Stable ──────────────▶ Preparing ───────────────▶ Completing ──────────────▶ Stable
//!                                   ▲ └─ nobody is left ─▶ Empty  │
//!                                   └───── join, leave, timeout ──┘
//! ```
//! Pure. `join` has the way in. Offsets, room and the log are the coordinator's business.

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
    /// While the group prepares, the number is still that of the last generation.
    generation: Generation,
    phase: GroupPhase,
    /// The deadline of a rebalance.
    until_ms: u64,
    /// The last sign of life of each member.
    heard_ms: BTreeMap<String, u64>,
    /// The call that each member waits in: a join while it prepares, a sync while it completes.
    waiting: BTreeMap<String, u64>,
    /// Ids that were given to clients that have to come again, and until when they count.
    invited: BTreeMap<String, u64>,
    /// The user who is charged for it while the state names none.
    pub(super) owner: Owner,
    /// The last call about it.
    pub(super) used_ms: u64,
    /// The generation is complete, and the log does not have it yet.
    pub(super) is_new: bool,
    /// Replies with the numbers of their calls.
    pub(super) replies: Vec<(u64, Outcome)>,
}

impl Group {
    /// Goes on with a complete generation.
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

    /// Memory that it points to, without what it shares with its stored generation.
    pub(super) fn heap_bytes(&self, stored: Option<&Generation>) -> usize {
        let maps = [&self.heard_ms, &self.waiting, &self.invited].map(|map| map_bytes(map, |_| 0));
        let replies = block_bytes(self.replies.capacity() * size_of::<(u64, Outcome)>());
        self.generation.heap_bytes(stored) + maps.iter().sum::<usize>() + replies
    }

    pub(super) fn invited_count(&self) -> usize {
        self.invited.len()
    }

    /// Checks that a client is a member of this generation; that is a sign of life, too.
    pub(super) fn hear(&mut self, now_ms: u64, who: &Who) -> Result<(), ErrorCode> {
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
        self.hear(now_ms, who)?;
        match self.phase {
            GroupPhase::Preparing => Err(ErrorCode::REBALANCE_IN_PROGRESS),
            _ => Ok(()),
        }
    }

    /// A member wants its assignment. It waits for that of the leader.
    pub(super) fn sync(&mut self, now_ms: u64, call: u64, sync: Sync) -> Result<(), ErrorCode> {
        self.heartbeat(now_ms, &sync.who)?;
        let generation = &mut self.generation;
        let differs = |said: Option<String>, is: &str| said.is_some_and(|said| said != is);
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

    /// Tells all that wait their assignments.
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

    /// A member leaves. A tool names a static one by its instance alone.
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

    /// Members that are silent go, and so do those that keep a rebalance waiting.
    pub(super) fn expire(&mut self, now_ms: u64) {
        self.invited.retain(|_, until_ms| now_ms < *until_ms);
        let rebalances = matches!(self.phase, GroupPhase::Preparing | GroupPhase::Completing);
        let is_late = rebalances && now_ms >= self.until_ms;
        // A static member keeps its place for the length of its session.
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

    /// Begins a rebalance if none is prepared, and goes on with it if all are there.
    fn rebalance(&mut self, now_ms: u64) {
        if self.phase != GroupPhase::Preparing {
            for (id, call) in std::mem::take(&mut self.waiting) {
                let again = Err(ErrorCode::REBALANCE_IN_PROGRESS);
                self.replies.push((call, again));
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

    /// A member waits in a call. One that it gave up before is told to try again.
    fn wait(&mut self, id: String, call: u64) {
        let before = self.waiting.insert(id, call);
        let again = before.map(|call| (call, Err(ErrorCode::REBALANCE_IN_PROGRESS)));
        self.replies.extend(again);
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
            Some(Some(known)) if known != id => Err(ErrorCode::FENCED_INSTANCE_ID),
            Some(None) => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            _ if !self.generation.members.contains_key(id) => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            _ => Ok(()),
        }
    }
}
