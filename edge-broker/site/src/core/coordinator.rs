//! The coordinator of consumer groups and transactions: one for a site, at its leader.
//!
//! ```text
//! any Kafka door ── Call ─▶ Coordinator ── Decided ─▶ frame ─▶ log ─▶ state of every gateway
//!       ▲                        │                              │
//!       └──────── Reply ◀────────┴── once the log has it ◀──────┘
//! ```
//! Pure. It begins as a copy of the state, and is ahead of it by the decisions in flight. The core
//! of the site writes those, and holds each reply back until all that was decided before is
//! committed: `core/coordinating.rs`. So the next leader knows everything that a client was told.
//!
//! Heartbeats and unfinished rebalances are only here. After a change of the lead each member has
//! its whole session timeout again, and an unfinished rebalance begins anew. That is the classic
//! protocol of groups, in `group`; `consumers` has the newer one.
//!
//! Times are milliseconds that the site has run: no wall clock expires anything.

mod call;
mod consumers;
mod group;
mod groups;
mod offsets;
mod quota;
mod subscription;
mod transactions;

use std::collections::BTreeMap;

use edge_log::{TopicId, TopicPartition};

pub use self::call::{
    Assigned, Beat, Call, Description, Fetched, GroupCall, GroupPhase, Join, Joined, Listed,
    Outcome, Reply, Share, Sync, TransactionCall, Who,
};
use self::group::Group;
use self::quota::Quota;
pub use self::transactions::TIMEOUT_MS_MAX;
use crate::model::collect::CollectTree;
use crate::model::{Coordinated, Decision, Owner, ProducerEpoch, Transactions};

/// Memory of a group or a transactional id beside its rows, about.
const ENTRY_BYTES: usize = 1024;

/// A group has no more members.
const MEMBERS_MAX: usize = 1000;

/// Ids of groups, members and transactions are not longer.
pub const ID_BYTES_MAX: usize = 1024;

/// A group without members and commits is forgotten after this time, and so is a transactional id
/// without transactions. Kafka has the same seven days for both.
pub const IDLE_MS_MAX: u64 = 7 * 86_400_000;

/// A commit that repeats the offsets of its group is logged only once in this time. An idle
/// consumer sends one every five seconds, and that must not wear a card out.
const REPEAT_MS: u64 = 3_600_000;

/// A new leader forgets no group before this time, in which the clients can find it.
const GRACE_MS: u64 = 600_000;

/// Timeouts are checked this often.
const POLL_MS: u64 = 250;

/// Something to write: a decision, and the markers that belong into its frame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decided {
    /// The control entry, with its time; none for markers alone.
    pub decision: Option<(u64, Decision)>,
    /// Partition, producer, and whether its transaction commits.
    pub markers: Vec<(TopicPartition, ProducerEpoch, bool)>,
}

/// Everything that the coordinator wants done, in its order.
#[derive(Debug, Default)]
pub struct Outputs {
    /// To be written.
    pub decided: Vec<Decided>,
    /// To be told once that is committed, each with the number of its call.
    pub replies: Vec<(u64, Outcome)>,
}

/// The coordinator.
#[derive(Debug)]
pub struct Coordinator {
    decided: Coordinated,
    /// Groups with members, and others that were called for in this term.
    live: BTreeMap<String, Group>,
    deadlines: consumers::Deadlines,
    /// Memory of changes to such members that are in no frame yet.
    unwritten_bytes: usize,
    now_ms: u64,
    begun_ms: u64,
    /// No group is forgotten for so long after the beginning.
    grace_ms: u64,
    check_at_ms: u64,
    quota: Quota,
    is_counted: bool,
    /// Aborted transactions that readers have to know of: in all, and in each topic.
    aborted: (usize, BTreeMap<TopicId, usize>),
    out: Outputs,
}

