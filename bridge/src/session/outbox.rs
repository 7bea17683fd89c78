//! The uplink's position in the log: which partition is read next, whose message is sent next, and
//! how far the cursor may move.
//!
//! The outbox reads a few megabytes ahead, however long the backlog is. The work per message does
//! not grow with the number of partitions, because only changed partitions are examined.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use edge_site::{LossCause, Marks, TopicId, TopicPartition};
use uplink::Ms;

use super::partition::Partition;
use super::topic::Topic;
use super::types::{LocalTopic, Outcome, Outgoing, Output, Read, ReadRequest, Source};

/// No read starts while this many bytes are buffered. The limit is doubled for high-priority
/// topics.
const WAITING_BYTES_MAX: usize = 2 << 20;
/// The maximum number of concurrent reads. It is doubled for high-priority topics.
const READS_MAX: usize = 2;
/// The wait after a read of the log, or a write of dead letters, has failed.
const PAUSE_MS: Ms = 1000;
/// The longest time that other messages wait while a suspect (see `evidence`) is read again.
const SUSPECT_MS: Ms = 1000;

/// Partitions that take turns.
#[derive(Default)]
struct RoundRobin {
    members: BTreeSet<TopicPartition>,
    last: Option<TopicPartition>,
}

impl RoundRobin {
    fn set(&mut self, tp: TopicPartition, is_member: bool) {
        match is_member {
            true => self.members.insert(tp),
            false => self.members.remove(&tp),
        };
    }

    fn turn(&mut self) -> Option<TopicPartition> {
        let after = self.last.map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.members.range((after, Bound::Unbounded)).next();
        self.last = next.or(self.members.first()).copied();
        self.last
    }
}

#[derive(Default)]
pub(super) struct Outbox {
    pub(super) topics: BTreeMap<TopicId, Topic>,
    /// The partitions that are ready to be read, and those that are ready to send. Index 0 is for
    /// high priority.
    readable: [RoundRobin; 2],
    sendable: [RoundRobin; 2],
    changed: BTreeSet<TopicPartition>,
    /// The partitions that still have messages from before this connection to send.
    behind: BTreeSet<TopicPartition>,
    /// The topics that hold back a suspect until any other message is acknowledged.
    suspecting: BTreeSet<TopicId>,
    /// The partition of a suspect that must be sent next, before other messages use up the broker's
    /// current capacity.
    first: Option<TopicPartition>,
    /// The times at which a partition, or its topic, is to be tried again.
    timers: BTreeSet<(Ms, TopicPartition)>,
    reads: usize,
    /// The source of read numbers and topic epochs.
    counter: u64,
    expired: BTreeMap<TopicId, u64>,
    pub(super) waiting_bytes: usize,
    pub(super) forwarded: u64,
    pub(super) dead_lettered: u64,
}

fn partition_in(
    topics: &mut BTreeMap<TopicId, Topic>,
    tp: TopicPartition,
) -> Option<&mut Partition> {
    topics.get_mut(&tp.topic)?.partitions.get_mut(&tp.partition)
}

impl Outbox {
    /// Sets the topics that the uplink sends.
    pub(super) fn handle_topics(&mut self, topics: Vec<LocalTopic>) {
        let mut previous = std::mem::take(&mut self.topics);
        for local in topics {
            self.counter += 1;
            let mut topic = previous
                .remove(&local.id)
                .unwrap_or_else(|| Topic::new(self.counter));
            let priority_changed = topic.is_high_priority != local.is_high_priority;
            topic.name = local.name;
            topic.is_high_priority = local.is_high_priority;
            self.topics.insert(local.id, topic);
            if priority_changed {
                self.touch_topic(local.id);
            }
        }
        for (id, gone) in previous {
            self.suspecting.remove(&id);
            let partitions = gone.partitions.into_keys();
            self.changed
                .extend(partitions.map(|partition| TopicPartition {
                    topic: id,
                    partition,
                }));
        }
        self.count_bytes();
    }

    /// Returns whether the log has dropped messages that the broker may lack.
    pub(super) fn handle_marks(&mut self, tp: TopicPartition, marks: &Marks) -> bool {
        let Some(topic) = self.topics.get_mut(&tp.topic) else {
            return false;
        };
        self.changed.insert(tp);
        let partition = topic.partitions.entry(tp.partition).or_default();
        partition.handle_marks(marks)
    }

