//! The coordinator of consumer groups and transactions. A site has one, which runs on its leader.
//!
//! ```text
//! any Kafka door ── Call ─▶ Coordinator ── Decided ─▶ frame ─▶ log ─▶ state of every gateway
//!       ▲                        │                              │
//!       └──────── Reply ◀────────┴── once the log has it ◀──────┘
//! ```
//! The coordinator does no I/O. It starts as a copy of the replicated state, and runs ahead of it
//! by the decisions in flight. `leader::coordinator` writes those to the log, and holds back each
//! reply until all earlier decisions are committed. So the next leader knows everything that a
//! client was told.
//!
//! Heartbeats and unfinished rebalances exist only in memory. After a leader change, each member
//! gets a full session timeout again, and an unfinished rebalance restarts. This describes the
//! classic group protocol, in `group`. The newer protocol is in `consumers`.
//!
//! Times are in milliseconds of the site's running time, so expiry never depends on a wall clock.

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

/// The approximate fixed memory overhead of a group or a transactional id.
const ENTRY_BYTES: usize = 1024;

/// The maximum number of members in a group.
const MEMBERS_MAX: usize = 1000;

/// The maximum length of a group id, member id or transactional id.
pub const ID_BYTES_MAX: usize = 1024;

/// A group without members and commits is forgotten after this time, and so is a transactional id
/// without transactions. Kafka has the same seven days for both.
pub const IDLE_MS_MAX: u64 = 7 * 86_400_000;

/// A commit that repeats its group's offsets is logged at most once in this interval. An idle
/// consumer sends one every five seconds, which must not wear out an SD card.
const REPEAT_MS: u64 = 3_600_000;

/// How long a new leader expires no group, so that clients have time to find it.
const GRACE_MS: u64 = 600_000;

/// Timeouts are checked this often.
const POLL_MS: u64 = 250;

/// A decision to write to the log, and the transaction markers that must be in the same frame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decided {
    /// The decision and its time, or `None` if there are only markers.
    pub decision: Option<(u64, Decision)>,
    /// Partition, producer, and whether its transaction commits.
    pub markers: Vec<(TopicPartition, ProducerEpoch, bool)>,
}

/// The coordinator's outputs, in the order in which they were produced.
#[derive(Debug, Default)]
pub struct Outputs {
    /// The decisions to write to the log.
    pub decided: Vec<Decided>,
    /// The replies to send once those decisions are committed, each with the number of its call.
    pub replies: Vec<(u64, Outcome)>,
}

/// The state machine for consumer groups and transactions.
#[derive(Debug)]
pub struct Coordinator {
    decided: Coordinated,
    /// The groups that have members, or that received a call during this term.
    live: BTreeMap<String, Group>,
    deadlines: consumers::Deadlines,
    /// The memory used by changes to members of the newer protocol that are not in a frame yet.
    unwritten_bytes: usize,
    now_ms: u64,
    begun_ms: u64,
    check_at_ms: u64,
    quota: Quota,
    /// Whether the memory usage in `quota` is up to date.
    is_counted: bool,
    /// The number of aborted transactions that readers must know about, in total and per topic.
    aborted: (usize, BTreeMap<TopicId, usize>),
    out: Outputs,
}

impl Coordinator {
    /// Creates a coordinator from the replicated state, which includes all decisions of earlier
    /// leaders.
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

    /// Handles a call. It gets exactly one reply with the same `number`, either immediately or when
    /// a rebalance has progressed far enough.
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

    /// Keeps members from timing out while the disk accepts no writes, because heartbeats that may
    /// write are then refused. Call this before [`handle_tick`](Coordinator::handle_tick).
    pub fn handle_standstill(&mut self, now_ms: u64) {
        if now_ms >= self.check_at_ms {
            self.deadlines = consumers::deadlines(&self.decided, now_ms);
        }
    }

    /// Notes that all polled decisions are now in frames.
    pub fn handle_proposed(&mut self) {
        self.unwritten_bytes = 0;
    }

    /// Removes the committed offsets of deleted topics.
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
        let ownership = self.owner_decision(&decision);
        let decision = Some((self.now_ms, decision));
        self.out.decided.push(Decided { decision, markers });
        if let Some(ownership) = ownership {
            self.decide(ownership);
        }
    }
}

#[cfg(test)]
mod tests;
