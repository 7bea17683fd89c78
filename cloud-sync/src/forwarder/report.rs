//! Reports the forwarder's state to `status`, the metrics and the driver.

use alarm_codes::AlarmCode;
use edge_site::{TopicId, TopicPartition};
use uplink::{Alarm, Failure, Guarantee, TopicState, TopicStatus, UplinkStatus};

use super::{
    Forwarder, Producer,
    link::LinkState,
    outcome,
    partition::{Partition, Sent},
    range_of,
    topic::Topic,
    types::{Broker, Ms},
};
use crate::status;

/// A stall is reported only after this time, which is longer than a normal leader change takes.
const REPORT_AFTER_MS: Ms = 2_000;
/// After a single record has lost this many connections, its size is reported as a possible cause.
const CLOSES_TO_REPORT: u32 = 4;

impl Forwarder {
    /// Returns the number of records that wait to be forwarded, across all topics.
    pub fn waiting_records(&self) -> u64 {
        self.partitions.values().map(Partition::waiting).sum()
    }

    /// Whether requests are in flight.
    pub fn is_sending(&self) -> bool {
        self.links.values().any(|link| !link.in_flight().is_empty())
    }

    /// Whether the records that are sent now arrive exactly once.
    pub fn is_exactly_once(&self) -> bool {
        self.settings.is_exactly_once && self.idempotent() && !self.plans.is_failing
    }

    /// Returns the state of forwarding, without the traffic.
    pub fn status(&self, now: Ms) -> UplinkStatus {
        let (reachable, since_ms, failure) = self.reachability(now);
        UplinkStatus {
            reachable,
            since_ms,
            next_try_ms: failure.as_ref().and_then(|_| self.next_try_ms(now)),
            failure,
            guarantee: self.guarantee(),
            clock: self.clock_refusal(now),
            topics: self.topic_status(now),
            records_forwarded: self.counters.records,
            records_dead_lettered: self.counters.dead_lettered,
            requests: self.counters.requests,
            held_bytes: self.held_bytes() as u64,
            alarms: self.alarms(now),
            blocked: self.blocked(),
            ..UplinkStatus::default()
        }
    }

    fn guarantee(&self) -> Guarantee {
        match self.producer {
            _ if self.is_exactly_once() => Guarantee::ExactlyOnce,
            Producer::Refused => Guarantee::AtLeastOnceWithoutIdempotence,
            _ => Guarantee::AtLeastOnce,
        }
    }

    /// Returns whether any broker responds, how long the current state has lasted, and the current
    /// failure. Connection failures take precedence over stalled topics.
    pub fn reachability(&self, now: Ms) -> (bool, Ms, Option<Failure>) {
        let is_reachable = self.reach.somebody_answers();
        let failures = self.reach.failures();
        let stall = self.topics.iter().filter_map(|(id, topic)| {
            let (why, since) = self.stall(*id, now)?;
            Some((&topic.local.name, why, since))
        });
        match stall.min_by_key(|(.., since)| *since) {
            Some((name, why, since)) if failures.is_empty() => (
                is_reachable,
                now - since,
                Some(status::topic_failure(name, why)),
            ),
            _ => {
                let failure = status::broker_failure(&failures, is_reachable, &self.settings.label);
                (is_reachable, now - self.reach.since(), failure)
            }
        }
    }

    /// Returns the alarms that are not delivery failures: data lost at central, throttling, and
    /// central's retention.
    pub fn alarms(&self, now: Ms) -> Vec<Alarm> {
        let expiring = self
            .topics
            .values()
            .filter_map(|it| it.retention_alarm(now));
        self.loss_alarm()
            .into_iter()
            .chain(self.quota_alarm(now))
            .chain(expiring)
            .collect()
    }

    fn quota_alarm(&self, now: Ms) -> Option<Alarm> {
        let links = self.links.iter();
        let throttled = links.filter_map(|(id, link)| Some((link.throttled_ms(now)?, id.node)));
        let (ms, node) = throttled.max()?;
        let (broker, seconds) = (self.broker_name(node), ms / 1000);
        let message = format!("a quota at {broker} delays records, by {seconds} s so far");
        let hint = format!(
            "raise the quota at central (producer_byte_rate), or set {} below it; the records \
             wait meanwhile",
            self.settings.label.key("bytes_per_s_max")
        );
        Some(Alarm::new(AlarmCode::CentralQuota, message, hint))
    }

    /// The partitions of one topic.
    pub(super) fn partitions_of(&self, id: TopicId) -> impl Iterator<Item = &Partition> {
        self.partitions.range(range_of(id)).map(|(_, p)| p)
    }

    /// Returns why and since when a topic is stalled although it is not parked.
    fn stall(&self, id: TopicId, now: Ms) -> Option<(String, Ms)> {
        let topic = self
            .topics
            .get(&id)
            .filter(|_| self.scheduler.has_work(id))?;
        let found = self.partitions_of(id).find_map(|p| {
            let refused = p.failing.zip(self.failing_reason(p.tp));
            let refused = refused.map(|(failing, why)| (why, failing.since));
            refused
                .or_else(|| self.unanswered(p, now))
                .or_else(|| self.repeated_closes(p))
                .or_else(|| self.leader_unreachable(topic, p))
        });
        let found = topic.absent.clone().or(found);
        found.filter(|(_, since)| now - since >= REPORT_AFTER_MS)
    }

    /// Describes why central temporarily refuses a partition, naming the brokers that are missing.
    pub(super) fn failing_reason(&self, tp: TopicPartition) -> Option<String> {
        let partition = self.partitions.get(&tp)?;
        let name = self.topics.get(&tp.topic)?.central_name();
        let (code, missing) = (partition.failing?.code, self.missing_brokers(partition));
        Some(outcome::transient_reason(
            code,
            name,
            tp.partition,
            missing.as_deref(),
        ))
    }

