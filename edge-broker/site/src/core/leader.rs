//! The part of the core that only a leader has: it orders the proposals of all gateways, gives
//! offsets to their records, and decides about topics, members, groups and transactions.
//!
//! ```text
//! submissions, control entries ─▶ frame_builder ─▶ proposer ─▶ Raft
//!             dedup and fences leave records out ─┘
//! ```
//! [`Leader`] is dropped when the leadership ends. [`Proposer`] holds the state that must outlive
//! it.

mod batch_accumulator;
mod coordinator;
mod cursors;
mod dedup;
mod fences;
mod frame_builder;
mod membership;
mod proposer;
mod retention;
mod site_clock;
mod spans;
mod submissions;
mod topics;

use std::collections::{BTreeMap, VecDeque};

use edge_log::TopicPartition;
use rustc_hash::FxHashMap;

use self::coordinator::CoordinatorState;
pub use self::coordinator::KafkaMemory;
use self::cursors::PendingPlans;
use self::fences::Fences;
pub use self::frame_builder::Proposed;
pub use self::proposer::Proposer;
use self::spans::OpenSpans;
use self::submissions::Submissions;
pub use self::submissions::was_held_up;
pub use self::topics::{PendingTopics, Planned, TopicIds};
use super::append::Backlog;
use super::rpc::{TopicRequester, UNAVAILABLE};
use super::{Outbox, Replica};
use crate::model::cursor::PlanError;
use crate::model::{Applied, Control, State, Writer, Written};

/// Everything that this gateway has planned or proposed as the leader, but not applied yet.
///
/// It may be created shortly before the gateway accepts appends, because proposals from other
/// gateways can arrive early, and a sole voter accepts topic operations from start-up.
pub struct Leader<T> {
    /// Whether an entry of this leader's term has been applied, so that it knows everything that
    /// earlier leaders wrote.
    is_ready: bool,
    submissions: Submissions,
    coordination: CoordinatorState<T>,
    controls: VecDeque<PendingControl<T>>,
    topics: PendingTopics,
    plans: PendingPlans<T>,
    /// Whether an entry declaring this gateway's configured uplinks is pending.
    is_declaring: bool,
    /// Whether an entry with the uplinks' topic selections is pending.
    is_selecting: bool,
    /// Whether an entry that advances start offsets for retention is pending.
    moves_proposed: bool,
    /// The next offset of each partition, after the frames in flight.
    ends: FxHashMap<TopicPartition, i64>,
    /// The deduplication state of the producers and devices in the frames in flight, each with the
    /// index of its last frame.
    proposed: BTreeMap<Writer, (u64, Written)>,
    /// The MQTT client sessions that the frames in flight change.
    fences: Fences,
    /// The local cursors that have a step in flight, each with the index of its frame.
    moving: BTreeMap<String, u64>,
    spans: OpenSpans,
}

/// A control entry that is not in a frame yet, and the requesters waiting for it.
struct PendingControl<T> {
    control: Control,
    waiters: Vec<TopicRequester<T>>,
}

impl<T> Leader<T> {
    pub fn new() -> Self {
        Leader {
            is_ready: false,
            submissions: Submissions::default(),
            coordination: CoordinatorState::default(),
            controls: VecDeque::new(),
            topics: PendingTopics::default(),
            plans: PendingPlans::new(),
            is_declaring: false,
            is_selecting: false,
            moves_proposed: false,
            ends: FxHashMap::default(),
            proposed: BTreeMap::new(),
            fences: Fences::default(),
            moving: BTreeMap::new(),
            spans: OpenSpans::default(),
        }
    }

    /// Starts accepting appends.
    pub fn begin(&mut self, state: &State) {
        self.spans = OpenSpans::of(state);
        self.is_ready = true;
    }

    /// Ends the leadership. The coordinator's decisions may or may not be in the next leader's log,
    /// so its callers are asked to retry. Returns the requesters whose operations are not in a
    /// frame.
    pub fn resign(mut self, replica: &Replica, out: &mut Outbox<T>) -> Vec<TopicRequester<T>> {
        self.plans.refuse_all(PlanError::OtherTerm, out);
        for (caller, _) in self.coordination.callers.into_values() {
            caller.reply(UNAVAILABLE, replica, out);
        }
        self.controls
            .into_iter()
            .flat_map(|one| one.waiters)
            .collect()
    }

    pub fn is_ready(&self) -> bool {
        self.is_ready
    }

    pub fn pending_topics(&self) -> &PendingTopics {
        &self.topics
    }

    /// The next offset of a partition that this leader has written to.
    pub fn end_of(&self, tp: TopicPartition) -> Option<i64> {
        self.ends.get(&tp).copied()
    }

    /// The work that waits for a frame.
    pub fn backlog(&self) -> Backlog {
        let (bytes, submitted_since_ms) = self.submissions.waiting();
        Backlog {
            leads: self.is_ready,
            is_busy: false,
            has_controls: self.has_controls(),
            bytes,
            submitted_since_ms,
            decided_since_ms: self.coordination.since_ms,
            plan_due_ms: self.plans.due_ms(),
        }
    }

    pub fn has_controls(&self) -> bool {
        !self.controls.is_empty()
    }

    /// Queues an entry that nobody waits for.
    pub fn push_control(&mut self, control: Control) {
        let waiters = Vec::new();
        self.controls.push_back(PendingControl { control, waiters });
    }

    /// Removes and returns the requesters waiting for queued entries. The entries stay queued.
    pub fn take_waiters(&mut self) -> Vec<TopicRequester<T>> {
        let queued = self.controls.iter_mut();
        queued.flat_map(|one| one.waiters.drain(..)).collect()
    }

    /// Drops the pending state that an applied entry has made obsolete, and sends the replies that
    /// were waiting for it.
    pub fn handle_applied(&mut self, applied: &Applied, replica: &Replica, out: &mut Outbox<T>) {
        let (state, index) = (&replica.state, replica.state.applied_index);
        self.topics.handle_applied(applied, state);
        if applied.topics_changed {
            self.spans.handle_topics(state);
            if let Some((coordinator, ..)) = &mut self.coordination.coordinator {
                coordinator.handle_topics(|tp| state.partition(tp).is_some());
            }
        }
        self.plans.complete(applied, replica, out);
        self.is_declaring &= !applied.cursors_changed;
        self.is_selecting &= !applied.selections_changed;
        self.moves_proposed &= !applied.starts_changed;
        self.proposed.retain(|_, (last, _)| *last > index);
        self.fences.forget_up_to(index);
        self.moving.retain(|_, frame| *frame > index);
        self.release_replies(replica, out);
    }
}
