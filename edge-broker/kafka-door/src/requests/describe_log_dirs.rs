//! DescribeLogDirs: the bytes that each partition takes in the store.

use edge_site::TopicStatus;
use kafka_wire::protocol::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_wire::protocol::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_wire::protocol::{DescribeLogDirsRequest, DescribeLogDirsResponse};

use super::{Client, text};
use crate::client::rights::{Action, Resource};

pub async fn answer(
    client: &Client,
    _: i16,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let status = client.site().status().await;
    let all = status.topics.iter();
    let visible = all.filter(|one| client.may(Resource::Topic(&one.topic.name, Action::Describe)));
    let topics = visible.filter_map(|topic| described(topic, request.topics.as_deref()));
    let storage = &status.storage;
    let folder = DescribeLogDirsResult {
        log_dir: text("log"),
        topics: topics.collect(),
        total_bytes: storage.bytes_max.cast_signed(),
        usable_bytes: storage
            .bytes_max
            .saturating_sub(storage.bytes_used)
            .cast_signed(),
        ..Default::default()
    };
    DescribeLogDirsResponse::default().with_results(vec![folder])
}

/// Describes the partitions of a topic that the request names, or all of them if `named` is `None`.
fn described(
    status: &TopicStatus,
    named: Option<&[DescribableLogDirTopic]>,
) -> Option<DescribeLogDirsTopic> {
    let name = text(&status.topic.name);
    let indexes = match named {
        Some(named) => Some(&named.iter().find(|one| one.topic == name)?.partitions),
        None => None,
    };
    let all = (0..).zip(&status.partition_bytes);
    let wanted = all.filter(|(index, _)| indexes.is_none_or(|named| named.contains(index)));
    let partitions = wanted.map(|(index, bytes)| {
        let partition = DescribeLogDirsPartition::default().with_partition_index(index);
        partition.with_partition_size(bytes.cast_signed())
    });
    let topic = DescribeLogDirsTopic::default().with_name(name);
    Some(topic.with_partitions(partitions.collect()))
}