    fn touch_topic(&mut self, topic: TopicId) {
        let partitions = self
            .topics
            .get(&topic)
            .into_iter()
            .flat_map(|it| it.partitions.keys());
        self.changed
            .extend(partitions.map(|&partition| TopicPartition { topic, partition }));
    }

    fn count_bytes(&mut self) {
        let partitions = self
            .topics
            .values()
            .flat_map(|topic| topic.partitions.values());
        self.waiting_bytes = partitions.map(|partition| partition.waiting_bytes).sum();
    }

    /// Marks all waiting messages as the backlog of a new connection.
    pub(super) fn mark_backlog(&mut self) {
        for (&id, topic) in self
            .topics
            .iter_mut()
            .filter(|(_, it)| it.retry_at.is_none())
        {
            for (&partition, state) in &mut topic.partitions {
                state.backlog_end = state.end;
                if state.first_unsent() < state.end {
                    self.behind.insert(TopicPartition {
                        topic: id,
                        partition,
                    });
                }
            }
        }
    }

    pub(super) fn has_backlog(&self) -> bool {
        !self.behind.is_empty()
    }

    pub(super) fn has_suspect(&self) -> bool {
        !self.suspecting.is_empty()
    }

    /// Whether the outbox has a suspect that must be sent before any other message.
    pub(super) fn has_urgent_suspect(&self) -> bool {
        self.first.is_some()
    }

    pub(super) fn handle_read(
        &mut self,
        request: &ReadRequest,
        read: Result<Read, String>,
        now: Ms,
    ) {
        self.reads -= 1;
        self.changed.insert(request.tp);
        let Some(partition) = partition_in(&mut self.topics, request.tp) else {
            return;
        };
        if partition
            .reading
            .take_if(|number| *number == request.number)
            .is_none()
        {
            return;
        }
        match read {
            Ok(read) => {
                let before = partition.waiting_bytes;
                partition.last_error = None;
                partition.add(read);
                self.waiting_bytes += partition.waiting_bytes - before;
            }
            Err(why) => self.pause(request.tp, format!("the log cannot be read: {why}"), now),
        }
    }

    pub(super) fn handle_dead_letters(
        &mut self,
        tp: TopicPartition,
        written: Result<(), String>,
        now: Ms,
    ) {
        let Some(partition) = partition_in(&mut self.topics, tp) else {
            return;
        };
        self.dead_lettered += partition.finish_letters(written.is_ok());
        partition.last_error = None;
        self.changed.insert(tp);
        if let Err(why) = written {
            self.pause(tp, format!("_dead_letter cannot be written: {why}"), now);
        }
    }

    fn pause(&mut self, tp: TopicPartition, last_error: String, now: Ms) {
        if let Some(partition) = partition_in(&mut self.topics, tp) {
            partition.last_error = Some(last_error);
            partition.paused_until = Some(now + PAUSE_MS);
            self.timers.insert((now + PAUSE_MS, tp));
        }
    }

    /// Retries a parked topic. Returns false if the uplink does not forward a topic of this name.
    pub(super) fn handle_retry(&mut self, name: &str) -> bool {
        let found = self.topics.iter().find(|(_, topic)| topic.name == name);
        let id = found.map(|(id, _)| *id);
        id.inspect(|id| self.retry(*id, true)).is_some()
    }

    fn retry(&mut self, id: TopicId, is_manual: bool) {
        if let Some(topic) = self.topics.get_mut(&id) {
            topic.retry(is_manual);
        }
        self.touch_topic(id);
    }

    /// The next message to send.
    pub(super) fn take(&mut self) -> Option<Outgoing> {
        if let Some(tp) = self.first {
            return self.take_from(tp).inspect(|_| self.first = None);
        }
        for priority in 0..self.sendable.len() {
            while let Some(tp) = self.sendable[priority].turn() {
                if let Some(message) = self.take_from(tp) {
                    return Some(message);
                }
                self.sendable[priority].set(tp, false);
            }
        }
        None
    }

