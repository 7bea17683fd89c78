//! Reads the settings of topics at central.

use std::collections::BTreeMap;

use kafka_wire::protocol::{DescribeConfigsRequest, DescribeConfigsResource, ErrorCode};
use uplink::ConnectError;

use crate::{connection::Connection, forwarder::types::TopicLimits};

/// The resource type of topics in DescribeConfigs.
const TOPIC_RESOURCE: i8 = 2;

const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
const RETENTION: &str = "retention.ms";
const POLICY: &str = "cleanup.policy";
const TIMESTAMP_TYPE: &str = "message.timestamp.type";
/// Only an edge-broker has this setting. Its retention counts from a record's arrival.
const EDGE_BROKER_MARKER: &str = "edge.forward";

/// Settings of a topic by their names.
type Settings = BTreeMap<String, String>;

/// Returns the limits of each topic, or `None` for a topic whose settings could not be read.
pub(crate) async fn limits(
    connection: &mut Connection,
    topics: &[String],
) -> Result<Vec<(String, Option<TopicLimits>)>, ConnectError> {
    let keys = [
        MAX_MESSAGE_BYTES,
        RETENTION,
        POLICY,
        TIMESTAMP_TYPE,
        EDGE_BROKER_MARKER,
    ];
    let reported = settings(connection, topics, &keys).await?;
    let limits_of = |name: &String| (name.clone(), reported.get(name).and_then(limits_in));
    Ok(topics.iter().map(limits_of).collect())
}

fn limits_in(settings: &Settings) -> Option<TopicLimits> {
    let text = |key| settings.get(key).map(String::as_str);
    let expires_by_stamp = text(POLICY).is_none_or(|policy| policy.contains("delete"))
        && text(TIMESTAMP_TYPE) != Some("LogAppendTime")
        && text(EDGE_BROKER_MARKER).is_none();
    let retention_ms = text(RETENTION).and_then(|ms| ms.parse().ok());
    Some(TopicLimits {
        batch_bytes_max: text(MAX_MESSAGE_BYTES)?.parse().ok()?,
        retention_ms: retention_ms.filter(|ms| *ms >= 0 && expires_by_stamp),
    })
}

/// Reads the settings `keys` of each topic. Settings that central does not return are omitted.
pub(crate) async fn settings(
    connection: &mut Connection,
    topics: &[String],
    keys: &[&str],
) -> Result<BTreeMap<String, Settings>, ConnectError> {
    let Some(version) = connection.versions.pick::<DescribeConfigsRequest>(4) else {
        return Ok(BTreeMap::new());
    };
    let resources = topics.iter().map(|name| {
        let keys = keys.iter().map(|key| (*key).to_owned().into());
        DescribeConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(name.clone().into())
            .with_configuration_keys(Some(keys.collect()))
    });
    let request = DescribeConfigsRequest::default().with_resources(resources.collect());
    let results = connection
        .call(version, &request)
        .await?
        .results
        .into_iter();
    let reported = results.map(|result| {
        let name = result.resource_name.to_string();
        if result.error_code != 0 {
            let code = ErrorCode(result.error_code);
            log::debug!("central does not tell the settings of {name}: {code}");
        }
        let configs = result.configs.into_iter();
        let settings = configs.filter_map(|it| Some((it.name.to_string(), it.value?.to_string())));
        (name, settings.collect())
    });
    Ok(reported.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retention_ms(more: &[(&str, &str)]) -> Option<i64> {
        let usual = [
            (MAX_MESSAGE_BYTES, "1000"),
            (RETENTION, "60000"),
            (POLICY, "delete"),
        ];
        let all = usual.iter().chain(more);
        let all = all.map(|(key, value)| ((*key).into(), (*value).into()));
        limits_in(&all.collect()).unwrap().retention_ms
    }

    #[test]
    fn retention_counts_only_where_central_deletes_by_our_timestamps() {
        assert_eq!(retention_ms(&[]), Some(60_000));
        assert_eq!(retention_ms(&[(POLICY, "compact,delete")]), Some(60_000));
        assert_eq!(retention_ms(&[(RETENTION, "-1")]), None);
        assert_eq!(retention_ms(&[(POLICY, "compact")]), None);
        assert_eq!(retention_ms(&[(TIMESTAMP_TYPE, "LogAppendTime")]), None);
        assert_eq!(retention_ms(&[(EDGE_BROKER_MARKER, "false")]), None);
    }
}
