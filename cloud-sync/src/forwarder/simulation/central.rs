//! A model of central: leaders, producer state by Kafka's rules, refusals, and a judge.
//!
//! It checks every append: first occurrences of a partition come in order, without holes.

use std::collections::{BTreeMap, BTreeSet};

use edge_site::TopicPartition;
use kafka_wire::protocol::KafkaUuid;

use super::{
    FAULTS_UNTIL, clock,
    producers::{Header, Producers, Verdict},
};
use crate::forwarder::{
    outcome,
    types::{
        Broker, Control, ControlAnswer, CreateAnswer, Finding, Identity, Inquiry, Leader, Metadata,
        Ms, Part, PartAnswer, Query, Subject, TopicIds, TopicMetadata, fingerprint,
    },
};

const BUSY_CODES: [i16; 4] = [
    outcome::REQUEST_TIMED_OUT,
    outcome::POLICY_VIOLATION,
    outcome::UNKNOWN_SERVER_ERROR,
    outcome::KAFKA_STORAGE_ERROR,
];

/// A seeded source of chance.
pub(super) struct Chance(u64);

impl Chance {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % bound.max(1)
    }

    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}

impl Default for Chance {
    fn default() -> Self {
        Self::new(0)
    }
}

/// A topic at central.
pub(super) struct CentralTopic {
    pub id: u64,
    pub exists: bool,
    pub may_create: bool,
    pub may_write: bool,
    pub batch_bytes_max: usize,
    /// `min.insync.replicas`.
    pub in_sync_min: usize,
    /// Local offsets that are refused for themselves, in every partition.
    pub poison: BTreeSet<i64>,
    pub partitions: Vec<CentralPartition>,
}

/// One partition's log as local offsets, and what is remembered of producers.
#[derive(Clone, Default)]
pub(super) struct CentralPartition {
    pub leader: Option<i32>,
    /// Brokers that have it; empty = all.
    pub replicas: Vec<i32>,
    pub log: Vec<i64>,
    pub seen: BTreeSet<i64>,
    pub letters: BTreeSet<i64>,
    pub producers: Producers,
    /// The time of the newest request about it.
    heard_at: Ms,
    /// Its producers were forgotten at a moment when the forwarder could not find that out.
    pub swept_unseen: bool,
}

/// The whole cluster.
#[derive(Default)]
pub(super) struct Central {
    pub id: u64,
    pub was_replaced: bool,
    /// Brokers throttle, and answer most batches with a code for "not now", stored or not.
    pub is_busy: bool,
    /// So many of a hundred batches get such a code by chance.
    pub failing_percent: u64,
    /// After a batch, all others get such a code for so long, which is until `free_at`.
    pub interval_ms: Ms,
    pub free_at: Ms,
    pub topics: BTreeMap<String, CentralTopic>,
    pub brokers: Vec<i32>,
    pub down: BTreeSet<i32>,
    /// They take connections and say nothing.
    pub hung: BTreeSet<i32>,
    /// An older cluster: nobody else creates topics.
    pub creates: Option<i32>,
    pub refuses_idempotence: bool,
    /// Old brokers know no sequence of a producer they have forgotten.
    pub strict_about_unknown: bool,
    pub not_enough_replicas: bool,
    /// Leaders append, replicate and are deposed before they answer.
    pub deposes: bool,
    /// The stamps are a day old, so producers are forgotten even while they send.
    pub sweeps_at_any_time: bool,
    /// Other gateways write to the same partitions.
    pub is_shared: bool,
    pub denies_reading: bool,
    /// Brokers before 2.8 have no DescribeProducers.
    pub lacks_describe: bool,
    /// Batches that were recognised as repetitions, all inquiries, and those that read back.
    pub repeats: u64,
    pub inquiries: u64,
    pub fetches: u64,
    pub chance: Chance,
    pub next_producer: i64,
}

impl Central {
    pub fn new(brokers: i32) -> Self {
        Self {
            brokers: (1..=brokers).collect(),
            next_producer: 1000,
            ..Self::default()
        }
    }

    pub fn serves(&self, node: i32) -> bool {
        !self.down.contains(&node) && !self.hung.contains(&node)
    }

