//! The coordinator at the leader: its decisions go into frames, its replies wait for them.
//!
//! ```text
//! call ─▶ coordinator ─▶ decided ─▶ frame 812 ─▶ applied ─▶ replies that were made since frame 807
//! ```
//! Decisions are proposed before any proposal that comes later. So a batch of a transaction is
//! judged by the coordinator as the log will show it, and never lands behind the marker of its
//! transaction. `calling` is the other end, at the gateway of the client.

use std::collections::{BTreeMap, VecDeque};

use edge_log::TopicPartition;
use kafka_wire::protocol::ErrorCode;
use kafka_wire::{BatchHeader, RecordBatch};

use super::{FRAME_BYTES_MAX, Output, PeerMessage, SiteCore};
use crate::core::coordinator::{Call, Coordinator, Decided, Outcome};
use crate::model::{Aborted, Control, Level, Now, Refused};

/// Nobody knows what became of the call: the client asks again.
pub(super) const UNAVAILABLE: Outcome = Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);

/// Calls that wait for their replies, at one gateway.
pub(super) const CALLS_MAX: usize = 8192;

/// The memory of the state is counted no more often.
const COUNT_MS: u64 = 1000;

/// A marker with its place in a frame, about.
const MARKER_BYTES: usize = 128;

/// The one who waits for a reply.
pub(super) enum Caller<T> {
    /// Somebody here.
    Here(T),
    /// Another gateway, with its number for the call.
    There(u64, u64),
}

/// The leader's part in calls.
pub(super) struct Coordinating<T> {
    /// With the time that the site had run at its start, and the time since boot then.
    coordinator: Option<(Coordinator, u64, u64)>,
    /// By the number that the coordinator has for each; true = the reply waits for nothing.
    callers: BTreeMap<u64, (Caller<T>, bool)>,
    next: u64,
    /// The last call of each gateway: none is carried out twice, or after a later one.
    last: BTreeMap<u64, u64>,
    /// Decisions that are in no frame yet, and since when.
    decided: VecDeque<Decided>,
    pub(super) since_ms: Option<u64>,
    /// Index of the last frame with decisions.
    index: u64,
    /// Replies with the index that they wait for; none = their frame is not made yet.
    held: VecDeque<(Option<u64>, u64, Outcome)>,
    /// The gateway's budget for what clients keep, and what is left of it.
    budget: Option<(usize, usize)>,
    counted: Counted,
}

/// The memory that Kafka clients take in the state, as it was last counted.
#[derive(Default)]
struct Counted {
    /// The time since boot and the applied index at that moment.
    at: (u64, u64),
    groups_bytes: usize,
    producers_bytes: usize,
}

impl<T> Default for Coordinating<T> {
    fn default() -> Self {
        Coordinating {
            coordinator: None,
            callers: BTreeMap::new(),
            next: 0,
            last: BTreeMap::new(),
            decided: VecDeque::new(),
            since_ms: None,
            index: 0,
            held: VecDeque::new(),
            budget: None,
            counted: Counted::default(),
        }
    }
}

impl<T> Coordinating<T> {
    /// The coordinator, and its time.
    fn at(&mut self, now: Now) -> Option<(&mut Coordinator, u64)> {
        let (coordinator, ran_ms, mono_ms) = self.coordinator.as_mut()?;
        Some((coordinator, *ran_ms + now.mono_ms.saturating_sub(*mono_ms)))
    }

    /// As many decisions as one frame takes.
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

impl<T> SiteCore<T> {
    /// Lets the coordinator begin, and its time pass.
    pub(super) fn coordinate(&mut self, now: Now) {
        if !self.leads || self.state.level < Level::SIXTH {
            return;
        }
        let (state, moment, is_broken) = (&self.state, self.moment(now), self.is_broken());
        let budget = self.coordinating.budget;
        self.coordinating.coordinator.get_or_insert_with(|| {
            let ran_ms = state.ages.ran_ms(moment).max(state.coordinated.at_ms);
            let decided = state.coordinated.clone();
            let coordinator = Coordinator::new(ran_ms, decided, &state.transactions);
            (coordinator, ran_ms, now.mono_ms)
        });
        if let Some((coordinator, now_ms)) = self.coordinating.at(now) {
            if let Some(budget) = budget {
                coordinator.handle_budget(budget, state.level >= Level::SEVENTH);
            }
            if is_broken {
                coordinator.handle_standstill(now_ms);
            }
            coordinator.handle_tick(now_ms, &state.transactions);
        }
        self.collect_decided(now);
    }

