//! OffsetDelete: deletes a group's offsets for topics that it no longer consumes.

use edge_site::coordinator::GroupCall;
use kafka_wire::protocol::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_wire::protocol::{ErrorCode, OffsetDeleteRequest, OffsetDeleteResponse};

use super::Client;
use crate::client::rights::{Action, partition};

pub async fn answer(client: &Client, _: i16, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let mut lookups = Vec::new();
    for entry in &request.topics {
        let topic = client.topic(&entry.name, Action::Read);
        let indexes = entry.partitions.iter().map(|one| one.partition_index);
        lookups
            .extend(indexes.map(|at| partition(&topic, at).map(|tp| (tp, entry.name.to_string()))));
    }
    let call = GroupCall::Forget(lookups.iter().flatten().cloned().collect());
    let mut results = match client
        .call_group::<Vec<ErrorCode>>(&request.group_id, call)
        .await
    {
        Ok(codes) => codes.into_iter(),
        Err(code) => return OffsetDeleteResponse::default().with_error_code(code.0),
    };
    let code_of = |lookup: Result<_, ErrorCode>| lookup.err().or_else(|| results.next());
    let mut codes = lookups.into_iter().filter_map(code_of);
    let topics = request.topics.into_iter().map(|entry| {
        let partitions = entry.partitions.iter().zip(&mut codes).map(|(one, code)| {
            let partition = OffsetDeleteResponsePartition::default().with_error_code(code.0);
            partition.with_partition_index(one.partition_index)
        });
        let topic = OffsetDeleteResponseTopic::default().with_partitions(partitions.collect());
        topic.with_name(entry.name)
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}
