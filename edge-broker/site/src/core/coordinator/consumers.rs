//! Groups whose partitions the coordinator assigns: Kafka's consumer protocol (KIP-848).
//!
//! ```text
//! a member joins, leaves or changes topics   ─▶ new epoch, a target for each    `assignor`
//! heartbeat of a member ─▶ it revokes, confirms, and gets free partitions       `member`
//! ```
//! There is no group-wide barrier, and a partition never belongs to two members. Every step is
//! committed before its member learns of it, so a new leader can continue in the middle of a
//! rebalance. Only the members' deadlines are not logged, so they restart after a leader change.
//!
//! All members of a group use the same protocol. An empty group can switch protocols, and keeps its
//! offsets.

mod assignor;
mod member;
mod rebalance;

use std::collections::{BTreeMap, BTreeSet};

use kafka_wire::protocol::ErrorCode;

use super::{Beat, Coordinator, ENTRY_BYTES, GroupPhase, MEMBERS_MAX, Share, Who};
use crate::model::collect::CollectTree;
use crate::model::{Consumer, Consumers, ConsumersChange, Coordinated, Decision, GroupChange};

/// The special epochs with which a heartbeat joins the group, or leaves it permanently.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// The memory limit for changes that are not in a frame yet. Beyond it, members must retry. The
/// limit is needed because a 30-byte heartbeat can reassign all partitions of its group.
const UNWRITTEN_BYTES_MAX: usize = 2 << 20;

/// The empty stand-in for a group that does not exist yet.
static EMPTY_GROUP: Consumers = Consumers {
    epoch: 0,
    members: BTreeMap::new(),
    targets: BTreeMap::new(),
};

/// The deadline of each member, by group id and member id.
pub(super) type Deadlines = BTreeMap<(String, String), Deadline>;

/// The times at which a member is removed from its group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    /// The session timeout, which each heartbeat renews.
    session_end_ms: u64,
    /// The deadline that applies while the member has partitions to give up.
    revoking_ms: Option<u64>,
}

impl Deadline {
    fn of(member: &Consumer, now_ms: u64) -> Deadline {
        let revoking_ms = now_ms + u64::from(member.rebalance_ms);
        Deadline {
            session_end_ms: now_ms + u64::from(member.session_ms),
            revoking_ms: (!member.revoking.is_empty()).then_some(revoking_ms),
        }
    }
}

/// Returns fresh deadlines for all members, as a new leader grants them.
pub(super) fn deadlines(decided: &Coordinated, now_ms: u64) -> Deadlines {
    let all = decided.groups.iter().flat_map(|(id, group)| {
        let members = group.consumers.members.iter();
        members.map(move |(name, one)| ((id.clone(), name.clone()), Deadline::of(one, now_ms)))
    });
    all.collect_tree()
}

impl Consumers {
    /// The group's phase, which depends on whether all members have reached their target
    /// assignments.
    pub fn phase(&self) -> GroupPhase {
        match self.members.keys().all(|id| self.is_settled(id)) {
            _ if self.members.is_empty() => GroupPhase::Empty,
            true => GroupPhase::Stable,
            false => GroupPhase::Reconciling,
        }
    }
}

impl Coordinator {
    /// Returns a group's consumer-protocol state, which is empty if the group does not exist.
    pub(super) fn consumers(&self, id: &str) -> &Consumers {
        let group = self.decided.groups.get(id);
        group.map_or(&EMPTY_GROUP, |group| &group.consumers)
    }

    /// Like `consumers`, but only if the group's current or most recent members use the consumer
    /// protocol.
    pub(super) fn as_consumers(&self, id: &str) -> Option<&Consumers> {
        Some(self.consumers(id)).filter(|group| group.epoch > 0 && !self.has_classic_members(id))
    }

    /// Whether a group currently has members that use the consumer protocol.
    pub(super) fn has_consumers(&self, id: &str) -> bool {
        !self.consumers(id).members.is_empty()
    }

    fn has_classic_members(&self, id: &str) -> bool {
        let group = self.live.get(id);
        group.is_some_and(|group| group.phase() != GroupPhase::Empty)
    }