    /// Takes the size of the budget for what clients keep, and what is left of it.
    pub(crate) fn handle_budget(&mut self, now: Now, bytes_max: usize, left: usize) {
        let (state, coordinating) = (&self.state, &mut self.coordinating);
        coordinating.budget = Some((bytes_max, left));
        let counted = &mut coordinating.counted;
        if now.mono_ms >= counted.at.0 + COUNT_MS && counted.at.1 != state.applied_index {
            // Readers have a copy of the aborted transactions.
            let aborted = 2 * state.transactions.aborted_count() * size_of::<Aborted>();
            let groups = state.coordinated.charges().map(|(_, bytes)| bytes);
            *counted = Counted {
                at: (now.mono_ms, state.applied_index),
                groups_bytes: groups.sum(),
                producers_bytes: state.writers.heap_bytes() + aborted,
            };
        }
    }

    /// The memory of groups, transactions and producers.
    pub(crate) fn kafka_bytes(&self) -> usize {
        let Coordinating {
            coordinator,
            counted,
            ..
        } = &self.coordinating;
        let groups_bytes = coordinator.as_ref().map(|(one, ..)| one.bytes());
        groups_bytes.unwrap_or(counted.groups_bytes) + counted.producers_bytes
    }

    /// The disk takes no writes.
    fn is_broken(&self) -> bool {
        self.disk.read_only || self.persisting.failures >= 2
    }

    /// Hands a call to the coordinator, if it is here and can do it.
    pub(super) fn carry_out_call(&mut self, now: Now, caller: Caller<T>, call: Call) {
        self.coordinate(now);
        let refuses = self.stopping || self.is_broken() && call.writes();
        let coordinating = &mut self.coordinating;
        let is_full = coordinating.callers.len() >= CALLS_MAX;
        if coordinating.coordinator.is_none() || refuses || is_full {
            return self.reply(caller, UNAVAILABLE);
        }
        coordinating.next += 1;
        let number = coordinating.next;
        let waits = (caller, call.is_passing());
        coordinating.callers.insert(number, waits);
        if let Some((coordinator, now_ms)) = coordinating.at(now) {
            coordinator.handle_call(now_ms, number, call);
        }
        self.collect_decided(now);
    }

    /// A call of another gateway; without one it asks whether its call is still known here.
    pub(super) fn handle_called(
        &mut self,
        now: Now,
        (from, id): (u64, u64),
        term: u64,
        call: Option<Call>,
    ) {
        let last = self.coordinating.last.entry(from).or_default();
        let is_new = id > std::mem::replace(last, id.max(*last));
        let is_it = |(caller, _): &(Caller<T>, bool)| match caller {
            Caller::There(gateway, number) => (*gateway, *number) == (from, id),
            Caller::Here(_) => false,
        };
        match call.filter(|_| is_new && term == self.term()) {
            Some(call) => self.carry_out_call(now, Caller::There(from, id), call),
            None if self.coordinating.callers.values().any(is_it) => {}
            None => self.reply(Caller::There(from, id), UNAVAILABLE),
        }
    }

    /// Takes over what the coordinator wants written and told.
    fn collect_decided(&mut self, now: Now) {
        let coordinating = &mut self.coordinating;
        let Some((coordinator, _)) = coordinating.at(now) else {
            return;
        };
        let outputs = coordinator.poll_outputs();
        coordinating.decided.extend(outputs.decided);
        if !coordinating.decided.is_empty() {
            coordinating.since_ms.get_or_insert(now.mono_ms);
        }
        let index = Some(coordinating.index).filter(|_| coordinating.decided.is_empty());
        for (number, outcome) in outputs.replies {
            match self.coordinating.callers.get(&number) {
                Some((_, true)) => self.reply_to(number, outcome),
                _ => self.coordinating.held.push_back((index, number, outcome)),
            }
        }
        self.release_replies();
    }