    /// Brokers that serve now.
    fn up(&self) -> Vec<i32> {
        let brokers = self.brokers.iter().copied();
        brokers.filter(|node| self.serves(*node)).collect()
    }

    /// Moves leaders away from brokers that are gone, and now and then for no reason.
    pub fn elect(&mut self, chance: &mut Chance) {
        let up = self.up();
        for topic in self.topics.values_mut() {
            for partition in &mut topic.partitions {
                let lost = partition.leader.is_none_or(|leader| !up.contains(&leader));
                if lost || chance.one_in(8) {
                    let able = partition.in_sync(&up);
                    let pick = chance.below(able.len() as u64) as usize;
                    partition.leader = able.get(pick).copied();
                }
            }
        }
    }

    /// Forgets the producers of a partition, unless that would happen unseen and must not.
    pub fn expire_producers(&mut self, topic: &str, partition: u32, is_busy: bool, now: Ms) {
        let topic = self.topics.get_mut(topic);
        let found = topic.and_then(|topic| topic.partitions.get_mut(partition as usize));
        let Some(partition) = found else {
            return;
        };
        let is_unseen = is_busy || now - partition.heard_at <= 1500;
        if !is_unseen || self.sweeps_at_any_time && self.chance.one_in(8) {
            partition.producers.forget();
            partition.swept_unseen |= is_unseen;
        }
    }

    /// A broker starts again, from the snapshots of its producers.
    pub fn restart(&mut self, node: i32) {
        let partitions = self.topics.values_mut().flat_map(|t| &mut t.partitions);
        for partition in partitions.filter(|p| p.leader == Some(node)) {
            partition.producers.restart();
        }
    }

    /// The answers of the broker that an inquiry goes to.
    pub fn inquire(&mut self, inquiry: &Inquiry, now: Ms) -> Vec<Finding> {
        self.inquiries += 1;
        self.fetches += u64::from(matches!(inquiry.query, Query::Batches { .. }));
        let subjects = inquiry.subjects.iter();
        subjects
            .map(|subject| self.find(inquiry, subject, now))
            .collect()
    }

    fn find(&mut self, inquiry: &Inquiry, subject: &Subject, now: Ms) -> Finding {
        let topic = self.topics.get_mut(&*subject.central_topic).unwrap();
        if !topic.exists {
            return Finding::Refused(outcome::UNKNOWN_TOPIC_OR_PARTITION);
        }
        if inquiry.query == Query::Topic {
            let cluster = Some(fingerprint(&self.id.to_string()));
            return Finding::Topic(TopicIds::new(cluster, KafkaUuid::from_parts(0, topic.id)));
        }
        let partition = &mut topic.partitions[subject.tp.partition as usize];
        partition.heard_at = now;
        Finding::Refused(match inquiry.query {
            Query::Producers if self.lacks_describe => outcome::UNSUPPORTED_VERSION,
            Query::Producers | Query::Batches { .. } if self.denies_reading => {
                outcome::TOPIC_AUTHORIZATION_FAILED
            }
            _ if partition.leader != Some(inquiry.link.node) => outcome::NOT_LEADER_OR_FOLLOWER,
            query => return partition.producers.answer(query, subject.producer_id),
        })
    }

    /// The answer of one broker.
    pub fn answer(&mut self, node: i32, query: &Control, chance: &mut Chance) -> ControlAnswer {
        match query {
            Control::Metadata { topics, .. } => ControlAnswer::Metadata(self.metadata(topics)),
            Control::InitProducerId if self.refuses_idempotence => {
                ControlAnswer::ProducerId(Err(outcome::CLUSTER_AUTHORIZATION_FAILED))
            }
            Control::InitProducerId => {
                self.next_producer += 1;
                let producer_id = self.next_producer;
                ControlAnswer::ProducerId(Ok(Identity {
                    producer_id,
                    epoch: 0,
                }))
            }
            Control::CreateTopics { topics } if self.creates.is_some_and(|n| n != node) => {
                let refused = topics.iter().map(|topic| CreateAnswer {
                    name: topic.name.clone(),
                    error_code: outcome::NOT_CONTROLLER,
                    error_message: None,
                });
                ControlAnswer::Created(refused.collect())
            }
            Control::CreateTopics { topics } => {
                let topics = topics.iter();
                let created = topics.map(|topic| self.create(&topic.name, topic.partitions));
                let created = created.collect();
                self.elect(chance);
                ControlAnswer::Created(created)
            }
            Control::DescribeConfigs { topics } => {
                let limit = |name: &String| {
                    self.topics
                        .get(name)
                        .map(|t| crate::forwarder::types::TopicLimits {
                            batch_bytes_max: t.batch_bytes_max,
                            retention_ms: None,
                        })
                };
                let known = topics.iter().map(|name| (name.clone(), limit(name)));
                ControlAnswer::Configs(known.collect())
            }
        }
    }