    fn take_from(&mut self, tp: TopicPartition) -> Option<Outgoing> {
        let topic = self.topics.get_mut(&tp.topic).filter(|it| it.is_open())?;
        self.changed.insert(tp);
        let mut message = topic.take(tp.partition, &mut self.waiting_bytes)?;
        message.source = Some((tp, topic.epoch));
        Some(message)
    }

    /// Whether the uplink still forwards the topic of a message.
    pub(super) fn is_wanted(&self, message: &Outgoing) -> bool {
        let epoch_of = |tp: TopicPartition| self.topics.get(&tp.topic).map(|topic| topic.epoch);
        message
            .source
            .is_none_or(|(tp, epoch)| epoch_of(tp) == Some(epoch))
    }

    pub(super) fn handle_overtaken(&mut self, message: &Outgoing) {
        if let Some((tp, _)) = message.source
            && let Some(topic) = self.topics.get_mut(&tp.topic)
        {
            topic.handle_overtaken(tp.partition, message.offset);
            self.changed.insert(tp);
        }
    }

    /// Takes a message back if its topic is about to be reread from its cursor. Nothing may be in
    /// flight, because a PUBACK could cancel that rewind.
    pub(super) fn take_back(&mut self, message: &Outgoing) -> bool {
        let Some((tp, epoch)) = message.source else {
            return false;
        };
        let closing = self
            .topics
            .get_mut(&tp.topic)
            .filter(|it| it.epoch == epoch && it.is_draining());
        let Some(topic) = closing else { return false };
        topic.taken -= 1;
        self.changed.insert(tp);
        true
    }

    pub(super) fn settle(&mut self, (tp, epoch): Source, message: &Outgoing, outcome: Outcome) {
        let topic = self.topics.get_mut(&tp.topic);
        let Some(topic) = topic.filter(|it| it.epoch == epoch) else {
            return;
        };
        let has_passed = matches!(outcome, Outcome::Acknowledged | Outcome::Written);
        let has_expired = outcome == Outcome::Expired;
        let affects_whole_topic = message.suspicion.is_probe || has_passed && topic.is_holding();
        self.forwarded += u64::from(has_passed);
        if topic.settle(tp.partition, message, outcome) && has_expired {
            *self.expired.entry(tp.topic).or_default() += 1;
        }
        self.changed.insert(tp);
        if affects_whole_topic {
            self.touch_topic(tp.topic);
        }
    }

    /// Records that the broker has acknowledged a message, which ends one topic's `search`.
    pub(super) fn handle_pass(&mut self, message: &Outgoing, now: Ms) {
        let probe_source = match message.suspicion.is_probe {
            true => message.source,
            false => None,
        };
        let Some(topic) = probe_source
            .map(|(tp, _)| tp.topic)
            .or_else(|| self.suspecting.pop_first())
        else {
            return;
        };
        if let Some(partition) = self
            .topics
            .get_mut(&topic)
            .and_then(|it| it.end_search(&message.suspicion))
        {
            self.put_first(TopicPartition { topic, partition }, now);
        }
        self.touch_topic(topic);
    }

    fn put_first(&mut self, tp: TopicPartition, now: Ms) {
        self.first = Some(tp);
        self.timers.insert((now + SUSPECT_MS, tp));
    }

    /// Processes expired timers and changed partitions.
    pub(super) fn poll(&mut self, outputs: &mut VecDeque<Output>, now: Ms) {
        while let Some(&(_, tp)) = self.timers.first().filter(|(at, _)| *at <= now) {
            self.timers.pop_first();
            self.handle_timer(tp, now);
        }
        let mut progress = Vec::new();
        while let Some(tp) = self.changed.pop_first() {
            self.decide(tp, now);
            self.update_sets(tp);
            let Some(partition) = partition_in(&mut self.topics, tp) else {
                continue;
            };
            outputs.extend(
                partition
                    .take_letters()
                    .map(|letters| Output::Letters(tp, letters)),
            );
            if partition.mark() > partition.recorded {
                partition.recorded = partition.mark();
                progress.push((tp, partition.recorded));
            }
        }
        // Emit the losses first, so that the stored cursor never passes an uncounted loss.
        for (topic, count) in std::mem::take(&mut self.expired) {
            outputs.push_back(Output::Dropped(LossCause::Expired, Some(topic), count));
        }
        if !progress.is_empty() {
            outputs.push_back(Output::Progress(progress));
        }
    }

