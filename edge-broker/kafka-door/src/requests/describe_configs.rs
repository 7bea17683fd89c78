//! DescribeConfigs: lists every setting of a topic with its type and source, and the broker
//! settings that tools commonly request.

use edge_site::coordinator::{IDLE_MS_MAX, TIMEOUT_MS_MAX};
use edge_site::{TOPIC_SETTINGS, Topic, TopicConfig, TopicSetting, Values};
use kafka_wire::protocol::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym, ErrorCode,
};

use super::{Client, text, unique_by};
use crate::SOLE_BROKER_ID;
use crate::brokers::Cluster;
use crate::client::rights::Action;
use crate::error::ApiError;

/// Kinds of resources.
pub(super) const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// Kafka's codes for the source of a value: the topic, the configuration file or the built-in
/// default.
const FROM_TOPIC: i8 = 1;
const FROM_FILE: i8 = 4;
const BUILT_IN: i8 = 5;

type Entry = DescribeConfigsResourceResult;

pub async fn answer(
    client: &Client,
    _: i16,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let named = |one: &DescribeConfigsResource| (one.resource_type, one.resource_name.to_string());
    let resources = unique_by(request.resources, named).into_iter();
    let mut results: Vec<_> = resources
        .map(|resource| described(client, resource))
        .collect();
    for entry in results.iter_mut().flat_map(|result| &mut result.configs) {
        entry.synonyms.retain(|_| request.include_synonyms);
        entry
            .documentation
            .take_if(|_| !request.include_documentation);
    }
    DescribeConfigsResponse::default().with_results(results)
}

fn described(client: &Client, resource: DescribeConfigsResource) -> DescribeConfigsResult {
    let mut found = entries(client, &resource);
    let mut configs = found.as_mut().map(std::mem::take).unwrap_or_default();
    let keys = resource.configuration_keys.unwrap_or_default();
    configs.retain(|entry| keys.is_empty() || keys.contains(&entry.name));
    let (error_code, error_message) = ApiError::of(found);
    DescribeConfigsResult {
        error_code,
        error_message,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        configs,
        ..Default::default()
    }
}

fn entries(client: &Client, resource: &DescribeConfigsResource) -> Result<Vec<Entry>, ApiError> {
    match (resource.resource_type, resource.resource_name.as_str()) {
        (TOPIC, _) => {
            let topic = client.topic(&resource.resource_name, Action::Describe)?;
            let shown = TOPIC_SETTINGS.iter().filter(is_shown);
            Ok(shown
                .map(|setting| topic_entry(client, &topic, setting))
                .collect())
        }
        // An empty name requests the cluster-wide dynamic settings, of which there are none.
        (BROKER, "") => Ok(Vec::new()),
        (BROKER, id)
            if [SOLE_BROKER_ID, Cluster::of(client).own_id]
                .map(Ok)
                .contains(&id.parse()) =>
        {
            Ok(broker_entries(client))
        }
        _ => {
            let message = format_args!("only topics and broker {SOLE_BROKER_ID} have settings");
            Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
        }
    }
}

/// Whether clients see a setting. Only the internal default for `edge.forward` is hidden.
pub(super) fn is_shown(setting: &&TopicSetting) -> bool {
    setting.name != "edge.forward.default"
}

/// Whether a setting is marked as read-only, although it can be changed. MirrorMaker copies every
/// other setting to its target, and Apache Kafka refuses a topic with one that it does not know.
pub(super) fn is_read_only(setting: &TopicSetting) -> bool {
    setting.name.starts_with("edge.")
}

/// The source of a setting's value.
pub(super) fn source(client: &Client, topic: &Topic, setting: &TopicSetting) -> i8 {
    let value = topic.config.get(setting);
    if topic.config.is_given(setting.name) {
        return FROM_TOPIC;
    }
    if value == TopicConfig::default().get(setting) {
        return BUILT_IN;
    }
    let configured = client.site().current_config().topic_defaults.get(setting);
    match value == configured || setting.name == "edge.forward" {
        true => FROM_FILE,
        false => FROM_TOPIC,
    }
}

fn topic_entry(client: &Client, topic: &Topic, setting: &TopicSetting) -> Entry {
    let (value, source) = (topic.config.get(setting), source(client, topic, setting));
    let mut entry = entry(setting.name, setting.values, &value, source);
    if source != BUILT_IN {
        let default = TopicConfig::default().get(setting);
        entry
            .synonyms
            .push(synonym(setting.name, &default, BUILT_IN));
    }
    entry.read_only = is_read_only(setting);
    entry.with_documentation(Some(text(setting.about)))
}

/// The gateway's settings under the names that Kafka has for them.
fn broker_entries(client: &Client) -> Vec<Entry> {
    let (site, door) = (
        client.site().current_config(),
        &client.door.config.get().settings,
    );
    let (topics, int, long) = (&site.topic_defaults, Values::Int(0, 0), Values::Long(0));
    let name = Values::Choice(&[]);
    let rows: [(_, _, &dyn ToString); 15] = [
        ("auto.create.topics.enable", Values::Bool, &site.auto_create),
        ("broker.id", int, &Cluster::of(client).own_id),
        ("connections.max.idle.ms", long, &(door.idle_s_max * 1000)),
        ("default.replication.factor", int, &1),
        ("delete.topic.enable", Values::Bool, &true),
        ("group.initial.rebalance.delay.ms", int, &0),
        // Dashboards use this version to decide which requests they can make.
        ("inter.broker.protocol.version", name, &"3.9-IV0"),
        ("log.cleanup.policy", Values::List, &topics.cleanup_policy),
        ("log.retention.bytes", long, &topics.retention_bytes),
        ("log.retention.ms", long, &topics.retention_ms),
        ("message.max.bytes", int, &topics.max_message_bytes),
        ("num.partitions", int, &site.partitions_default),
        ("offsets.retention.minutes", int, &(IDLE_MS_MAX / 60_000)),
        ("socket.request.max.bytes", int, &door.request_bytes_max),
        ("transaction.max.timeout.ms", int, &TIMEOUT_MS_MAX),
    ];
    let rows = rows.map(|(name, values, value)| entry(name, values, &value.to_string(), FROM_FILE));
    rows.map(|entry| entry.with_read_only(true)).into()
}

fn entry(name: &str, values: Values, value: &str, source: i8) -> Entry {
    Entry {
        name: text(name),
        value: Some(text(value)),
        config_source: source,
        synonyms: vec![synonym(name, value, source)],
        config_type: match values {
            Values::Bool => 1,
            Values::Choice(_) => 2,
            Values::Int(..) => 3,
            Values::Long(_) => 5,
            Values::Ratio => 6,
            Values::List => 7,
        },
        ..Default::default()
    }
}

fn synonym(name: &str, value: &str, source: i8) -> DescribeConfigsSynonym {
    let synonym = DescribeConfigsSynonym::default().with_name(text(name));
    synonym.with_value(Some(text(value))).with_source(source)
}