    /// Proposes all that is decided. False if raft did not take all of it.
    pub(super) fn propose_decided(&mut self, now: Now) -> bool {
        while !self.coordinating.decided.is_empty() {
            let decided = self.coordinating.take_decided();
            let entries: Vec<Control> = decided.iter().filter_map(entry_of).collect();
            let markers = self.markers(now, &decided);
            let Some(index) = self.propose_with(now, &entries, markers) else {
                for one in decided.into_iter().rev() {
                    self.coordinating.decided.push_front(one);
                }
                return false;
            };
            self.coordinating.index = index;
        }
        let coordinating = &mut self.coordinating;
        coordinating.since_ms = None;
        if let Some((coordinator, _)) = coordinating.at(now) {
            coordinator.handle_proposed();
        }
        for (index, ..) in &mut coordinating.held {
            index.get_or_insert(coordinating.index);
        }
        true
    }

    /// The markers of decisions, for partitions that are still there.
    fn markers(&self, now: Now, decided: &[Decided]) -> Vec<(TopicPartition, RecordBatch)> {
        let markers = decided.iter().flat_map(|one| &one.markers);
        let exists = |tp: TopicPartition| {
            self.state.partition(tp).is_some() && !self.deleting.contains(&tp.topic)
        };
        let batch = |&(tp, producer, commits): &(_, crate::model::state::ProducerEpoch, _)| {
            let marker = RecordBatch::marker(producer.id, producer.epoch, commits, now.wall_ms);
            (tp, marker)
        };
        markers.filter(|one| exists(one.0)).map(batch).collect()
    }

    /// Tells the replies whose decisions are committed.
    pub(super) fn release_replies(&mut self) {
        let applied = self.state.applied_index;
        let is_due =
            |held: &mut (Option<u64>, u64, Outcome)| held.0.is_some_and(|at| at <= applied);
        while let Some((_, number, outcome)) = self.coordinating.held.pop_front_if(is_due) {
            self.reply_to(number, outcome);
        }
    }

    /// The table of topics changed.
    pub(super) fn tell_coordinator_topics(&mut self) {
        if let Some((coordinator, ..)) = &mut self.coordinating.coordinator {
            coordinator.handle_topics(|tp| self.state.partition(tp).is_some());
        }
    }

    /// Whether a batch of a transaction may be written: its producer has named the partition.
    pub(super) fn check_transaction(
        &self,
        tp: TopicPartition,
        batch: &BatchHeader,
    ) -> Result<(), Refused> {
        if self.state.level < Level::SIXTH {
            // An older gateway knows no other reason.
            return Err(Refused::Fenced);
        }
        let decided = match &self.coordinating.coordinator {
            Some((coordinator, ..)) => coordinator.decided(),
            None => &self.state.coordinated,
        };
        match decided.transaction_of(batch.producer_id) {
            Some(known) if known.producer.epoch != batch.producer_epoch => Err(Refused::Fenced),
            Some(known) if known.writes_to(tp) => Ok(()),
            _ => Err(Refused::NoTransaction),
        }
    }

    /// This gateway leads no more: its decisions may or may not be in the log of the next one.
    pub(super) fn stop_coordinating(&mut self) {
        let last = std::mem::take(&mut self.coordinating.last);
        let fresh = Coordinating {
            last,
            ..Coordinating::default()
        };
        let before = std::mem::replace(&mut self.coordinating, fresh);
        for (caller, _) in before.callers.into_values() {
            self.reply(caller, UNAVAILABLE);
        }
    }

    fn reply_to(&mut self, number: u64, outcome: Outcome) {
        if let Some((caller, _)) = self.coordinating.callers.remove(&number) {
            self.reply(caller, outcome);
        }
    }

    pub(super) fn reply(&mut self, caller: Caller<T>, outcome: Outcome) {
        self.out.push_back(match caller {
            Caller::Here(ticket) => Output::Replied { ticket, outcome },
            Caller::There(gateway, id) => {
                let index = self.state.applied_index;
                Output::Send(gateway, PeerMessage::Replied { id, index, outcome })
            }
        });
    }
}
