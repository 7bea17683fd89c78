//! The needs of one partition, as they follow from its state and that of its topic. A *lane* is the
//! set of partitions that use one link.

use crate::forwarder::{
    Forwarder,
    partition::{Partition, Sent},
    topic::Topic,
    types::{Class, LinkId, Ms, Settings},
};

/// A reason for a scheduling pass to visit a partition. Each need has a queue, ordered by arrival
/// unless stated otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    // These have a queue in each lane.
    /// The partition's records are due, so its link has to be up.
    Connect,
    /// The partition's records are lingering to be batched with later ones.
    Linger,
    /// The partition has a query for its leader.
    Ask,
    /// The partition may be read.
    Read,
    /// The partition has a batch to plan. Ordered by the time the batch was packed.
    Plan,
    /// The partition has a batch to plan, and more records wait after that batch.
    PlanBacklog,
    /// The partition has no batch to plan yet, but a read is about to bring one.
    PlanSoon,
    /// The partition has a batch to send. Ordered by the time the batch was packed.
    Send,
    /// The partition has no batch to send yet, but a read is about to bring one.
    SendSoon,

    // These have one queue for all partitions.
    /// The partition's leader is not known.
    Leader,
    /// A read of the partition is in flight.
    Reading,
    /// The partition's dead letters may be written.
    Letters,
    /// The partition is parked and its retry is due.
    Unpark,
    /// The partition is parked until its brokers return. Ordered by the time it was first refused.
    Brokers,
    /// Central refused the partition, but none of the refused records remain.
    Resume,
    /// The partition has failed or waits, and is not parked.
    Retry,
    /// The partition's needs will change at a certain time. Ordered by that time.
    Timer,
}

/// The key of a queue: its lane, if it belongs to one, and its need.
pub(super) type Queue = (Option<LinkId>, Need);

/// The position of a partition in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueuePosition {
    /// False for a partition that was refused before, which goes first.
    is_ordinary: bool,
    /// The sort key, which is a time or an arrival number, depending on the queue.
    pub order: u64,
}

/// The totals of one partition, or of all in a lane.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Sums {
    partitions: usize,
    pub held_bytes: usize,
    /// The estimated size of the lingering records.
    pub lingering_bytes: u64,
    /// The size of the next batch that may be sent.
    pub sendable_bytes: usize,
}

/// The part of a topic's state that the needs of its partitions depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TopicState {
    pub is_ready: bool,
    may_connect: bool,
    pub is_parked: bool,
    pub retry_at: Option<Ms>,
    was_refused: bool,
    class: Class,
}

/// The needs of one partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Entry {
    /// The partition has records for central, and is not parked.
    pub has_work: bool,
    pub lane: Option<LinkId>,
    pub sums: Sums,
    positions: Vec<(Queue, QueuePosition)>,
}

impl Need {
    fn is_ordered_by_time(self) -> bool {
        matches!(self, Self::Plan | Self::Send | Self::Brokers | Self::Timer)
    }
}

impl Sums {
    pub(super) fn add(&mut self, other: &Self) {
        self.partitions += 1;
        self.held_bytes += other.held_bytes;
        self.lingering_bytes += other.lingering_bytes;
        self.sendable_bytes += other.sendable_bytes;
    }

    /// Subtracts a partition's totals. Returns true if it was the last partition.
    pub(super) fn subtract(&mut self, other: &Self) -> bool {
        self.partitions -= 1;
        self.held_bytes -= other.held_bytes;
        self.lingering_bytes -= other.lingering_bytes;
        self.sendable_bytes -= other.sendable_bytes;
        self.partitions == 0
    }
}

impl TopicState {
    pub fn of(topic: &Topic) -> Self {
        // A topic without a valid name at central is never retried.
        let refusal = topic
            .refusal
            .as_ref()
            .filter(|_| topic.local.central.is_ok());
        Self {
            is_ready: topic.is_ready(),
            may_connect: topic.may_connect(),
            is_parked: topic.is_parked(),
            retry_at: refusal.and_then(|refusal| refusal.retry_at),
            was_refused: topic.refusal.is_some(),
            class: topic.local.class,
        }
    }
}

impl Entry {
    pub fn of(p: &Partition, topic: Option<&TopicState>, settings: &Settings, now: Ms) -> Self {
        let mut entry = Self {
            has_work: p.has_work() && !p.is_parked(),
            ..Self::default()
        };
        entry.sums.held_bytes = p.held_bytes();
        let ready = topic.filter(|topic| topic.is_ready && entry.has_work);
        if let Some(topic) = ready {
            entry.lane = lane_of(p, topic.class);
            entry.push(None, Need::Leader, entry.lane.is_none().then_some(0));
        }
        if let Some(link) = entry.lane {
            entry.add_lane_needs(p, link, settings, now);
            let was_refused = p.refusal.is_some() || ready.is_some_and(|it| it.was_refused);
            for (_, position) in &mut entry.positions {
                position.is_ordinary = !was_refused;
            }
        } else if let Some(topic) = topic.filter(|it| it.may_connect && entry.has_work && p.due) {
            // The leader is dialled while the limits are asked for, which saves a round trip.
            entry.lane = lane_of(p, topic.class);
            entry.push(entry.lane, Need::Connect, entry.lane.map(|_| 0));
        }
        entry.add_other_needs(p, ready.is_some(), now);
        let awaits_brokers = p.awaits_brokers() && topic.is_some_and(|topic| !topic.is_parked);
        let refusal = p.refusal.as_ref().filter(|_| awaits_brokers);
        entry.push(None, Need::Brokers, refusal.map(|refusal| refusal.since));
        entry
    }