    /// Handles a heartbeat, with which a member joins, leaves, or moves towards its target
    /// assignment.
    pub(super) fn beat(&mut self, id: &str, beat: &Beat) -> Result<Share, ErrorCode> {
        if self.has_classic_members(id) {
            return Err(ErrorCode::GROUP_ID_NOT_FOUND);
        }
        if self.unwritten_bytes > UNWRITTEN_BYTES_MAX {
            let key = (id.to_owned(), beat.who.member.clone());
            if let Some(deadline) = self.deadlines.get_mut(&key) {
                deadline.session_end_ms = self.now_ms + u64::from(beat.session_ms);
            }
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        match beat.who.generation {
            LEAVE_EPOCH | Consumer::AWAY => return self.depart(id, &beat.who),
            JOIN_EPOCH => self.enter(id, beat)?,
            _ => {
                let (group, name) = (self.consumers(id), beat.who.member.as_str());
                let before = group.sender(beat)?;
                let member = before.clone().updated_from(beat);
                if member != *before {
                    self.grow(id, group.replacing(Some(name), name, member), false)?;
                }
            }
        }
        self.step(id, beat)
    }

    /// Adds a joining member. It starts without partitions, even if it held some before. A
    /// rejoining member keeps its target assignment, and so does a static member that returns under
    /// a new id.
    fn enter(&mut self, id: &str, beat: &Beat) -> Result<(), ErrorCode> {
        let (group, Who { member: name, .. }) = (self.consumers(id), &beat.who);
        let instance = beat.who.instance.clone();
        let holder = instance.as_deref().and_then(|one| group.member_of(one));
        let existing = group.members.contains_key(name).then_some(name);
        let is_away = |holder: &String| group.members[holder].epoch == Consumer::AWAY;
        if holder.is_some_and(|holder| holder != name && (existing.is_some() || !is_away(holder))) {
            return Err(ErrorCode::UNRELEASED_INSTANCE_ID);
        }
        let old = holder.or(existing).map(String::as_str);
        if old.is_none() && group.members.len() >= MEMBERS_MAX {
            return Err(ErrorCode::GROUP_MAX_SIZE_REACHED);
        }
        let member = Consumer {
            instance,
            ..Consumer::default()
        };
        let change = group.replacing(old, name, member.updated_from(beat));
        self.grow(id, change, old.is_none())
    }

    /// Moves the member one step towards its target, and returns the partitions that it may read.
    fn step(&mut self, id: &str, beat: &Beat) -> Result<Share, ErrorCode> {
        let (group, name, owned) = (self.consumers(id), &beat.who.member, beat.owned.as_ref());
        let member = group.reconciled(name, owned);
        let member = member.ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        let (before, assigned) = (&group.members[name], member.assigned());
        // A client that may have missed a response sends all fields again, and needs the full
        // assignment.
        let is_full_request = beat.rebalance_ms.is_some() && owned.is_some();
        let has_changed = assigned != before.assigned() || beat.who.generation != before.epoch;
        let assigned = (is_full_request || has_changed || beat.who.generation == JOIN_EPOCH)
            .then_some(assigned);
        let (epoch, mut deadline) = (member.epoch, Deadline::of(&member, self.now_ms));
        let key = (id.to_owned(), name.clone());
        if !member.revoking.is_empty() && member.revoking == before.revoking {
            deadline.revoking_ms = self.deadlines.get(&key).and_then(|it| it.revoking_ms);
        }
        if member != *before {
            self.change(id, group.replacing(Some(name), name, member));
        }
        self.deadlines.insert(key, deadline);
        let is_settled = self.consumers(id).is_settled(name);
        Ok(Share {
            epoch,
            assigned,
            is_settled,
        })
    }

    /// Handles a member that leaves. A static member that is only restarting keeps its target
    /// assignment.
    fn depart(&mut self, id: &str, who: &Who) -> Result<Share, ErrorCode> {
        let (group, name) = (self.consumers(id), who.member.as_str());
        let mut member = group.named(who)?.clone();
        if who.generation == Consumer::AWAY && member.instance.is_some() {
            (member.epoch, member.held, member.revoking) = (Consumer::AWAY, [].into(), [].into());
            let deadline = Deadline::of(&member, self.now_ms);
            self.change(id, group.replacing(Some(name), name, member));
            self.deadlines.insert((id.into(), name.into()), deadline);
        } else {
            self.change(id, group.without([name.to_owned()].into()));
        }
        Ok(Share {
            epoch: who.generation,
            assigned: None,
            is_settled: true,
        })
    }

    /// Removes members at an admin client's request. A static member may be identified by its
    /// instance id alone.
    pub(super) fn expel(&mut self, id: &str, members: &[Who]) -> Vec<ErrorCode> {
        let (group, mut gone) = (self.consumers(id), BTreeSet::new());
        let find = |who: &Who| {
            let instance = who.instance.as_deref().filter(|_| who.member.is_empty());
            let found = match instance.and_then(|one| group.member_of(one)) {
                Some(name) => Ok(name),
                None => group.named(who).map(|_| &who.member),
            };
            gone.extend(found.ok().cloned());
            found.err().unwrap_or_default()
        };
        let codes = members.iter().map(find).collect();
        if !gone.is_empty() {
            self.change(id, group.without(gone));
        }
        codes
    }

    /// Removes the members whose session has timed out, or that have not revoked their partitions
    /// in time.
    pub(super) fn expire_consumers(&mut self) {
        let now_ms = self.now_ms;
        let is_expired = |_: &_, at: &mut Deadline| {
            now_ms >= at.session_end_ms || at.revoking_ms.is_some_and(|at| now_ms >= at)
        };
        let mut expired = BTreeMap::<String, BTreeSet<String>>::new();
        for ((id, name), _) in self.deadlines.extract_if(.., is_expired) {
            expired.entry(id).or_default().insert(name);
        }
        for (id, gone) in expired {
            self.change(&id, self.consumers(&id).without(gone));
        }
    }

    /// Applies a change after reserving the memory that it adds.
    fn grow(&mut self, id: &str, change: ConsumersChange, is_new: bool) -> Result<(), ErrorCode> {
        let is_known = self.decided.groups.contains_key(id);
        let entry = if is_known { 0 } else { ENTRY_BYTES + id.len() };
        self.reserve_memory(entry + self.consumers(id).growth(&change), is_new)?;
        self.change(id, change);
        Ok(())
    }

    fn change(&mut self, id: &str, change: ConsumersChange) {
        for (name, _) in change.members.iter().filter(|(_, member)| member.is_none()) {
            self.deadlines.remove(&(id.to_owned(), name.clone()));
        }
        self.unwritten_bytes += change.bytes();
        let change = GroupChange::Consumers(change);
        self.decide(Decision::Group(id.to_owned(), change));
    }
}
