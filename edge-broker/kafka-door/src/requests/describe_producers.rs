//! DescribeProducers: lists the active producers of each partition, from the site's table of
//! writers.

use edge_site::TopicPartition;
use edge_site::state::State;
use kafka_wire::protocol::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_wire::protocol::{DescribeProducersRequest, DescribeProducersResponse, ErrorCode};

use super::{Client, code, unique_by};
use crate::client::rights::{Action, partition};

pub async fn answer(
    client: &mut Client,
    _: i16,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    client.reserve_for_list().await;
    let mut response = DescribeProducersResponse::default();
    for entry in unique_by(request.topics, |topic| topic.name.to_string()) {
        let (topic, mut partitions) = (client.topic(&entry.name, Action::Read), Vec::new());
        for index in unique_by(entry.partition_indexes, |index| *index) {
            let found = async { describe(client, partition(&topic, index)?).await }.await;
            partitions.push(PartitionResponse {
                partition_index: index,
                error_code: code(&found),
                active_producers: found.unwrap_or_default(),
                ..Default::default()
            });
        }
        let topic = TopicResponse::default().with_name(entry.name);
        response.topics.push(topic.with_partitions(partitions));
    }
    response
}

async fn describe(client: &Client, tp: TopicPartition) -> Result<Vec<ProducerState>, ErrorCode> {
    let find = move |state: &State| {
        let producers = state.writers.producers(tp).map(|(producer_id, written)| {
            let (epoch, last_sequence) = written.last_of_producer();
            ProducerState {
                producer_id,
                producer_epoch: epoch.into(),
                last_sequence,
                current_txn_start_offset: state.transactions.open_at(tp, producer_id).unwrap_or(-1),
                ..Default::default()
            }
        });
        producers.collect()
    };
    let found = client.site().ask(find).await;
    found.map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)
}
