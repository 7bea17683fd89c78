//! Runs the coordinator on the leader. Its decisions are written to frames, and its replies are
//! held until those frames are applied.
//!
//! ```text
//! call ─▶ coordinator ─▶ decided ─▶ frame 812 ─▶ applied ─▶ replies that were made since frame 807
//! ```
//! Decisions are proposed before any proposal that arrives later. So a transactional batch is
//! checked against the same coordinator state that will precede it in the log, and never lands
//! after its transaction's marker. `rpc::coordinator` is the counterpart on the client's gateway.

use std::collections::{BTreeMap, VecDeque};

use edge_log::TopicPartition;
use kafka_wire::{BatchHeader, RecordBatch};

use super::Leader;
use super::proposer::Proposer;
use crate::core::coordinator::{Call, Coordinator, Decided, Outcome};
use crate::core::rpc::{CALLS_MAX, Requester, UNAVAILABLE};
use crate::core::{Consensus, Disk, FRAME_BYTES_MAX, Outbox, Replica};
use crate::model::{Aborted, Control, Now, Refused, State};

/// The minimum interval between counts of the state's memory.
const COUNT_MS: u64 = 1000;

/// The approximate size of a marker in a frame.
const MARKER_BYTES: usize = 144;

/// The memory that Kafka clients take in the state. Every gateway counts it, leader or not.
#[derive(Default)]
pub struct KafkaMemory {
    /// The gateway's memory budget for client state, and how much of it is left.
    budget: Option<(usize, usize)>,
    /// The time since boot and the applied index at the last count.
    at: (u64, u64),
    groups_bytes: usize,
    producers_bytes: usize,
}

impl KafkaMemory {
    /// Stores the budget, and recounts the memory if that is due.
    pub fn update(&mut self, now: Now, budget: (usize, usize), state: &State) {
        self.budget = Some(budget);
        if now.mono_ms >= self.at.0 + COUNT_MS && self.at.1 != state.applied_index {
            // Readers have a copy of the aborted transactions.
            let aborted = 2 * state.transactions.aborted_count() * size_of::<Aborted>();
            self.at = (now.mono_ms, state.applied_index);
            self.groups_bytes = state.coordinated.charges().map(|(_, bytes)| bytes).sum();
            self.producers_bytes = state.writers.heap_bytes() + aborted;
        }
    }

    /// The memory of groups, transactions and producers. On the leader, the coordinator's exact
    /// figure is used.
    pub fn bytes<T>(&self, leader: Option<&Leader<T>>) -> usize {
        let coordinator = leader.and_then(|leader| leader.coordination.coordinator.as_ref());
        coordinator.map_or(self.groups_bytes, |(one, ..)| one.bytes()) + self.producers_bytes
    }
}

/// The leader's coordinator, with its pending calls and decisions.
pub(super) struct CoordinatorState<T> {
    /// The coordinator, with the site's running time and the time since boot at its creation.
    pub(super) coordinator: Option<(Coordinator, u64, u64)>,
    /// The pending callers by call number. The flag is true if the reply need not wait for a
    /// commit.
    pub(super) callers: BTreeMap<u64, (Requester<T>, bool)>,
    next: u64,
    /// The decisions that are not in a frame yet. `since_ms` is when the oldest was made.
    decided: VecDeque<Decided>,
    pub(super) since_ms: Option<u64>,
    /// Index of the last frame with decisions.
    index: u64,
    /// The held replies, each with the log index that it waits for and its call number. The index
    /// is `None` until the frame is built.
    held: VecDeque<(Option<u64>, u64, Outcome)>,
}

impl<T> Default for CoordinatorState<T> {
    fn default() -> Self {
        CoordinatorState {
            coordinator: None,
            callers: BTreeMap::new(),
            next: 0,
            decided: VecDeque::new(),
            since_ms: None,
            index: 0,
            held: VecDeque::new(),
        }
    }
}

impl<T> CoordinatorState<T> {
    /// Returns the coordinator and its current time.
    fn at(&mut self, now: Now) -> Option<(&mut Coordinator, u64)> {
        let (coordinator, ran_ms, mono_ms) = self.coordinator.as_mut()?;
        Some((coordinator, *ran_ms + now.mono_ms.saturating_sub(*mono_ms)))
    }

    /// Removes and returns as many decisions as fit into one frame.
    fn take_decided(&mut self) -> Vec<Decided> {
        let mut bytes = 0;
        let fit = self.decided.iter().take_while(|one| {
            let fits = bytes < FRAME_BYTES_MAX / 2;
            bytes += one.markers.len() * MARKER_BYTES;
            bytes += entry_of(one).map_or(0, |entry| entry.encoded_bytes());
            fits
        });
        let count = fit.count();
        self.decided.drain(..count).collect()
    }
}

fn entry_of(decided: &Decided) -> Option<Control> {
    let (at_ms, decision) = decided.decision.clone()?;
    Some(Control::Decided { at_ms, decision })
}

impl<T> Leader<T> {
    /// Whether this call from another gateway is still pending.
    pub fn has_call(&self, from: u64, id: u64) -> bool {
        let mut callers = self.coordination.callers.values();
        callers
            .any(|one| matches!(one.0, Requester::Remote(gateway, n) if (gateway, n) == (from, id)))
    }

