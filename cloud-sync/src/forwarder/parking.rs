//! Parks the topics and partitions that central refuses, so that all others can continue.
//!
//! A **topic** is parked for problems that affect all of it, such as an invalid name, a missing
//! right or a missing topic. A **partition** is parked for its own problems, such as a rejected
//! record or a missing leader. Retries follow after 30 s, then 60 s, and so on up to 15 min, or
//! longer if they cost much traffic. `uplink retry` retries immediately.
//!
//! Missing leaders and replicas may affect the whole cluster. For example, if two of three brokers
//! are down, all 50 topics lack replicas. Parking would then protect nothing, and would delay all
//! 50 for minutes after the brokers return. A partition is therefore parked for missing brokers
//! only while most others are working. Parked or not, its metadata is refreshed every few seconds
//! (every few minutes in a long outage), and it is retried as soon as that shows a change.

use edge_site::{TopicId, TopicPartition};

use super::{
    Forwarder, outcome,
    partition::Partition,
    partitions_of,
    refusal::Refusal,
    scheduler::Need,
    types::{Ms, Note, Output, Rewind},
};

impl Forwarder {
    /// Retries a parked or waiting topic immediately. Returns false if no topic of that name is
    /// forwarded.
    pub fn handle_retry(&mut self, name: &str, now: Ms) -> bool {
        self.dirty = true;
        let found = self.topics.values().find(|topic| topic.local.name == name);
        let id = found.map(|topic| topic.local.id);
        let Some(topic) = id.and_then(|id| self.topics.get_mut(&id)) else {
            return false;
        };
        let id = topic.local.id;
        if topic.local.central.is_ok() {
            topic.resume();
            // Create a missing topic now, even if it was deleted at central.
            topic.has_existed = false;
            topic.expiring = None;
            partitions_of(&mut self.partitions, id).for_each(|p| p.try_now(now));
        }
        self.clear_loss(id, now);
        self.retry_producer_id(now);
        true
    }

    /// Ends all backoffs after refusals. Unlike `handle_retry`, this neither clears `central.lost`
    /// nor recreates a deleted topic early.
    pub fn handle_resume(&mut self, now: Ms) {
        self.dirty = true;
        let topics = self.topics.values_mut();
        let parked = topics.filter(|it| it.is_parked() && it.local.central.is_ok());
        parked.for_each(super::topic::Topic::resume);
        self.partitions.values_mut().for_each(|p| p.try_now(now));
    }

    /// Returns the topics with a partition that is blocked by a rejected record.
    pub fn blocked(&self) -> Vec<String> {
        let is_blocked = |p: &&Partition| p.refusal.is_some() && p.rejected >= Some(p.forwarded);
        let blocked = self.partitions.values().filter(is_blocked);
        let topics = blocked.filter_map(|p| self.topics.get(&p.tp.topic));
        topics.map(|topic| topic.local.name.clone()).collect()
    }

    /// Lets the records of a partition before `end` become dead letters if central rejects them.
    pub fn handle_skip(&mut self, name: &str, number: u32, end: i64, now: Ms) {
        self.dirty = true;
        for topic in self.topics.values().filter(|it| it.local.name == name) {
            let partitions = partitions_of(&mut self.partitions, topic.local.id);
            for partition in partitions.filter(|it| it.tp.partition == number) {
                partition.skip_before = end;
                partition.barrier = None;
                partition.try_now(now);
            }
        }
    }

    /// Parks a topic, so that none of its records is sent until the next retry.
    pub(super) fn park(&mut self, id: TopicId, reason: String, now: Ms) {
        let Some(topic) = self.topics.get_mut(&id).filter(|topic| !topic.is_parked()) else {
            return;
        };
        let refusal = Refusal::after(topic.refusal.take(), reason, 0, now);
        topic.refusal = Some(refusal.clone());
        let partitions = partitions_of(&mut self.partitions, id).map(|p| p.tp);
        for tp in partitions.collect::<Vec<_>>() {
            self.interrupt(tp);
        }
        self.report_parked(id, refusal, now);
    }

    /// Parks one partition; the others of its topic go on.
    pub(super) fn park_for(&mut self, tp: TopicPartition, reason: String, now: Ms) {
        self.park_partition(tp, reason, false, now);
    }

    /// Parks one partition. This is not reported if another partition of the topic is already
    /// parked for the same reason, or if both lack brokers.
    fn park_partition(&mut self, tp: TopicPartition, reason: String, lacks_brokers: bool, now: Ms) {
        let Some(topic) = self.topics.get(&tp.topic).filter(|t| !t.is_parked()) else {
            return;
        };
        let is_reported = self.partitions_of(topic.local.id).any(|p| {
            let refusal = p.refusal.as_ref().filter(|refusal| refusal.is_parked());
            refusal.is_some_and(|r| r.reason == reason || lacks_brokers && r.lacks_brokers)
        });
        let Some(partition) = self.partitions.get_mut(&tp).filter(|p| !p.is_parked()) else {
            return;
        };
        let bytes = partition.held.iter().map(|held| held.chunk.bytes()).sum();
        let refusal = Refusal {
            lacks_brokers,
            ..Refusal::after(partition.refusal.take(), reason, bytes, now)
        };
        partition.refusal = Some(refusal.clone());
        self.interrupt(tp);
        if !is_reported {
            self.report_parked(tp.topic, refusal, now);
        }
    }

    /// Discards what a partition was about to send and resets its backoff. It restarts from its
    /// forwarded offset.
    fn interrupt(&mut self, tp: TopicPartition) {
        if let Some(partition) = self.partitions.get_mut(&tp) {
            partition.letters = None;
            partition.failing = None;
            (partition.failures, partition.not_before) = (0, 0);
            // The chunks that cover the discarded dead letters must not advance the forwarded
            // offset.
            partition.drop_read_ahead();
            partition.rewind(match partition.is_exactly_once {
                true => Rewind::Release,
                false => Rewind::Reread,
            });
        }
        self.settle(tp);
    }