    fn create(&mut self, name: &str, partitions: u32) -> CreateAnswer {
        let error_code = match self.topics.get_mut(name) {
            Some(topic) if topic.exists => outcome::TOPIC_ALREADY_EXISTS,
            Some(topic) if topic.may_create => {
                topic.exists = true;
                topic
                    .partitions
                    .resize_with(partitions as usize, CentralPartition::default);
                outcome::NONE
            }
            _ => outcome::TOPIC_AUTHORIZATION_FAILED,
        };
        CreateAnswer {
            name: name.to_owned(),
            error_code,
            error_message: None,
        }
    }

    fn metadata(&self, topics: &[String]) -> Metadata {
        let brokers = self.brokers.iter().map(|node| Broker {
            node: *node,
            host: format!("b{node}"),
            port: 9092,
        });
        let up = self.up();
        let topics = topics.iter().map(|name| {
            let known = self.topics.get(name).filter(|topic| topic.exists);
            let (error_code, leaders) = match known {
                None => (outcome::UNKNOWN_TOPIC_OR_PARTITION, Vec::new()),
                Some(topic) => {
                    let leaders = topic.partitions.iter().enumerate();
                    (
                        outcome::NONE,
                        leaders
                            .map(|(n, p)| p.told(n as u32, &self.brokers, &up))
                            .collect(),
                    )
                }
            };
            TopicMetadata {
                name: name.clone(),
                id: KafkaUuid::from_parts(0, known.map_or(0, |topic| topic.id)),
                error_code,
                leaders,
            }
        });
        Metadata {
            cluster_id: Some(self.id.to_string()),
            brokers: brokers.collect(),
            controller: self.creates,
            topics: topics.collect(),
        }
    }

    /// Takes one Produce request at `node`.
    pub fn produce(&mut self, node: i32, parts: &[Part], now: Ms) -> Vec<PartAnswer> {
        let mut seen = BTreeSet::new();
        parts
            .iter()
            .map(|part| {
                assert!(seen.insert(part.tp), "one batch per partition in a request");
                let fails =
                    self.failing_percent > 0 && self.chance.below(100) < self.failing_percent;
                if !fails && now >= self.free_at && (!self.is_busy || self.chance.one_in(4)) {
                    self.free_at = now + self.interval_ms;
                    return self.append(node, part, now);
                }
                if self.chance.one_in(2) {
                    self.append(node, part, now);
                }
                PartAnswer {
                    error_code: BUSY_CODES[self.chance.below(4) as usize],
                    ..PartAnswer::default()
                }
            })
            .collect()
    }

