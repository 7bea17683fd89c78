//! OffsetFetch: the committed offsets of groups.
//!
//! Up to version 7 a request names one group, and from version 8 on several. An older request is
//! converted to the newer form, and its response is converted back.

use edge_site::Topic;
use edge_site::coordinator::{Fetched, GroupCall};
use edge_site::state::{Committed, GroupState};
use kafka_wire::protocol::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_wire::protocol::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_wire::protocol::{ErrorCode, OffsetFetchRequest, OffsetFetchResponse};

use super::{Client, code, text, unique_by};
use crate::client::rights::{Action, partition};

pub async fn answer(
    client: &mut Client,
    version: i16,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let mut response = OffsetFetchResponse::default();
    reserve(client, &request).await;
    if version >= 8 {
        for entry in unique_by(request.groups, |group| group.group_id.to_string()) {
            let mut group = group_offsets(client, entry, request.require_stable).await;
            group.topics.retain(|_| group.error_code == 0);
            response.groups.push(group);
        }
        return response;
    }
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter();
        topics
            .map(|one| topic_request(one.name, one.partition_indexes))
            .collect()
    });
    let entry = OffsetFetchRequestGroup::default().with_group_id(request.group_id);
    let group = group_offsets(client, entry.with_topics(topics), request.require_stable).await;
    // Version 1 has no top-level error code, so errors are reported per partition.
    let topics = group
        .topics
        .into_iter()
        .filter(|_| version == 1 || group.error_code == 0);
    response.error_code = group.error_code;
    response.with_topics(topics.map(legacy_topic).collect())
}

/// Waits for the memory that the offsets of these groups take in the answer.
async fn reserve(client: &mut Client, request: &OffsetFetchRequest) {
    let ids = request
        .groups
        .iter()
        .map(|group| &group.group_id)
        .chain([&request.group_id]);
    let ids = unique_by(ids.map(|id| id.to_string()).collect(), String::clone);
    let offsets = |group: &GroupState| group.offsets.values().map(Committed::bytes).sum();
    client.reserve_for_groups(ids, offsets).await;
}

fn topic_request(
    name: kafka_wire::protocol::KafkaString,
    indexes: Vec<i32>,
) -> OffsetFetchRequestTopics {
    let topic = OffsetFetchRequestTopics::default().with_name(name);
    topic.with_partition_indexes(indexes)
}

async fn group_offsets(
    client: &Client,
    request: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let mut fetched = client
        .call_group::<Fetched>(&request.group_id, GroupCall::Fetch)
        .await;
    for fetched in fetched.iter_mut().filter(|_| !require_stable) {
        fetched.unstable.clear();
    }
    let topics = match request.topics {
        Some(topics) => unique_by(topics, |topic| topic.name.to_string()),
        None => fetched
            .iter()
            .flat_map(|all| all_topics(client, all))
            .collect(),
    };
    let topics = topics
        .into_iter()
        .map(|topic| topic_offsets(client, topic, &fetched));
    OffsetFetchResponseGroup {
        error_code: code(&fetched),
        topics: topics.collect(),
        group_id: request.group_id,
        ..Default::default()
    }
}

/// All partitions that the group has offsets of.
fn all_topics(client: &Client, fetched: &Fetched) -> Vec<OffsetFetchRequestTopics> {
    let topic_offsets = |topic: &std::sync::Arc<Topic>| {
        let committed = fetched
            .offsets
            .range(topic.partition(0)..=topic.partition(u32::MAX));
        let indexes: Vec<i32> = committed
            .map(|(tp, _)| tp.partition.cast_signed())
            .collect();
        (!indexes.is_empty()).then(|| topic_request(text(&topic.name), indexes))
    };
    client.topics().iter().filter_map(topic_offsets).collect()
}

fn topic_offsets(
    client: &Client,
    request: OffsetFetchRequestTopics,
    fetched: &Result<Fetched, ErrorCode>,
) -> OffsetFetchResponseTopics {
    let topic = client.topic(&request.name, Action::Describe);
    let partitions = unique_by(request.partition_indexes, |index| *index).into_iter();
    let partitions = partitions.map(|index| {
        let found = match (fetched, partition(&topic, index)) {
            (Err(code), _) => Err(*code),
            (Ok(all), Ok(tp)) if all.unstable.contains(&tp) => {
                Err(ErrorCode::UNSTABLE_OFFSET_COMMIT)
            }
            (Ok(all), Ok(tp)) => Ok(all.offsets.get(&tp)),
            (Ok(_), Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) => Ok(None),
            (Ok(_), Err(code)) => Err(code),
        };
        let committed = found.ok().flatten();
        OffsetFetchResponsePartitions {
            partition_index: index,
            committed_offset: committed.map_or(-1, |committed| committed.offset),
            committed_leader_epoch: committed.map_or(-1, |committed| committed.leader_epoch),
            metadata: Some(text(committed.map_or("", |committed| &committed.metadata))),
            error_code: code(&found),
            ..Default::default()
        }
    });
    let topic = OffsetFetchResponseTopics::default().with_partitions(partitions.collect());
    topic.with_name(request.name)
}

fn legacy_topic(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.into_iter();
    let partitions = partitions.map(|one| OffsetFetchResponsePartition {
        partition_index: one.partition_index,
        committed_offset: one.committed_offset,
        committed_leader_epoch: one.committed_leader_epoch,
        metadata: one.metadata,
        error_code: one.error_code,
        ..Default::default()
    });
    let legacy_topic = OffsetFetchResponseTopic::default().with_name(topic.name);
    legacy_topic.with_partitions(partitions.collect())
}