impl Coordinator {
    /// Goes on from the state, which has everything of earlier leaders.
    pub fn new(now_ms: u64, decided: Coordinated, partitions: &Transactions) -> Coordinator {
        let stored = decided.groups.iter();
        let live = stored.filter(|(_, group)| !group.generation.members.is_empty());
        let live = live.map(|(id, group)| (id.clone(), Group::of(&group.generation, now_ms)));
        let mut coordinator = Coordinator {
            live: live.collect_tree(),
            deadlines: consumers::deadlines(&decided, now_ms),
            unwritten_bytes: 0,
            decided,
            now_ms,
            begun_ms: now_ms,
            grace_ms: GRACE_MS,
            check_at_ms: now_ms,
            quota: Quota::default(),
            is_counted: false,
            aborted: Default::default(),
            out: Outputs::default(),
        };
        coordinator.abort_orphans(partitions);
        coordinator.handle_tick(now_ms, partitions);
        coordinator
    }

    /// The last leader may have been of a version that logs no repeated commit, so the state does
    /// not tell which groups are idle.
    pub(crate) fn handle_unlogged_commits(&mut self) {
        self.grace_ms = IDLE_MS_MAX;
    }

    /// Takes a call. It gets exactly one reply under its number: at once, or when a rebalance has
    /// come so far.
    pub fn handle_call(&mut self, now_ms: u64, number: u64, call: Call) {
        self.now_ms = now_ms;
        let outcome = match call {
            Call::CatchUp => Some(Ok(Reply::Done(()))),
            Call::ListGroups => Some(Ok(Reply::Groups(self.list_groups()))),
            Call::Group(id, call) => self.call_group(number, &id, call),
            Call::Transaction(id, call) => Some(self.call_transaction(&id, call)),
            Call::Of(user, call) => {
                self.quota.caller = user;
                self.handle_call(now_ms, number, *call);
                self.quota.caller = Owner::default();
                None
            }
        };
        self.out.replies.extend(outcome.map(|one| (number, one)));
    }

    /// Times out members and transactions.
    pub fn handle_tick(&mut self, now_ms: u64, partitions: &Transactions) {
        self.now_ms = now_ms;
        if now_ms < self.check_at_ms {
            return;
        }
        self.check_at_ms = now_ms + POLL_MS;
        self.expire_groups();
        self.expire_consumers();
        self.expire_transactions();
        self.aborted = (partitions.aborted_count(), partitions.aborted_by_topic());
        if !std::mem::replace(&mut self.is_counted, true) {
            self.count_bytes();
        }
    }

    /// The disk takes nothing, so heartbeats that may write are refused. Their members stay.
    /// Called before [`handle_tick`](Coordinator::handle_tick).
    pub fn handle_standstill(&mut self, now_ms: u64) {
        if now_ms >= self.check_at_ms {
            self.deadlines = consumers::deadlines(&self.decided, now_ms);
        }
    }

    /// Notes that all polled decisions are now in frames.
    pub fn handle_proposed(&mut self) {
        self.unwritten_bytes = 0;
    }

    /// Topics were deleted: their offsets go.
    pub fn handle_topics(&mut self, exists: impl Fn(TopicPartition) -> bool) {
        self.decided.retain(exists);
        self.is_counted = false;
    }

    /// Returns all outputs since the last call.
    pub fn poll_outputs(&mut self) -> Outputs {
        std::mem::take(&mut self.out)
    }

    /// The state with all decisions so far.
    pub fn decided(&self) -> &Coordinated {
        &self.decided
    }

    fn decide(&mut self, decision: Decision) {
        self.decide_with(decision, Vec::new());
    }

    fn decide_with(
        &mut self,
        decision: Decision,
        markers: Vec<(TopicPartition, ProducerEpoch, bool)>,
    ) {
        self.decided.apply(self.now_ms, decision.clone());
        self.is_counted = false;
        let owned = self.owner_of(&decision);
        let decision = Some((self.now_ms, decision));
        self.out.decided.push(Decided { decision, markers });
        match owned {
            Some(owned) if self.quota.writes_owners => self.decide(owned),
            Some(owned) => self.decided.apply(self.now_ms, owned),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests;
