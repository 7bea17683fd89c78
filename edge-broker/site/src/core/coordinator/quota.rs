//! Limits the memory that groups and transactional ids use, in total and per user.
//!
//! A user may create something new only if its total then does not exceed the memory that is still
//! free. So a single user can take half, the next one half of the rest, and heavy users cannot
//! crowd out light ones. Existing groups may grow a little further, so that they can still
//! rebalance and commit.

use std::collections::BTreeMap;

use kafka_wire::protocol::ErrorCode;

use super::Coordinator;
use super::group::Group;
use crate::model::heap::{block_bytes, tree_bytes};
use crate::model::{Decision, Owner, row_bytes};

/// The bounds for the total memory limit, unless the gateway's whole budget is smaller.
const SHARED_BYTES_MIN: usize = 32 << 20;
const SHARED_BYTES_MAX: usize = 64 << 20;

/// Decided state is in memory twice: in the replicated state, and in the coordinator.
const COPIES: usize = 2;

/// The memory in use, which is the last full count plus all reservations since.
#[derive(Debug)]
pub(super) struct Quota {
    bytes: usize,
    by_owner: BTreeMap<Owner, usize>,
    bytes_max: usize,
    /// The memory that the gateway's budget has left for anything new.
    budget_bytes: usize,
    /// The user whose call is being carried out.
    pub caller: Owner,
    /// The user who is charged for that call.
    pub payer: Owner,
}

impl Default for Quota {
    fn default() -> Quota {
        Quota {
            bytes: 0,
            by_owner: BTreeMap::new(),
            bytes_max: SHARED_BYTES_MIN,
            budget_bytes: usize::MAX,
            caller: Owner::default(),
            payer: Owner::default(),
        }
    }
}

impl Quota {
    /// Checks that a user may use `bytes` more, given as the size of one copy.
    pub fn check(&self, owner: Owner, bytes: usize, is_new: bool) -> Result<(), ErrorCode> {
        let bytes = COPIES * bytes;
        let user_bytes = self.by_owner.get(&owner).unwrap_or(&0) + bytes;
        let free = self.bytes_max.saturating_sub(self.bytes + bytes);
        let fits = match is_new {
            true => user_bytes <= free && bytes <= self.budget_bytes,
            false => user_bytes <= free + free / 2,
        };
        match fits || bytes == 0 {
            true => Ok(()),
            false => Err(ErrorCode::POLICY_VIOLATION),
        }
    }

    fn add(&mut self, owner: Owner, bytes: usize) {
        self.bytes += bytes;
        *self.by_owner.entry(owner).or_default() += bytes;
    }
}

impl Coordinator {
    /// The memory of all groups and transactional ids, in both the coordinator and the replicated
    /// state.
    pub fn bytes(&self) -> usize {
        self.quota.bytes
    }

    /// Sets the gateway's memory budget for client state, and how much of it is left. A quarter of
    /// the budget is for groups and transactional ids.
    pub(crate) fn handle_budget(&mut self, (bytes_max, left): (usize, usize)) {
        let quarter = (bytes_max / 4).clamp(SHARED_BYTES_MIN, SHARED_BYTES_MAX);
        self.quota.bytes_max = quarter.min(bytes_max);
        self.quota.budget_bytes = left;
    }

    /// Reserves memory for a new item if `is_new`, or otherwise for the growth of an existing one.
    pub(super) fn reserve_memory(&mut self, bytes: usize, is_new: bool) -> Result<(), ErrorCode> {
        let payer = self.quota.payer;
        self.quota.check(payer, bytes, is_new)?;
        self.quota.add(payer, COPIES * bytes);
        self.is_counted &= bytes == 0;
        Ok(())
    }

    /// The user charged for a group, unless that user is anonymous.
    pub(super) fn group_owner(&self, id: &str) -> Option<Owner> {
        let stored = self.decided.owners.groups.get(id).copied();
        let owner = stored.or_else(|| self.live.get(id).map(|group| group.owner));
        owner.filter(|owner| *owner != Owner::default())
    }

    /// Returns a decision that assigns an owner to the group or transactional id in `about`, if it
    /// has none yet.
    pub(super) fn owner_decision(&self, about: &Decision) -> Option<Decision> {
        let (decided, caller) = (&self.decided, self.quota.caller);
        let (id, owner, decision): (_, _, fn(String, Owner) -> Decision) = match about {
            Decision::Group(id, _)
                if decided.groups.contains_key(id) && !decided.owners.groups.contains_key(id) =>
            {
                (
                    id,
                    self.group_owner(id).unwrap_or(caller),
                    Decision::GroupOwner,
                )
            }
            Decision::Transaction(id, _)
                if decided.transactions.contains_key(id)
                    && !decided.owners.transactions.contains_key(id) =>
            {
                (id, caller, Decision::TransactionOwner)
            }
            _ => return None,
        };
        (owner != Owner::default()).then(|| decision(id.clone(), owner))
    }

    /// Recounts the memory in use from scratch.
    pub(super) fn count_bytes(&mut self) {
        let mut quota = std::mem::take(&mut self.quota);
        (quota.bytes, quota.by_owner) = (0, BTreeMap::new());
        for (owner, bytes) in self.decided.charges() {
            quota.add(owner, COPIES * bytes);
        }
        for (id, group) in &self.live {
            let stored = self.decided.groups.get(id).map(|group| &group.generation);
            let bytes = row_bytes::<Group>(id) + group.heap_bytes(stored);
            quota.add(self.group_owner(id).unwrap_or_default(), bytes);
        }
        let count = self.deadlines.len();
        let row =
            tree_bytes::<((String, String), super::consumers::Deadline)>(count) / count.max(1);
        for (id, member) in self.deadlines.keys() {
            let bytes = row + block_bytes(id.len()) + block_bytes(member.len());
            quota.add(self.group_owner(id).unwrap_or_default(), bytes);
        }
        self.quota = quota;
    }
}
