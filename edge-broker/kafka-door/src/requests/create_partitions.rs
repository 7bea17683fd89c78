//! CreatePartitions: topics get more partitions.

use edge_site::check_partitions;
use kafka_wire::protocol::create_partitions_request::CreatePartitionsTopic;
use kafka_wire::protocol::create_partitions_response::CreatePartitionsTopicResult;
use kafka_wire::protocol::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::create_topics::{check_brokers, count_in, keep_counted};
use super::{Client, each_once};
use crate::client::rights::Action;
use crate::error::ApiError;

pub async fn answer(
    client: &Client,
    _: i16,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut response = CreatePartitionsResponse::default();
    for asked in each_once(request.topics, |topic| topic.name.to_string()) {
        let (code, message) = ApiError::of(grow(client, &asked, request.validate_only).await);
        let result = CreatePartitionsTopicResult::default().with_name(asked.name);
        response
            .results
            .push(result.with_error_code(code).with_error_message(message));
    }
    response
}

async fn grow(
    client: &Client,
    asked: &CreatePartitionsTopic,
    only_checks: bool,
) -> Result<(), ApiError> {
    let topic = client.topic(&asked.name, Action::Manage)?;
    let count = asked.count.max(0).cast_unsigned();
    check_partitions(count, topic.partitions + 1)?;
    let mut assignments = asked.assignments.iter().flatten();
    assignments.try_for_each(|one| check_brokers(client, &one.broker_ids))?;
    let counted = count_in(client, count - topic.partitions)?;
    if !only_checks {
        let site = client.site().clone();
        let alter = async move {
            site.alter_topic(&topic.name, Some(count), &Default::default())
                .await
        };
        keep_counted(counted, alter).await?;
    }
    Ok(())
}