    fn report_parked(&mut self, id: TopicId, refusal: Refusal, now: Ms) {
        let topic = self.topics.get(&id).map(|topic| topic.local.name.clone());
        self.outputs.push_back(Output::Note(Note::Parked {
            topic: topic.unwrap_or_default(),
            reason: refusal.reason,
            retry_in_ms: refusal.retry_at.map_or(0, |at| at - now),
        }));
    }

    /// Handles a temporary refusal of a partition. Only that partition waits, and it is parked if
    /// the refusal lasts while most others continue.
    pub(super) fn note_transient_refusal(&mut self, tp: TopicPartition, code: i16, now: Ms) {
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let failing_ms = now - partition.note_failing(code, now);
        let lacks_brokers = outcome::concerns_brokers(code);
        if failing_ms < self.settings.park_after_ms || lacks_brokers && self.most_are_refused(now) {
            return;
        }
        if let Some(why) = self.failing_reason(tp) {
            self.park_partition(tp, why, lacks_brokers, now);
        }
    }

    /// Whether more topics are temporarily refused than have recently had records accepted. The
    /// result is cached for all partitions of one response.
    fn most_are_refused(&mut self, now: Ms) -> bool {
        if let Some((is_majority, _)) = self.most_refused.filter(|(_, at)| *at == now) {
            return is_majority;
        }
        let recent_since = now.saturating_sub(self.settings.park_after_ms / 2);
        let count_topics = |predicate: &dyn Fn(&Partition) -> bool| {
            let mut last_topic = None;
            let partitions = self.partitions.values().filter(|p| predicate(p));
            let count_topics =
                partitions.filter(|p| last_topic.replace(p.tp.topic) != Some(p.tp.topic));
            count_topics.count()
        };
        let is_working = |p: &Partition| p.failing.is_none() && p.proven_at >= Some(recent_since);
        let is_majority = count_topics(&|p| p.failing.is_some()) > count_topics(&is_working);
        self.most_refused = Some((is_majority, now));
        is_majority
    }

    /// Clears the temporary refusals of the selected partitions. They are out of date once the
    /// broker is unreachable.
    pub(super) fn forget_failing(&mut self, is_selected: impl Fn(&Partition) -> bool) {
        for partition in self.partitions.values_mut().filter(|p| is_selected(p)) {
            partition.failing = None;
        }
    }

    /// Records that central has accepted a partition's records. If it had been refused, other
    /// failing partitions are retried too, since they may have had the same cause.
    pub(super) fn note_accepted(&mut self, tp: TopicPartition, was_refused: bool, now: Ms) {
        if was_refused {
            self.update_scheduler(now);
            for tp in self.scheduler.queue(None, Need::Retry) {
                if let Some(partition) = self.partitions.get_mut(&tp) {
                    partition.try_now(now);
                }
            }
        }
        self.clear_refusal(tp);
    }

    /// Clears the refusals of a partition and of its topic, unless they are parked.
    pub(super) fn clear_refusal(&mut self, tp: TopicPartition) {
        let partition = self.partitions.get_mut(&tp).map(|p| &mut p.refusal);
        let topic = self.topics.get_mut(&tp.topic).map(|t| &mut t.refusal);
        let clear = |refusal: &mut Option<Refusal>| refusal.take_if(|r| !r.is_parked()).is_some();
        if partition.is_some_and(clear) | topic.is_some_and(clear) {
            self.report_resumed(tp.topic);
        }
    }

    fn report_resumed(&mut self, id: TopicId) {
        let refused = self.refusal_of(id).is_some();
        if let Some(topic) = self.topics.get(&id).filter(|_| !refused) {
            let topic = topic.local.name.clone();
            self.outputs
                .push_back(Output::Note(Note::Resumed { topic }));
        }
    }

    /// The refusal of a topic, or of one of its partitions.
    pub(super) fn refusal_of(&self, id: TopicId) -> Option<&Refusal> {
        let topic = self.topics.get(&id)?.refusal.as_ref();
        topic.or_else(|| self.partitions_of(id).find_map(|p| p.refusal.as_ref()))
    }

    /// Retries the parked topics and partitions that are due. A topic has all its metadata queried
    /// again, and a partition only its leader.
    pub(super) fn schedule_parked(&mut self, now: Ms) {
        let mut is_any_due = false;
        for (_, id) in self
            .scheduler
            .parked
            .iter()
            .take_while(|(at, _)| *at <= now)
        {
            is_any_due = true;
            if let Some(topic) = self.topics.get_mut(id) {
                topic.resume();
            }
        }
        for tp in self.scheduler.queue(None, Need::Unpark) {
            is_any_due = true;
            if let Some(refusal) = self
                .partitions
                .get_mut(&tp)
                .and_then(|p| p.refusal.as_mut())
            {
                refusal.retry_at = None;
            }
        }
        if is_any_due {
            self.want_leaders(now);
            self.retry_producer_id(now);
        }
    }

    /// Clears the refusals whose records have all been deleted by retention.
    pub(super) fn schedule_resumed(&mut self) {
        let mut resumed = Vec::new();
        for tp in self.scheduler.queue(None, Need::Resume) {
            let Some(partition) = self.partitions.get_mut(&tp) else {
                continue;
            };
            partition.failing = None;
            let refusal = partition.refusal.take_if(|refusal| !refusal.is_parked());
            resumed.extend(refusal.map(|_| partition.tp.topic));
        }
        resumed.into_iter().for_each(|id| self.report_resumed(id));
    }
}
