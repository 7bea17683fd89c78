//! AddPartitionsToTxn: a producer names the partitions that its transaction writes to. Either all
//! are added or none.

use edge_site::coordinator::TransactionCall;
use edge_site::state::ProducerEpoch;
use kafka_wire::protocol::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult, ErrorCode,
};

use super::{Client, code};
use crate::client::rights::{Action, partition};

pub async fn answer(
    client: &Client,
    version: i16,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let mut lookups = Vec::new();
    for entry in &request.v3_and_below_topics {
        let topic = client.topic(&entry.name, Action::Write);
        lookups.extend(entry.partitions.iter().map(|at| partition(&topic, *at)));
    }
    let added = match lookups.iter().copied().collect() {
        Ok(partitions) => add(client, version, &request, partitions).await,
        Err(_) => Err(ErrorCode::OPERATION_NOT_ATTEMPTED),
    };
    let mut codes = lookups.into_iter().map(|lookup| code(&lookup.and(added)));
    let topics = request.v3_and_below_topics.into_iter().map(|entry| {
        let partitions = entry
            .partitions
            .iter()
            .zip(&mut codes)
            .map(|(index, code)| {
                let result =
                    AddPartitionsToTxnPartitionResult::default().with_partition_index(*index);
                result.with_partition_error_code(code)
            });
        let result = AddPartitionsToTxnTopicResult::default().with_name(entry.name);
        result.with_results_by_partition(partitions.collect())
    });
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
}

async fn add(
    client: &Client,
    version: i16,
    request: &AddPartitionsToTxnRequest,
    partitions: Vec<edge_site::TopicPartition>,
) -> Result<(), ErrorCode> {
    let (id, epoch) = (
        request.v3_and_below_producer_id,
        request.v3_and_below_producer_epoch,
    );
    let call = TransactionCall::AddPartitions(ProducerEpoch { id, epoch }, partitions);
    client
        .call_transaction(&request.v3_and_below_transactional_id, version >= 2, call)
        .await
}