    fn handle_timer(&mut self, tp: TopicPartition, now: Ms) {
        self.first.take_if(|first| *first == tp);
        if let Some(partition) = partition_in(&mut self.topics, tp) {
            partition.paused_until.take_if(|at| *at <= now);
            self.changed.insert(tp);
        }
        let retry_at = self.topics.get(&tp.topic).and_then(|topic| topic.retry_at);
        if retry_at.is_some_and(|at| at <= now) {
            self.retry(tp.topic, false);
        }
    }

    /// Lets the partition's topic decide what to do with the messages that it holds back.
    fn decide(&mut self, tp: TopicPartition, now: Ms) {
        let Some(topic) = self.topics.get_mut(&tp.topic).filter(|it| it.is_holding()) else {
            return;
        };
        // The decision can queue or drop messages and can set a timer, so compare with the state
        // before it.
        let retry_at = topic.retry_at;
        let bytes = topic.waiting_bytes();
        let has_changed = topic.decide(now);
        self.waiting_bytes = self.waiting_bytes + topic.waiting_bytes() - bytes;
        if topic.waiting_bytes() > bytes {
            // A search has queued its newest message, and no other event may follow.
            self.timers.insert((now, tp));
        }
        if topic.retry_at != retry_at
            && let Some(at) = topic.retry_at
        {
            self.timers.insert((at, tp));
        }
        if has_changed {
            match topic.awaits_any_pass() {
                true => self.suspecting.insert(tp.topic),
                false => self.suspecting.remove(&tp.topic),
            };
            // On a retry, send the suspect first. A message that passed before it would not count
            // as evidence against it.
            let is_retried = retry_at.is_some() && topic.retry_at.is_none();
            if is_retried && let Some(partition) = topic.partition_of_suspect() {
                self.put_first(TopicPartition { partition, ..tp }, now);
            }
            self.touch_topic(tp.topic);
        }
    }

    /// Updates a partition's membership of `readable`, `sendable` and `behind`.
    fn update_sets(&mut self, tp: TopicPartition) {
        let topic = self.topics.get(&tp.topic);
        let open = topic.filter(|topic| topic.is_open());
        let partition = open.and_then(|topic| topic.partitions.get(&tp.partition));
        for (priority, is_high_priority) in [true, false].into_iter().enumerate() {
            let belongs = open.is_some_and(|topic| topic.is_high_priority == is_high_priority);
            let wants_read = partition.is_some_and(Partition::wants_read);
            let has_waiting = partition.is_some_and(Partition::has_waiting);
            self.readable[priority].set(tp, belongs && wants_read);
            self.sendable[priority].set(tp, belongs && has_waiting);
        }
        let unparked = topic.filter(|topic| topic.retry_at.is_none());
        let unparked = unparked.and_then(|topic| topic.partitions.get(&tp.partition));
        if !unparked.is_some_and(|it| it.first_unsent() < it.backlog_end && it.last_error.is_none())
        {
            self.behind.remove(&tp);
        }
    }

    /// The next read, if there is capacity for its result.
    pub(super) fn poll_read(&mut self) -> Option<ReadRequest> {
        for (readable, factor) in self.readable.iter_mut().zip([2, 1]) {
            let has_capacity =
                self.reads < factor * READS_MAX && self.waiting_bytes < factor * WAITING_BYTES_MAX;
            while has_capacity && let Some(tp) = readable.turn() {
                readable.set(tp, false);
                let Some(partition) = partition_in(&mut self.topics, tp) else {
                    continue;
                };
                self.reads += 1;
                self.counter += 1;
                partition.reading = Some(self.counter);
                let number = self.counter;
                let position = partition.position.clone();
                let end = partition.end;
                return Some(ReadRequest {
                    tp,
                    number,
                    position,
                    end,
                });
            }
        }
        None
    }

    pub(super) fn deadline(&self) -> Option<Ms> {
        self.timers.first().map(|(at, _)| *at)
    }
}
