//! The forwarder's state machine, which decides when to send which records to which broker, and
//! handles the responses.
//!
//! It does no I/O and has no clock or task. The `handle_*` methods feed it events, and
//! [`Forwarder::poll_output`] returns the next action. The time is passed in as `now`, and random
//! waits derive from a seed. [`crate::driver`] runs it in production, and `simulation.rs` runs it
//! in tests.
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
//! Failures are isolated at three levels, so that they do not delay unrelated records. A refused
//! **topic** is parked, a temporarily failing **partition** backs off by itself, and a **link**
//! that is down affects only the partitions that its broker leads.

mod answers;
mod ask;
mod clock;
mod codec;
mod continuity;
mod corruption;
mod creation;
mod doubt;
mod idle;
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
use uplink::{Backoff, IdleCloses};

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

/// The forwarder's state machine. See the module documentation.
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
    all_brokers: BTreeMap<i32, Broker>,
    producer: Producer,
    /// Whether a new connection has been made since the producer id was assigned.
    is_producer_stale: bool,
    /// The fingerprint of the cluster id that metadata named last.
    cluster: Option<u32>,
    /// Until this time, a topic retry counts as part of clearing the alarm `central.lost`.
    clearing_until: Ms,
    /// The lists of batches that are written to the site's log before they are sent.
    plans: Plans,
    /// The open inquiries, which ask a leader which batches it has stored.
    inquiries: BTreeMap<LinkId, inquiry::Open>,
    queries: QueryState,
    /// Whether central is reachable.
    reach: Reach,
    closes: IdleCloses,
    tokens: TokenBucket,
    waits: Backoff,
    outputs: VecDeque<Output>,
    /// Whether an event has occurred since the last scheduling pass.
    dirty: bool,
    wake_at: Option<Ms>,
    /// The counter behind `next_number`.
    last_number: u64,
    /// The cached result of checking whether central refuses most topics, and the time of that
    /// check.
    most_refused: Option<(bool, Ms)>,
    stopped: bool,
    /// The time since which records have been held back only because of their timestamps.
    clock_awaited_since: Option<Ms>,
    clock: WallClock,
    pub(crate) counters: Counters,
}

/// The state of the idempotent producer's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Producer {
    Wanted,
    Have(Identity),
    /// The cluster refuses a producer id. Batches are sent without one, one at a time per
    /// partition.
    Refused,
}

/// The token bucket that enforces `bytes_per_s_max`.
#[derive(Debug, Default)]
struct TokenBucket {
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
            waits: Backoff::new(settings.retry_ms_min, settings.retry_ms_max, seed)
                .denied_up_to(settings.denied_ms_max),
            settings,
            topics: Tracked::new(),
            central_names: BTreeMap::new(),
            partitions: Tracked::new(),
            scheduler: Scheduler::default(),
            links: BTreeMap::new(),
            brokers: BTreeMap::new(),
            all_brokers: BTreeMap::new(),
            producer: Producer::Wanted,
            is_producer_stale: false,
            cluster: None,
            clearing_until: 0,
            plans: Plans::default(),
            inquiries: BTreeMap::new(),
            queries: QueryState::new(),
            reach: Reach::new(now),
            closes: IdleCloses::default(),
            tokens: TokenBucket::default(),
            outputs: VecDeque::new(),
            dirty: true,
            wake_at: None,
            last_number: 0,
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
        self.remove_partitions(|tp| !kept.contains_key(&tp.topic), now);
        for (id, local) in kept {
            if self.topics.get(&id).is_none_or(|it| it.local != local) {
                self.upsert_topic(local, now);
            }
        }
        let names = self.topics.iter();
        self.central_names = names
            .map(|(id, it)| (it.central_name().into(), *id))
            .collect();
    }

    /// Adds a new topic or updates a changed one.
    fn upsert_topic(&mut self, local: LocalTopic, now: Ms) {
        let (id, name_error) = (local.id, local.central.as_ref().err().cloned());
        match self.topics.get_mut(&id) {
            Some(topic) => {
                topic.has_existed &= topic.local.central == local.central;
                topic.local = local;
                topic.resume();
            }
            None => self.topics.insert(id, Topic::new(local)),
        }
        for partition in partitions_of(&mut self.partitions, id) {
            partition.try_now(now);
            // If the priority class has changed, the partition now uses another link.
            partition.restart_check(now);
        }
        if let Some(reason) = name_error {
            self.park(id, reason, now);
        }
    }

    /// Removes the partitions for which `is_removed` returns true.
    ///
    /// A partition that returns to the same central partition restarts its sequence at 0. Under the
    /// same producer id, central would drop its batches as duplicates, and lost records would count
    /// as sent. So no partition starts with a producer id that a removed one has used.
    fn remove_partitions(&mut self, is_removed: impl Fn(&TopicPartition) -> bool, now: Ms) {
        let mut leaving = self.partitions.values().filter(|p| is_removed(&p.tp));
        if self.idempotent() && leaving.any(|p| p.identity.is_some()) {
            self.producer = Producer::Wanted;
        }
        for partition in self.partitions.values().filter(|p| is_removed(&p.tp)) {
            self.plans.keep(partition, now);
        }
        self.partitions.retain(|tp| !is_removed(tp));
    }

    /// Updates a local partition's offsets. A new partition resumes from its stored progress and
    /// plan.
    pub fn handle_marks(&mut self, tp: TopicPartition, marks: Marks) {
        if !self.topics.contains_key(&tp.topic) {
            return;
        }
        let Some(existing) = self.partitions.get(&tp) else {
            let mut partition = Partition::new(tp, marks, self.settings.is_exactly_once);
            self.plans.hand_over(&mut partition);
            self.partitions.insert(tp, partition);
            self.dirty = true;
            return self.settle(tp);
        };
        if (existing.start, existing.stable_end, existing.committed_end)
            != (marks.start, marks.stable_end, marks.committed_end)
            && let Some(partition) = self.partitions.get_mut(&tp)
        {
            partition.stable_end = marks.stable_end;
            partition.committed_end = marks.committed_end;
            partition.start = marks.start;
            partition.end_lingering_if_flushed();
            self.dirty = true;
        }
    }

    /// Ends the lingering of a partition's records before `end`, including those that
    /// `handle_marks` has yet to report.
    pub fn handle_flush(&mut self, tp: TopicPartition, end: i64) {
        if let Some(partition) = self.partitions.get_mut(&tp) {
            partition.flush_end = end;
            partition.end_lingering_if_flushed();
            self.dirty = true;
        }
    }

    /// Sets the memory that batches may take from now on.
    pub fn set_held_bytes_max(&mut self, bytes: usize) {
        self.dirty |= bytes > self.settings.held_bytes_max;
        self.settings.held_bytes_max = bytes;
    }

    /// Stops sending. Responses to requests in flight are still handled.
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

    /// Returns when to poll again if no event occurs first.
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

    /// Emits a note about a partition.
    fn emit_note(&mut self, tp: TopicPartition, note: PartitionNote) {
        let topic = self.topics.get(&tp.topic).map(|t| t.local.name.clone());
        let note = Note::Partition(topic.unwrap_or_default(), tp.partition, note);
        self.outputs.push_back(Output::Note(note));
    }

    /// Returns the exponential backoff, with jitter, after `failures` failed attempts.
    fn backoff(&mut self, failures: u32) -> Ms {
        self.waits.wait(failures)
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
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

/// Returns the key range that covers all partitions of a topic.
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