    fn add_lane_needs(&mut self, p: &Partition, link: LinkId, settings: &Settings, now: Ms) {
        let sendable = p.sendable(link, now, settings.in_flight_max, settings.producer_idle_ms);
        let to_plan = p.is_exactly_once.then(|| p.next_to_plan()).flatten();
        let (may_read, lingers) = (p.may_read(now), !p.due && p.unread() > 0);
        let expects_batch = may_read || p.reading.is_some();
        let needs = [
            (
                Need::Connect,
                p.due || !p.held.is_empty() || !p.repetitions.is_empty(),
            ),
            (Need::Linger, lingers),
            (Need::Ask, p.query(now, settings).is_some()),
            (Need::Read, may_read),
            (
                Need::PlanBacklog,
                to_plan.is_some() && (p.due || p.held.len() > 1),
            ),
            (
                Need::PlanSoon,
                p.is_exactly_once && to_plan.is_none() && expects_batch,
            ),
            (Need::SendSoon, sendable.is_none() && expects_batch),
        ];
        for (need, has) in needs {
            self.push(Some(link), need, has.then_some(0));
        }
        self.push(Some(link), Need::Plan, to_plan.map(|at| p.held[at].since));
        self.push(Some(link), Need::Send, sendable.map(|at| p.held[at].since));
        self.sums.sendable_bytes = sendable.map_or(0, |at| p.held[at].chunk.bytes());
        if lingers {
            self.sums.lingering_bytes = (p.unread() as f64 * p.estimate.bytes_per_record) as u64;
        }
    }

    /// Adds a partition's other needs. `is_ready` says that it has work, and that nothing about its
    /// topic blocks it.
    fn add_other_needs(&mut self, p: &Partition, is_ready: bool, now: Ms) {
        let letters = p
            .letters
            .as_ref()
            .filter(|it| it.asked.is_none() && p.in_flight() == 0);
        let letters_at = letters.map(|letters| letters.not_before);
        let retry_at = p.refusal.as_ref().and_then(|refusal| refusal.retry_at);
        let is_refused = p.failing.is_some() || (p.refusal.is_some() && !p.is_parked());
        let needs = [
            (Need::Reading, p.reading.is_some()),
            (Need::Letters, letters_at.is_some_and(|at| at <= now)),
            (Need::Unpark, retry_at.is_some_and(|at| at <= now)),
            (Need::Resume, is_refused && !p.has_work()),
            (
                Need::Retry,
                !p.is_parked() && (p.failures > 0 || p.not_before > now),
            ),
        ];
        for (need, has) in needs {
            self.push(None, need, has.then_some(0));
        }
        let times = [letters_at, retry_at, is_ready.then_some(p.not_before)];
        let next = times.into_iter().flatten().filter(|at| *at > now).min();
        self.push(None, Need::Timer, next);
    }

    fn push(&mut self, link: Option<LinkId>, need: Need, order: Option<u64>) {
        let position = |order| QueuePosition {
            is_ordinary: true,
            order,
        };
        self.positions
            .extend(order.map(|order| ((link, need), position(order))));
    }

    /// Sets the positions in the arrival-ordered queues. The partition keeps its position from
    /// `before` if it had one, and otherwise joins the back.
    pub fn keep_positions(&mut self, before: &Self, arrivals: &mut u64) {
        *arrivals += 1;
        for (queue, position) in &mut self.positions {
            if !queue.1.is_ordered_by_time() {
                let previous = before.positions.iter().find(|(other, _)| other == queue);
                position.order = previous.map_or(*arrivals, |(_, previous)| previous.order);
            }
        }
    }

    /// Returns this entry's queue positions that the other entry does not have.
    pub fn positions_not_in(&self, other: &Self) -> impl Iterator<Item = (Queue, QueuePosition)> {
        let positions = self.positions.iter().copied();
        positions.filter(|position| !other.positions.contains(position))
    }
}

/// Returns a partition's lane. While a batch is in flight, the partition stays on that link to
/// preserve order, even if its class or leader has changed.
fn lane_of(partition: &Partition, class: Class) -> Option<LinkId> {
    let current = partition.held.iter().find_map(|held| match held.sent {
        Sent::InFlight { link, .. } => Some(link),
        _ => None,
    });
    current.or_else(|| Forwarder::link_of(class, partition.leader))
}