    /// Creates the coordinator once the leader is ready, and runs its timers.
    pub fn coordinate(
        &mut self,
        now: Now,
        memory: &KafkaMemory,
        replica: &Replica,
        disk: &Disk,
        out: &mut Outbox<T>,
    ) {
        if !self.is_ready {
            return;
        }
        let (state, is_broken) = (&replica.state, disk.is_broken());
        self.coordination.coordinator.get_or_insert_with(|| {
            let ran_ms = replica.ran_ms_as_leader(now).max(state.coordinated.at_ms);
            let decided = state.coordinated.clone();
            let coordinator = Coordinator::new(ran_ms, decided, &state.transactions);
            (coordinator, ran_ms, now.mono_ms)
        });
        if let Some((coordinator, now_ms)) = self.coordination.at(now) {
            if let Some(budget) = memory.budget {
                coordinator.handle_budget(budget);
            }
            if is_broken {
                coordinator.handle_standstill(now_ms);
            }
            coordinator.handle_tick(now_ms, &state.transactions);
        }
        self.collect_decided(now, replica, out);
    }

    /// Passes a call to the coordinator, or replies that the coordinator is unavailable.
    pub fn carry_out_call(
        &mut self,
        now: Now,
        caller: Requester<T>,
        call: Call,
        replica: &Replica,
        disk: &Disk,
        out: &mut Outbox<T>,
    ) {
        let refuses = replica.stopping || disk.is_broken() && call.writes();
        let coordination = &mut self.coordination;
        let is_full = coordination.callers.len() >= CALLS_MAX;
        if coordination.coordinator.is_none() || refuses || is_full {
            return caller.reply(UNAVAILABLE, replica, out);
        }
        coordination.next += 1;
        let number = coordination.next;
        let pending = (caller, call.is_passing());
        coordination.callers.insert(number, pending);
        if let Some((coordinator, now_ms)) = coordination.at(now) {
            coordinator.handle_call(now_ms, number, call);
        }
        self.collect_decided(now, replica, out);
    }

    /// Queues the coordinator's new decisions, and sends or holds its replies.
    fn collect_decided(&mut self, now: Now, replica: &Replica, out: &mut Outbox<T>) {
        let coordination = &mut self.coordination;
        let Some((coordinator, _)) = coordination.at(now) else {
            return;
        };
        let outputs = coordinator.poll_outputs();
        coordination.decided.extend(outputs.decided);
        if !coordination.decided.is_empty() {
            coordination.since_ms.get_or_insert(now.mono_ms);
        }
        let index = coordination
            .decided
            .is_empty()
            .then_some(coordination.index);
        for (number, outcome) in outputs.replies {
            match self.coordination.callers.get(&number) {
                Some((_, true)) => self.reply_to(number, outcome, replica, out),
                _ => self.coordination.held.push_back((index, number, outcome)),
            }
        }
        self.release_replies(replica, out);
    }

    /// Proposes all queued decisions. Returns false if Raft did not accept all of them.
    pub(super) fn propose_decided(
        &mut self,
        now: Now,
        replica: &Replica,
        consensus: &mut Consensus,
        proposer: &mut Proposer<T>,
        out: &mut Outbox<T>,
    ) -> bool {
        while !self.coordination.decided.is_empty() {
            let decided = self.coordination.take_decided();
            let entries: Vec<Control> = decided.iter().filter_map(entry_of).collect();
            let markers = self.markers(now, &decided, replica);
            let frame = (&entries[..], markers);
            let Some(index) = self.propose_with(now, frame, replica, consensus, proposer, out)
            else {
                for one in decided.into_iter().rev() {
                    self.coordination.decided.push_front(one);
                }
                return false;
            };
            self.coordination.index = index;
        }
        let coordination = &mut self.coordination;
        coordination.since_ms = None;
        if let Some((coordinator, _)) = coordination.at(now) {
            coordinator.handle_proposed();
        }
        for (index, ..) in &mut coordination.held {
            index.get_or_insert(coordination.index);
        }
        true
    }

    /// Builds the transaction markers for these decisions, skipping deleted partitions.
    fn markers(
        &self,
        now: Now,
        decided: &[Decided],
        replica: &Replica,
    ) -> Vec<(TopicPartition, RecordBatch)> {
        let markers = decided.iter().flat_map(|one| &one.markers);
        let exists = |tp: TopicPartition| {
            replica.state.partition(tp).is_some() && !self.topics.deleting.contains(&tp.topic)
        };
        let markers = markers.copied().filter(|one| exists(one.0));
        self.spans.markers(markers, now.wall_ms)
    }

    /// Sends the held replies whose decisions are committed.
    pub(super) fn release_replies(&mut self, replica: &Replica, out: &mut Outbox<T>) {
        let applied = replica.state.applied_index;
        let is_due =
            |held: &mut (Option<u64>, u64, Outcome)| held.0.is_some_and(|at| at <= applied);
        while let Some((_, number, outcome)) = self.coordination.held.pop_front_if(is_due) {
            self.reply_to(number, outcome, replica, out);
        }
    }

    /// Checks that a transactional batch may be written, which requires that its producer has added
    /// the partition to the transaction.
    pub(super) fn check_transaction(
        &self,
        tp: TopicPartition,
        batch: &BatchHeader,
        replica: &Replica,
    ) -> Result<(), Refused> {
        let decided = match &self.coordination.coordinator {
            Some((coordinator, ..)) => coordinator.decided(),
            None => &replica.state.coordinated,
        };
        match decided.transaction_of(batch.producer_id) {
            Some(txn) if txn.producer.epoch != batch.producer_epoch => Err(Refused::Fenced),
            Some(txn) if txn.writes_to(tp) => Ok(()),
            _ => Err(Refused::NoTransaction),
        }
    }

    fn reply_to(&mut self, number: u64, outcome: Outcome, replica: &Replica, out: &mut Outbox<T>) {
        if let Some((caller, _)) = self.coordination.callers.remove(&number) {
            caller.reply(outcome, replica, out);
        }
    }
}