    /// Reports a stall if the broker has had a partition's request for several seconds without
    /// responding.
    fn unanswered(&self, partition: &Partition, now: Ms) -> Option<(String, Ms)> {
        let mut held = partition.held.iter();
        let (link, request) = held.find_map(|held| match held.sent {
            Sent::InFlight { link, request } => Some((link, request)),
            _ => None,
        })?;
        let since = self.links.get(&link)?.unanswered_since(request, now)?;
        let (n, broker) = (partition.tp.partition, self.broker_name(link.node));
        let others = self.missing_brokers(partition);
        let others = others.unwrap_or_else(|| "other brokers".into());
        let why =
            format!("partition {n} has no answer of {broker} yet, which may wait for {others}");
        Some((why, since))
    }

    /// Reports a stall if the connection keeps closing on a single record. A bad link can cause
    /// this too, so the record is not rejected.
    fn repeated_closes(&self, partition: &Partition) -> Option<(String, Ms)> {
        let held = partition.held.front()?;
        let closes = held.lost_answers - held.timeouts;
        (held.records == 1 && closes >= CLOSES_TO_REPORT).then(|| {
            let why = format!(
                "partition {} has lost {closes} connections at a record of {} bytes: check the \
                 link, or set {} if the server closes them for that size",
                partition.tp.partition,
                held.chunk.bytes(),
                self.settings.label.key("message_bytes_max")
            );
            (why, held.since)
        })
    }

    /// Reports a stall if the partition's leader is unreachable.
    fn leader_unreachable(&self, topic: &Topic, partition: &Partition) -> Option<(String, Ms)> {
        let id = Self::link_of(topic.local.class, partition.leader)?;
        let (link, broker) = (self.links.get(&id)?, self.brokers.get(&id.node)?);
        let is_blocking = link.tries.any() && partition.has_work();
        let since = link.down_since.filter(|_| is_blocking)?;
        let (n, host, port) = (partition.tp.partition, &broker.host, broker.port);
        let why = format!("partition {n} waits for its broker, {host}:{port}");
        Some((why, since))
    }

    /// Brokers whose replicas a partition lacks: `broker 2 (kafka-2:9092), broker 3`.
    fn missing_brokers(&self, partition: &Partition) -> Option<String> {
        let names = partition.missing.iter().map(|node| self.broker_name(*node));
        let names: Vec<String> = names.collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Formats a broker as `broker 2 (kafka-2:9092)`. The address is omitted if the broker has been
    /// down since we started.
    fn broker_name(&self, node: i32) -> String {
        match self.all_brokers.get(&node) {
            Some(Broker { host, port, .. }) => format!("broker {node} ({host}:{port})"),
            None => format!("broker {node}"),
        }
    }

    /// Returns the time until the next retry, if anything is failing. A wait that is over does not
    /// count: its retry is under way, or it follows another one, as links follow the query.
    pub fn next_try_ms(&self, now: Ms) -> Option<Ms> {
        let links = self.links.values().filter(|link| link.tries.any());
        let waits = links.filter_map(|link| match link.state {
            LinkState::Down { not_before } => Some(not_before),
            _ => None,
        });
        let refused = self.partitions.values().filter(|p| p.failing.is_some());
        waits
            .chain(self.queries.next_try())
            .chain(refused.map(|p| p.not_before))
            .filter(|at| *at > now)
            .min()
            .map(|at| at - now)
    }

    /// Returns the status of every topic.
    pub fn topic_status(&self, now: Ms) -> Vec<TopicStatus> {
        let mut list: Vec<_> = self
            .topics
            .iter()
            .map(|(id, topic)| self.status_of(*id, topic, now))
            .collect();
        list.sort_by(|a, b| a.topic.cmp(&b.topic));
        list
    }

    fn status_of(&self, id: TopicId, topic: &Topic, now: Ms) -> TopicStatus {
        let partitions: Vec<_> = self.partitions_of(id).collect();
        let waiting_records = partitions.iter().map(|p| p.waiting()).sum();
        let refusal = self.refusal_of(id);
        let stall = self.stall(id, now).map(|(why, _)| why);
        let state = match waiting_records {
            _ if refusal.is_some() => TopicState::Parked,
            0 => TopicState::Idle,
            _ if stall.is_some() => TopicState::HeldUp,
            _ if partitions.iter().any(|p| p.in_flight() > 0) => TopicState::Sending,
            _ => TopicState::Waiting,
        };
        TopicStatus {
            topic: topic.local.name.clone(),
            central_topic: topic.central_name().to_owned(),
            state,
            reason: refusal
                .map(|refusal| refusal.reason.clone())
                .or(stall)
                .or_else(|| partitions.iter().find_map(|p| p.open_transaction())),
            parked_ms: refusal.map(|refusal| now.saturating_sub(refusal.since)),
            retry_in_ms: refusal.and_then(|r| Some(r.retry_at?.saturating_sub(now))),
            waiting_records,
            forwarded_records: partitions.iter().map(|p| p.forwarded_records).sum(),
            forwarded: partitions
                .iter()
                .map(|p| (p.tp.partition, p.forwarded))
                .collect(),
        }
    }
}

impl Partition {
    /// Returns an explanation if all waiting records are in or after an open transaction.
    fn open_transaction(&self) -> Option<String> {
        (!self.has_work() && self.committed_end > self.stable_end).then(|| {
            format!(
                "partition {} waits for an open transaction at offset {}, until its producer ends \
                 it or it times out",
                self.tp.partition, self.stable_end
            )
        })
    }
}
