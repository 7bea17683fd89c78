//! The forwarder: which records go to which broker when, and what follows from each answer.
//!
//! A pure core. Calls named `handle_*` tell it what happened, [`Forwarder::poll_output`] gives
//! what is to be done next, `now` is an argument; it has no clock, socket, file or task, and its
//! random waits come from a seed. [`crate::driver`] is the shell around it, the simulation in
//! `simulation.rs` another one.
//!
//! ```text
//!  handle_topics, handle_marks ──▶ ┌─────────┐ ──▶ Read ─────▶ packing ──▶ handle_read
//!  handle_control_answer ────────▶ │ topics  │ ──▶ Control ──▶ any broker
//!  handle_connected/disconnected ▶ │ parti-  │ ──▶ Connect, Send ──▶ leader's connection
//!  handle_produce_response ──────▶ │ tions   │ ──▶ Progress ──▶ site
//!  handle_dead_lettered ─────────▶ │ links   │ ──▶ DeadLetter ─▶ site
//!  handle_plans, handle_planned ─▶ │ plans   │ ──▶ Plan ─────▶ site
//!  handle_findings ──────────────▶ │         │ ──▶ Inquire ──▶ leader's connection
//!                                  └─────────┘
//! ```
//!
//! Three things are kept apart, so that none holds up another: a **topic** that is refused is
//! parked, a **partition** that fails for now waits alone, a **link** that is down holds only
//! what its broker leads.

mod answers;
mod ask;
mod clock;
mod codec;
mod continuity;
mod corruption;
mod creation;
mod doubt;
mod inquiry;
mod intake;
mod invariants;
mod link;
mod loss;
pub(crate) mod outcome;
mod ownership;
mod parking;
mod partition;
mod plan;
mod proof;
pub(crate) mod reach;
mod refusal;
mod repetition;
mod report;
mod retention;
mod schedule;
mod scheduler;
mod sequence;
mod stored;
mod topic;
mod tracked;
pub(crate) mod types;
mod unproven;

use std::{
    collections::{BTreeMap, VecDeque},
    ops::RangeInclusive,
};

use edge_site::{TopicId, TopicPartition};
use uplink::Backoff;

use self::{
    ask::QueryState,
    clock::WallClock,
    link::Link,
    partition::Partition,
    plan::Plans,
    reach::Reach,
    scheduler::Scheduler,
    topic::Topic,
    tracked::Tracked,
    types::{
        Broker, Identity, LinkId, LocalTopic, Marks, Ms, Note, Output, PartitionNote, Settings,
    },
};

/// The pure core of forwarding, which the module's documentation describes.
pub(crate) struct Forwarder {
    settings: Settings,
    topics: Tracked<TopicId, Topic>,
    /// The topics by their names at central.
    central_names: BTreeMap<String, TopicId>,
    partitions: Tracked<TopicPartition, Partition>,
    scheduler: Scheduler,
    links: BTreeMap<LinkId, Link>,
    brokers: BTreeMap<i32, Broker>,
    /// Every broker that the cluster has named since the start, so that messages can show the
    /// address of one that is down.
    seen: BTreeMap<i32, Broker>,
    producer: Producer,
    /// A connection was made since the producer id was given.
    is_producer_stale: bool,
    /// The fingerprint of the cluster id that metadata named last.
    cluster: Option<u32>,
    /// Until then, a retry of a topic belongs to the clearing of `central.lost`.
    clearing_until: Ms,
    plans: Plans,
    inquiries: BTreeMap<LinkId, inquiry::Open>,
    asking: QueryState,
    reach: Reach,
    tokens: Tokens,
    waits: Backoff,
    outputs: VecDeque<Output>,
    /// Something happened since the last pass.
    dirty: bool,
    wake_at: Option<Ms>,
    numbers: u64,
    /// Whether most topics were refused when that was last counted, and when that was.
    most_refused: Option<(bool, Ms)>,
    stopped: bool,
    /// The time since which records have been held back only because of their timestamps.
    clock_awaited_since: Option<Ms>,
    clock: WallClock,
    pub(crate) counters: Counters,
}

/// The idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Producer {
    Wanted,
    Have(Identity),
    /// The cluster refuses a producer id. Batches are sent without one, one at a time per
    /// partition.
    Refused,
}

/// The budget of `bytes_per_s_max`.
#[derive(Debug, Default)]
struct Tokens {
    level: i64,
    at: Ms,
}

/// Totals since start.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Counters {
    pub records: u64,
    pub requests: u64,
    pub dead_lettered: u64,
}

impl Forwarder {
    /// An idle forwarder; `seed` decides its random waits.
    pub fn new(settings: Settings, seed: u64, now: Ms) -> Self {
        Self {
            waits: Backoff::new(settings.retry_ms_min, settings.retry_ms_max, seed),
            settings,
            topics: Tracked::new(),
            central_names: BTreeMap::new(),
            partitions: Tracked::new(),
            scheduler: Scheduler::default(),
            links: BTreeMap::new(),
            brokers: BTreeMap::new(),
            seen: BTreeMap::new(),
            producer: Producer::Wanted,
            is_producer_stale: false,
            cluster: None,
            clearing_until: 0,
            plans: Plans::default(),
            inquiries: BTreeMap::new(),
            asking: QueryState::new(),
            reach: Reach::new(now),
            tokens: Tokens::default(),
            outputs: VecDeque::new(),
            dirty: true,
            wake_at: None,
            numbers: 0,
            most_refused: None,
            stopped: false,
            clock_awaited_since: None,
            clock: WallClock::default(),
            counters: Counters::default(),
        }
    }

