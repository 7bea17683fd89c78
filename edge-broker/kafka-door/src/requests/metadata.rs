//! Metadata: lists the brokers and topics, with this gateway as the leader of every partition. It
//! may auto-create topics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::within;
use edge_site::{Topic, check_topic_name};
use kafka_wire::protocol::{
    ErrorCode, KafkaString, MetadataRequest, MetadataRequestTopic, MetadataResponse,
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};

use super::create_topics::{partitions_left, reserve_partitions, with_reservation};
use super::describe_cluster::cluster_id;
use super::{Client, code, text, unique_by};
use crate::PARTITIONS_MAX;
use crate::brokers::{Broker, Cluster};
use crate::client::rights::{Action, Resource};
use crate::error::ApiError;
use crate::reserved::check_not_reserved;

/// How long a request waits for the topics that it auto-creates. The client retries for any that
/// are not ready.
const CREATE_TIMEOUT: Duration = Duration::from_secs(2);

/// The codes of the operations in Kafka's ACLs that each action allows.
const OPERATIONS: [(Action, &[i32]); 4] = [
    (Action::Describe, &[8, 10]),     // Describe, DescribeConfigs
    (Action::Read, &[3]),             // Read
    (Action::Write, &[4, 5]),         // Write, Create
    (Action::Manage, &[5, 6, 7, 11]), // Create, Delete, Alter, AlterConfigs
];

pub async fn answer(client: &Client, version: i16, request: MetadataRequest) -> MetadataResponse {
    let may_create =
        request.allow_auto_topic_creation && client.site().current_config().auto_create;
    let until = may_create.then(|| Instant::now() + CREATE_TIMEOUT);
    let cluster = Cluster::of(client);
    let leader = cluster.own_id;
    let mut topics = match request.topics {
        Some(named) if version > 0 || !named.is_empty() => {
            describe_named(client, named, until, leader).await
        }
        _ => client
            .topics()
            .iter()
            .map(|one| described(client, one, leader))
            .collect(),
    };
    if request.include_topic_authorized_operations {
        topics
            .iter_mut()
            .for_each(|one| add_operations(client, one));
    }
    let brokers = cluster.brokers.into_iter().map(broker_entry);
    MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(cluster_id(client)),
        controller_id: leader,
        topics,
        ..Default::default()
    }
}

fn broker_entry(Broker { id, host, port }: Broker) -> MetadataResponseBroker {
    let broker = MetadataResponseBroker::default().with_node_id(id);
    broker.with_host(host).with_port(port)
}

/// Fills in the client's authorised operations for a topic that it may describe, whether or not the
/// topic exists (KIP-430).
fn add_operations(client: &Client, topic: &mut MetadataResponseTopic) {
    let Some(name) = &topic.name else { return };
    let may = |action| client.may(Resource::Topic(name.as_str(), action));
    if may(Action::Describe) {
        let allowed = OPERATIONS.iter().filter(|(action, _)| may(*action));
        let codes = allowed.flat_map(|(_, codes)| *codes);
        topic.topic_authorized_operations = codes.fold(0, |bits, code| bits | 1 << code);
    }
}

async fn describe_named(
    client: &Client,
    named: Vec<MetadataRequestTopic>,
    until: Option<Instant>,
    leader: i32,
) -> Vec<MetadataResponseTopic> {
    let id = |one: &MetadataRequestTopic| Some(one.topic_id).filter(|id| *id != Default::default());
    let name = |one: &MetadataRequestTopic| one.name.as_ref().map(KafkaString::to_string);
    let mut topics = Vec::new();
    for one in unique_by(named, |one| id(one).ok_or_else(|| name(one))) {
        let found = match (id(&one), &one.name) {
            (None, Some(name)) => find(client, name, until).await,
            _ => client.topic_by_id(one.topic_id.into(), Action::Describe),
        };
        topics.push(match &found {
            Ok(topic) => described(client, topic, leader),
            Err(_) => MetadataResponseTopic {
                error_code: code(&found),
                name: one.name,
                topic_id: one.topic_id,
                ..Default::default()
            },
        });
    }
    topics
}

/// Looks up a topic. If a deadline `until` is given, a missing topic is created.
async fn find(
    client: &Client,
    name: &KafkaString,
    until: Option<Instant>,
) -> Result<Arc<Topic>, ErrorCode> {
    check_topic_name(name.as_str()).map_err(|_| ErrorCode::INVALID_TOPIC_EXCEPTION)?;
    let found = client.topic(name, Action::Describe);
    let is_missing = found == Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let may_create = is_missing && client.may(Resource::Topic(name.as_str(), Action::Write));
    let Some(until) = until.filter(|_| may_create) else {
        return found;
    };
    check_not_reserved(name.as_str()).map_err(|error| error.code)?;
    let left = until.checked_duration_since(Instant::now());
    let left = left.ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
    let settings = client
        .door
        .config
        .get()
        .forward_rules
        .settings_for(name.as_str());
    let site = client.site().clone();
    let partitions = site.current_config().partitions_default;
    let reservation = reserve_partitions(client, partitions).map_err(|error| {
        // The partitions being created may belong to this very topic, so make the client retry.
        if partitions as usize <= partitions_left(client) {
            return ErrorCode::LEADER_NOT_AVAILABLE;
        }
        let why = format!("all topics together may have so many partitions: {PARTITIONS_MAX}");
        client.log_refusal("its topic cannot be created", why);
        error.code
    })?;
    let name = name.to_string();
    let create = async move { site.ensure_topic_with(&name, &settings).await };
    let created = within(left, with_reservation(reservation, create)).await;
    created
        .ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?
        .map_err(|error| {
            client.log_refusal("its topic cannot be created", &error);
            match ApiError::from(error).code {
                code if code.retriable() => ErrorCode::LEADER_NOT_AVAILABLE,
                code => code,
            }
        })
}

fn described(client: &Client, topic: &Topic, leader: i32) -> MetadataResponseTopic {
    // The leader epoch is the Raft term, which batches also carry from when they were written.
    let leader_epoch = client.site().lead().term as i32;
    let partitions = (0..topic.partitions).map(|index| MetadataResponsePartition {
        partition_index: index.cast_signed(),
        leader_id: leader,
        leader_epoch,
        replica_nodes: vec![leader],
        isr_nodes: vec![leader],
        ..Default::default()
    });
    MetadataResponseTopic {
        name: Some(text(&topic.name)),
        topic_id: topic.id.into(),
        is_internal: topic.is_internal(),
        partitions: partitions.collect(),
        ..Default::default()
    }
}
