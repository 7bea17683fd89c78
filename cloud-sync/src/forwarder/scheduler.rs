//! An index of what each partition and topic needs next, so that a scheduling pass can skip the
//! idle ones.
//!
//! The index is derived from their state and makes no decisions. An entry is recomputed when its
//! partition or topic changes, or when one of its timers expires. The cost of a pass therefore
//! depends on the number of changes, not on the number of partitions.
//!
//! The partitions that can go over one link form its *lane*. Within a lane, each [`Need`] has a
//! queue. Partitions that were parked come first in it, and then those that have waited longest.

mod entry;

use std::collections::{BTreeMap, BTreeSet};

use edge_site::{TopicId, TopicPartition};

use self::entry::{Entry, Queue, QueuePosition, TopicState};
pub(super) use self::entry::{Need, Sums};
use super::{
    Forwarder, range_of,
    types::{LinkId, Ms},
};

/// The queues of partitions by lane and need. See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Scheduler {
    /// A partition that needs nothing has no entry.
    entries: BTreeMap<TopicPartition, Entry>,
    queues: BTreeMap<Queue, BTreeSet<(QueuePosition, TopicPartition)>>,
    lanes: BTreeMap<LinkId, Sums>,
    held_bytes: usize,
    /// A counter that gives the order of arrival in the queues.
    arrivals: u64,
    topics: BTreeMap<TopicId, TopicState>,
    /// For each topic, the number of its partitions that have work and are not parked.
    working: BTreeMap<TopicId, usize>,
    /// The topics in `working` that are not parked themselves.
    pub wanted: BTreeSet<TopicId>,
    /// The topics in `wanted` that need a control query before they can send.
    pub unready: BTreeSet<TopicId>,
    /// Parked topics, by the time of their next try.
    pub parked: BTreeSet<(Ms, TopicId)>,
}

impl Forwarder {
    /// Brings the scheduler up to date. It costs nothing if nothing has changed.
    pub(super) fn update_scheduler(&mut self, now: Ms) {
        for id in self.topics.take_changed() {
            let state = self.topics.get(&id).map(TopicState::of);
            if self.scheduler.set_topic(id, state) {
                // Iterating mutably marks all the topic's partitions as changed.
                self.partitions.range_mut(range_of(id)).for_each(drop);
            }
        }
        let timers = self.scheduler.positions(None, Need::Timer);
        for (_, tp) in timers.take_while(|(at, _)| *at <= now) {
            self.partitions.touch(tp);
        }
        for tp in self.partitions.take_changed() {
            let (partition, topic) = (
                self.partitions.get(&tp),
                self.scheduler.topics.get(&tp.topic),
            );
            partition.inspect(|it| it.debug_assert_invariants());
            let entry = partition.map(|it| Entry::of(it, topic, &self.settings, now));
            self.scheduler.set(tp, entry.unwrap_or_default());
        }
    }

    /// Bytes of batches in memory.
    pub fn held_bytes(&self) -> usize {
        let changed = self.partitions.changed();
        changed.fold(self.scheduler.held_bytes, |sum, tp| {
            let before = self.scheduler.entries.get(&tp);
            let bytes = self.partitions.get(&tp).map_or(0, |it| it.held_bytes());
            sum + bytes - before.map_or(0, |entry| entry.sums.held_bytes)
        })
    }
}

impl Scheduler {
    /// The links that have partitions with work; those of high priority come first.
    pub fn lanes(&self) -> Vec<LinkId> {
        self.lanes.keys().copied().collect()
    }

    /// The totals of a lane.
    pub fn sums(&self, link: LinkId) -> Sums {
        self.lanes.get(&link).copied().unwrap_or_default()
    }

    /// Returns the partitions with a need, in queue order. `link` is `None` for needs that belong
    /// to no lane.
    pub fn queue(&self, link: Option<LinkId>, need: Need) -> impl Iterator<Item = TopicPartition> {
        self.positions(link, need).map(|(_, tp)| tp)
    }

    pub fn has(&self, link: Option<LinkId>, need: Need) -> bool {
        self.queues.contains_key(&(link, need))
    }

    /// The time of the first partition in a queue that is ordered by time.
    pub fn first_time(&self, link: Option<LinkId>, need: Need) -> Option<Ms> {
        Some(self.positions(link, need).next()?.0)
    }

    /// The time of the last partition in a queue that is ordered by time.
    pub fn last_time(&self, link: Option<LinkId>, need: Need) -> Option<Ms> {
        Some(self.queues.get(&(link, need))?.last()?.0.order)
    }

    /// Whether a partition of the topic has work and is not parked.
    pub fn has_work(&self, topic: TopicId) -> bool {
        self.working.contains_key(&topic)
    }

    fn positions(
        &self,
        link: Option<LinkId>,
        need: Need,
    ) -> impl Iterator<Item = (u64, TopicPartition)> {
        let queue = self.queues.get(&(link, need)).into_iter().flatten();
        queue.map(|(position, tp)| (position.order, *tp))
    }

    /// Updates the state of a topic. Returns true if that may change the needs of its partitions.
    fn set_topic(&mut self, id: TopicId, state: Option<TopicState>) -> bool {
        let before = match state {
            Some(state) => self.topics.insert(id, state),
            None => self.topics.remove(&id),
        };
        if before == state {
            return false;
        }
        if let Some(at) = before.and_then(|it| it.retry_at) {
            self.parked.remove(&(at, id));
        }
        self.parked
            .extend(state.and_then(|it| Some((it.retry_at?, id))));
        self.classify_topic(id);
        true
    }

    /// Updates a topic's membership of `wanted` and `unready`.
    fn classify_topic(&mut self, id: TopicId) {
        let state = self.topics.get(&id);
        let state = state.filter(|it| !it.is_parked && self.working.contains_key(&id));
        let is_unready = state.is_some_and(|it| !it.is_ready);
        for (set, belongs) in [
            (&mut self.wanted, state.is_some()),
            (&mut self.unready, is_unready),
        ] {
            match belongs {
                true => set.insert(id),
                false => set.remove(&id),
            };
        }
    }

    fn set(&mut self, tp: TopicPartition, mut entry: Entry) {
        let before = self.entries.remove(&tp).unwrap_or_default();
        entry.keep_positions(&before, &mut self.arrivals);
        for (queue, position) in before.positions_not_in(&entry) {
            let positions = self.queues.entry(queue).or_default();
            positions.remove(&(position, tp));
            if positions.is_empty() {
                self.queues.remove(&queue);
            }
        }
        for (queue, position) in entry.positions_not_in(&before) {
            self.queues.entry(queue).or_default().insert((position, tp));
        }
        self.count(tp.topic, &before, &entry);
        if entry != Entry::default() {
            self.entries.insert(tp, entry);
        }
    }

    /// Moves the totals from a partition's old entry to its new one.
    fn count(&mut self, topic: TopicId, before: &Entry, after: &Entry) {
        self.held_bytes = self.held_bytes + after.sums.held_bytes - before.sums.held_bytes;
        if let Some(link) = after.lane {
            self.lanes.entry(link).or_default().add(&after.sums);
        }
        if let Some(link) = before.lane
            && self.lanes.entry(link).or_default().subtract(&before.sums)
        {
            self.lanes.remove(&link);
        }
        if before.has_work != after.has_work {
            let count = self.working.entry(topic).or_default();
            *count = *count + usize::from(after.has_work) - usize::from(before.has_work);
            if *count == 0 {
                self.working.remove(&topic);
            }
            self.classify_topic(topic);
        }
    }
}