    /// Sets the topics to forward. Topics that are not listed are no longer forwarded.
    pub fn handle_topics(&mut self, topics: Vec<LocalTopic>, now: Ms) {
        self.dirty = true;
        let kept: BTreeMap<TopicId, LocalTopic> =
            topics.into_iter().map(|topic| (topic.id, topic)).collect();
        self.topics.retain(|id| kept.contains_key(id));
        self.let_go(|tp| !kept.contains_key(&tp.topic), now);
        for (id, local) in kept {
            if self.topics.get(&id).is_none_or(|it| it.local != local) {
                self.take_topic(local, now);
            }
        }
        let names = self.topics.iter();
        self.central_names = names
            .map(|(id, it)| (it.central_name().into(), *id))
            .collect();
    }

    /// Takes a topic that is new or has changed.
    fn take_topic(&mut self, local: LocalTopic, now: Ms) {
        let (id, refused) = (local.id, local.central.as_ref().err().cloned());
        match self.topics.get_mut(&id) {
            Some(topic) => {
                topic.was_there &= topic.local.central == local.central;
                topic.local = local;
                topic.resume();
            }
            None => self.topics.insert(id, Topic::new(local)),
        }
        for partition in partitions_of(&mut self.partitions, id) {
            partition.try_now(now);
            // With another class, it goes over another link.
            partition.check_again(now);
        }
        if let Some(reason) = refused {
            self.park(id, reason, now);
        }
    }

    /// Forgets partitions.
    ///
    /// A partition that returns to the same central partition restarts its sequence at 0. Under the
    /// same producer id, central would drop its batches as duplicates, and lost records would count
    /// as sent. So no partition starts with a producer id that a removed one has used.
    fn let_go(&mut self, goes: impl Fn(&TopicPartition) -> bool, now: Ms) {
        let mut leaving = self.partitions.values().filter(|p| goes(&p.tp));
        if self.idempotent() && leaving.any(|p| p.identity.is_some()) {
            self.producer = Producer::Wanted;
        }
        for partition in self.partitions.values().filter(|p| goes(&p.tp)) {
            self.plans.keep(partition, now);
        }
        self.partitions.retain(|tp| !goes(tp));
    }

    /// Updates a local partition's marks. A new partition starts at its durable progress, with its
    /// plan.
    pub fn handle_marks(&mut self, tp: TopicPartition, marks: Marks) {
        if !self.topics.contains_key(&tp.topic) {
            return;
        }
        let Some(known) = self.partitions.get(&tp) else {
            let mut partition = Partition::new(tp, marks, self.settings.is_exactly_once);
            self.plans.hand_over(&mut partition);
            self.partitions.insert(tp, partition);
            self.dirty = true;
            return self.settle(tp);
        };
        if (known.start, known.stable_end, known.committed_end)
            != (marks.start, marks.stable_end, marks.committed_end)
            && let Some(partition) = self.partitions.get_mut(&tp)
        {
            partition.stable_end = marks.stable_end;
            partition.committed_end = marks.committed_end;
            partition.start = marks.start;
            self.dirty = true;
        }
    }

    /// Sets the memory that batches may take from now on.
    pub fn set_held_bytes_max(&mut self, bytes: usize) {
        self.dirty |= bytes > self.settings.held_bytes_max;
        self.settings.held_bytes_max = bytes;
    }

    /// Sends nothing more; what is in flight may still be answered.
    pub fn stop(&mut self) {
        self.stopped = true;
    }

    /// Returns the next action, or `None` if nothing is due until an event or
    /// [`Self::deadline_ms`].
    pub fn poll_output(&mut self, now: Ms) -> Option<Output> {
        if self.outputs.is_empty()
            && !self.stopped
            && (self.dirty || self.wake_at.is_some_and(|at| at <= now))
        {
            self.dirty = false;
            self.wake_at = None;
            self.schedule(now);
        }
        self.outputs.pop_front()
    }

    /// When to poll again although nothing happened.
    pub fn deadline_ms(&self) -> Option<Ms> {
        match self.outputs.is_empty() {
            false => Some(0),
            true if self.stopped => None,
            true if self.dirty => Some(0),
            true => self.wake_at,
        }
    }

    fn wake(&mut self, at: Ms) {
        self.wake_at = Some(self.wake_at.map_or(at, |other| other.min(at)));
    }

    /// Puts out a note about a partition.
    fn tell(&mut self, tp: TopicPartition, note: PartitionNote) {
        let topic = self.topics.get(&tp.topic).map(|t| t.local.name.clone());
        let note = Note::Partition(topic.unwrap_or_default(), tp.partition, note);
        self.outputs.push_back(Output::Note(note));
    }

    /// A wait before try number `failures` + 1: doubling, with jitter.
    fn backoff(&mut self, failures: u32) -> Ms {
        self.waits.wait(failures)
    }

    fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn idempotent(&self) -> bool {
        self.producer != Producer::Refused
    }

    /// The maximum size of a request, which is smaller on a link with a low rate limit.
    fn request_bytes_max(&self) -> usize {
        match self.settings.bytes_per_s_max {
            0 => self.settings.request_bytes_max,
            rate => self
                .settings
                .request_bytes_max
                .min((rate as usize).max(16 << 10)),
        }
    }
}

/// The range of a topic's partitions among all.
fn range_of(topic: TopicId) -> RangeInclusive<TopicPartition> {
    let partition = |partition| TopicPartition { topic, partition };
    partition(0)..=partition(u32::MAX)
}

/// The partitions of one topic.
fn partitions_of(
    partitions: &mut Tracked<TopicPartition, Partition>,
    topic: TopicId,
) -> impl Iterator<Item = &mut Partition> {
    partitions.range_mut(range_of(topic))
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