    fn append(&mut self, node: i32, part: &Part, now: Ms) -> PartAnswer {
        let code = |error_code| PartAnswer {
            error_code,
            ..PartAnswer::default()
        };
        let offsets = offsets_of(part);
        let (strict, short) = (self.strict_about_unknown, self.not_enough_replicas);
        let up = self.up();
        let appended = if self.deposes { 6 } else { outcome::NONE };
        let found = self
            .topics
            .get_mut(&*part.central_topic)
            .filter(|topic| topic.exists);
        let Some(topic) = found else {
            return code(outcome::UNKNOWN_TOPIC_OR_PARTITION);
        };
        if !topic.may_write {
            return code(outcome::TOPIC_AUTHORIZATION_FAILED);
        }
        let (limit, in_sync_min) = (topic.batch_bytes_max, topic.in_sync_min);
        let poisoned = offsets
            .iter()
            .enumerate()
            .filter(|(_, at)| topic.poison.contains(at));
        let poisoned: Vec<_> = poisoned.map(|(i, _)| (i as i32, None)).collect();
        let partition = &mut topic.partitions[part.tp.partition as usize];
        partition.heard_at = now;
        if partition.leader != Some(node) {
            return code(6);
        }
        if part.batch.bytes().len() > limit {
            return code(10);
        }
        if !poisoned.is_empty() {
            return PartAnswer {
                error_code: 87,
                record_errors: poisoned,
                ..PartAnswer::default()
            };
        }
        if short || partition.in_sync(&up).len() < in_sync_min {
            return code(19);
        }
        if let Some(refused) = clock::refusal(part, now) {
            return refused;
        }
        if self.sweeps_at_any_time && now < FAULTS_UNTIL && self.chance.one_in(12) {
            // The worst moment for a sweep: the batch behind this one is then taken.
            partition.producers.forget();
            partition.swept_unseen = true;
            return code(outcome::NOT_ENOUGH_REPLICAS);
        }
        for _ in (0..self.chance.below(3)).filter(|_| self.is_shared) {
            partition.producers.append_of_stranger(part.base_sequence);
        }
        let verdict = partition.append(part, &offsets, strict, now);
        let (error_code, base_offset) = match verdict {
            Verdict::Stored(offset) => (appended, Some(offset)),
            Verdict::Repeated(offset) => {
                self.repeats += 1;
                (outcome::NONE, Some(offset))
            }
            Verdict::Refused(error) => (error, None),
        };
        PartAnswer {
            base_offset,
            append_time_ms: partition.producers.told_stamp(&verdict),
            ..code(error_code)
        }
    }
}

impl CentralPartition {
    /// Replicas at brokers that are up.
    fn in_sync(&self, up: &[i32]) -> Vec<i32> {
        let has = |node: &&i32| self.replicas.is_empty() || self.replicas.contains(node);
        up.iter().filter(has).copied().collect()
    }

    fn told(&self, partition: u32, all: &[i32], up: &[i32]) -> Leader {
        let in_sync = self.in_sync(up);
        let mut missing = self.in_sync(all);
        missing.retain(|node| !in_sync.contains(node));
        Leader {
            partition,
            node: self.leader,
            in_sync: in_sync.len(),
            missing,
        }
    }

    fn append(&mut self, part: &Part, offsets: &[i64], strict: bool, now: Ms) -> Verdict {
        let header = Header {
            identity: part.identity,
            first: part.base_sequence,
            count: offsets.len() as i32,
            bytes: part.batch.bytes().len(),
            first_stamp_ms: part.batch.header().base_timestamp_ms,
            stamp_ms: match self.producers.has_append_time {
                true => now as i64,
                false => part.batch.max_timestamp_ms(),
            },
        };
        let verdict = self.producers.append(header, strict);
        if let Verdict::Stored(_) = verdict {
            self.store(part.tp, offsets);
        }
        verdict
    }

    /// The judge: no first occurrence may leave a hole before it.
    fn store(&mut self, tp: TopicPartition, offsets: &[i64]) {
        for offset in offsets {
            if self.seen.insert(*offset) && !self.swept_unseen {
                let hole = (0..*offset)
                    .rev()
                    .take_while(|at| *at >= 0)
                    .find(|at| !self.seen.contains(at) && !self.letters.contains(at));
                assert_eq!(hole, None, "{tp:?}: {offset} came before {hole:?}");
            }
            self.log.push(*offset);
        }
    }

    /// Whether everything before `next` is here or was put aside.
    pub fn covers(&self, next: i64) -> bool {
        (0..next).all(|at| self.seen.contains(&at) || self.letters.contains(&at))
    }
}

/// Records carry their local offset as their key.
pub(super) fn offsets_of(part: &Part) -> Vec<i64> {
    let records = part.batch.records(1 << 20).unwrap();
    records
        .map(|item| {
            let (_, record) = item.unwrap();
            String::from_utf8(record.key.unwrap().to_vec())
                .unwrap()
                .parse()
                .unwrap()
        })
        .collect()
}
