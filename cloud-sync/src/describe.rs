//! Asks central to describe its brokers and topics, with their settings and our rights.
//!
//! Nothing is created or changed. `check` and `verify` use this module, while the forwarder needs
//! less detail and has its own queries.

use std::collections::{BTreeMap, HashMap};

use kafka_wire::protocol::{
    DescribeAclsRequest, ErrorCode, FetchRequest, KafkaUuid, MetadataResponseTopic,
};
use uplink::ConnectError;

use crate::{
    config::CentralConfig,
    connection::Connection,
    control::{self, turns::Address},
};

/// The maximum number of topics per request, which keeps the response small.
const TOPICS_MAX: usize = 100;
/// The settings by which a topic refuses old timestamps. Kafka 4 has only the first.
pub(crate) const AGE_LIMITS: [&str; 2] = [
    "message.timestamp.before.max.ms",
    "message.timestamp.difference.max.ms",
];
/// This version of Fetch came with Kafka 3.7.
const FETCH_VERSION_3_7: i16 = 16;
/// The settings that are asked for.
const SETTINGS: [&str; 8] = [
    "cleanup.policy",
    "max.message.bytes",
    AGE_LIMITS[0],
    AGE_LIMITS[1],
    "message.timestamp.type",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
];

/// An operation on a topic, with the number that Kafka's ACLs give it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Read = 3,
    Write = 4,
    Create = 5,
    Describe = 8,
    DescribeConfigs = 10,
}

/// The brokers, and the topics that were asked for.
#[derive(Debug, Default)]
pub(crate) struct Cluster {
    /// The advertised addresses by node id.
    pub brokers: BTreeMap<i32, Address>,
    pub controller: i32,
    pub topics: HashMap<String, CentralTopic>,
}

/// A topic as central describes it.
#[derive(Debug, Clone, Default)]
pub(crate) struct CentralTopic {
    pub id: KafkaUuid,
    pub error_code: i16,
    /// The leader (-1 if there is none) and the number of in-sync replicas, by partition.
    pub partitions: BTreeMap<i32, (i32, usize)>,
    /// The replication factor.
    pub replicas: usize,
    /// A bit for each authorised operation (KIP-430), or `None` if central does not report them.
    pub operations: Option<i32>,
    /// The topic's settings. Empty if central does not report them.
    pub settings: BTreeMap<String, String>,
}

impl CentralTopic {
    fn new(topic: &MetadataResponseTopic) -> Self {
        let partitions = topic.partitions.iter();
        let partitions = partitions.map(|p| (p.partition_index, (p.leader_id, p.isr_nodes.len())));
        Self {
            id: topic.topic_id,
            error_code: topic.error_code,
            partitions: partitions.collect(),
            replicas: topic
                .partitions
                .first()
                .map_or(0, |it| it.replica_nodes.len()),
            // A described topic must at least allow Describe, so 0 also means "not reported".
            operations: Some(topic.topic_authorized_operations).filter(|bits| *bits > 0),
            settings: BTreeMap::new(),
        }
    }

    pub fn error(&self) -> ErrorCode {
        ErrorCode(self.error_code)
    }

    pub fn allows(&self, operation: Operation) -> Option<bool> {
        Some(self.operations? >> operation as i32 & 1 == 1)
    }

    /// Returns the value of a numeric setting.
    pub fn number(&self, key: &str) -> Option<i64> {
        self.settings.get(key)?.parse().ok()
    }

    /// Whether central replaces the timestamps of records with its own time.
    pub fn restamps(&self) -> Option<bool> {
        Some(self.settings.get("message.timestamp.type")? == "LogAppendTime")
    }

    /// Whether `cleanup.policy` includes `policy`, which is `compact` or `delete`.
    pub fn has_policy(&self, policy: &str) -> Option<bool> {
        Some(self.settings.get("cleanup.policy")?.contains(policy))
    }
}

/// Describes the brokers and these topics.
pub(crate) async fn describe(
    any_broker: &mut Connection,
    topics: &[String],
) -> Result<Cluster, ConnectError> {
    let mut cluster = Cluster::default();
    if topics.is_empty() {
        add_metadata(any_broker, topics, &mut cluster).await?;
    }
    for topics in topics.chunks(TOPICS_MAX) {
        add_metadata(any_broker, topics, &mut cluster).await?;
        for (name, settings) in control::settings(any_broker, topics, &SETTINGS).await? {
            let topic = cluster.topics.entry(name);
            topic.and_modify(|topic| topic.settings = settings);
        }
    }
    Ok(cluster)
}

