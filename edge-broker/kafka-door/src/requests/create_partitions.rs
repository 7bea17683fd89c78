//! CreatePartitions: topics get more partitions.

use edge_site::check_partitions;
use kafka_wire::protocol::create_partitions_request::CreatePartitionsTopic;
use kafka_wire::protocol::create_partitions_response::CreatePartitionsTopicResult;
use kafka_wire::protocol::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::create_topics::{check_brokers, reserve_partitions, with_reservation};
use super::{Client, unique_by};
use crate::client::rights::Action;
use crate::error::ApiError;

pub async fn answer(
    client: &Client,
    _: i16,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut response = CreatePartitionsResponse::default();
    for entry in unique_by(request.topics, |topic| topic.name.to_string()) {
        let (code, message) = ApiError::of(grow(client, &entry, request.validate_only).await);
        let result = CreatePartitionsTopicResult::default().with_name(entry.name);
        response
            .results
            .push(result.with_error_code(code).with_error_message(message));
    }
    response
}

async fn grow(
    client: &Client,
    request: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), ApiError> {
    let topic = client.topic(&request.name, Action::Manage)?;
    let count = request.count.max(0).cast_unsigned();
    check_partitions(count, topic.partitions + 1)?;
    let mut assignments = request.assignments.iter().flatten();
    assignments.try_for_each(|one| check_brokers(client, &one.broker_ids))?;
    let reservation = reserve_partitions(client, count - topic.partitions)?;
    if !validate_only {
        let site = client.site().clone();
        let alter = async move {
            site.alter_topic(&topic.name, Some(count), &Default::default())
                .await
        };
        with_reservation(reservation, alter).await?;
    }
    Ok(())
}