async fn add_metadata(
    any_broker: &mut Connection,
    topics: &[String],
    cluster: &mut Cluster,
) -> Result<(), ConnectError> {
    let answer = control::fetch_metadata(any_broker, topics, true).await?;
    cluster.controller = answer.controller_id;
    for broker in &answer.brokers {
        let address = (broker.host.to_string(), broker.port as u16);
        cluster.brokers.insert(broker.node_id, address);
    }
    let described =
        |it: &MetadataResponseTopic| Some((it.name.as_ref()?.to_string(), CentralTopic::new(it)));
    (cluster.topics).extend(answer.topics.iter().filter_map(described));
    Ok(())
}

/// Builds the shell commands that grant the gateway's user a right at central.
#[derive(Debug, Clone)]
pub(crate) struct Grants {
    /// The address that was connected to.
    pub address: String,
    /// The name of the login, if there is one.
    pub user: Option<String>,
    pub has_certificate: bool,
    pub is_edge_broker: bool,
    /// Whether the cluster insists on `min.insync.replicas` even if a topic has fewer replicas.
    pub is_before_3_7: bool,
}

impl Grants {
    /// Detects what kind of server central is. An edge-broker names itself in the error with which
    /// it refuses DescribeAcls.
    pub async fn learn(
        any_broker: &mut Connection,
        config: &CentralConfig,
    ) -> Result<Self, ConnectError> {
        let mut is_edge_broker = false;
        if let Some(version) = any_broker.versions.pick::<DescribeAclsRequest>(3) {
            // The value 1 means "any", and no resource has the name ".".
            let request = DescribeAclsRequest::default()
                .with_resource_type_filter(1)
                .with_resource_name_filter(Some(".".to_owned().into()))
                .with_pattern_type_filter(1)
                .with_operation(1)
                .with_permission_type(1);
            let message = any_broker.call(version, &request).await?.error_message;
            is_edge_broker = message.is_some_and(|text| text.as_str().contains("edge-broker"));
        }
        let fetch = any_broker.versions.pick::<FetchRequest>(FETCH_VERSION_3_7);
        Ok(Self {
            address: any_broker.address.clone(),
            user: Some(config.sasl.user.clone()).filter(|user| !user.is_empty()),
            has_certificate: !config.tls.cert_file.is_empty(),
            is_edge_broker,
            is_before_3_7: !is_edge_broker && fetch != Some(FETCH_VERSION_3_7),
        })
    }

    /// The command that allows operations on a topic.
    pub fn on_topic(&self, topic: &str, operations: &[Operation]) -> String {
        if self.is_edge_broker {
            return self.edge_broker_command();
        }
        let flags = operations.iter().map(|it| format!("--operation {it:?} "));
        self.kafka_acls(&format!("{}--topic {topic}", flags.collect::<String>()))
    }

    /// The remedy for a refused producer id, if a right is missing. From Kafka 2.8 on, Write on any
    /// topic is enough (KIP-679).
    pub fn for_producer_id(&self, refusal: ErrorCode) -> Option<String> {
        let command = self.kafka_acls("--operation IdempotentWrite --cluster");
        let lacks_right = refusal == ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        (lacks_right && !self.is_edge_broker)
            .then(|| format!("grant Write on a topic, or before Kafka 2.8: {command}"))
    }

    /// The command that allows the referee's transactions, if Kafka's ACLs decide about them.
    pub fn for_referee(&self) -> Option<String> {
        let right = "--operation Write --transactional-id edge. --resource-pattern-type prefixed";
        (!self.is_edge_broker).then(|| self.kafka_acls(right))
    }

    fn kafka_acls(&self, right: &str) -> String {
        let user = match &self.user {
            Some(user) => user,
            None if self.has_certificate => "SUBJECT_OF_THE_CERTIFICATE",
            None => "ANONYMOUS",
        };
        format!(
            "kafka-acls.sh --bootstrap-server {} --add --allow-principal {} {right}",
            settings::shell_word(&self.address),
            settings::shell_word(format!("User:{user}"))
        )
    }

    /// Returns the grant command for a central that is an edge-broker. Writing there also needs the
    /// right to the messages' MQTT topics. Each flag replaces a whole list, so one command has to
    /// cover all topics.
    fn edge_broker_command(&self) -> String {
        let account = match &self.user {
            Some(user) => format!("user set {}", settings::shell_word(user)),
            None if self.has_certificate => "user set NAME_IN_THE_CERTIFICATE".into(),
            None => "group set anonymous".into(),
        };
        format!("edge-broker {account} --publish '#' --subscribe '$kafka/topic/*'")
    }
}
