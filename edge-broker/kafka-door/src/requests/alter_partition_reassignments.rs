//! AlterPartitionReassignments, which is always refused because each gateway has all partitions.
//!
//! The request is offered nevertheless. Without it, Terraform's provider would change a replication
//! factor by deleting and recreating the topic.

use kafka_wire::protocol::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_wire::protocol::{
    AlterPartitionReassignmentsRequest as Request, AlterPartitionReassignmentsResponse as Response,
    ErrorCode,
};

use super::{Client, text};

pub async fn answer(_: &Client, _: i16, request: Request) -> Response {
    let why = "replicas cannot be assigned, because each gateway of the site has a copy of every \
               partition; set the replication factor to 1";
    let code = ErrorCode::INVALID_REPLICA_ASSIGNMENT.0;
    // The Java client shows the message only if each partition has a result.
    let topics = request.topics.into_iter().map(|topic| {
        let refused = ReassignablePartitionResponse::default().with_error_code(code);
        let partitions = topic.partitions.iter();
        let partitions =
            partitions.map(|it| refused.clone().with_partition_index(it.partition_index));
        let response = ReassignableTopicResponse::default().with_name(topic.name);
        response.with_partitions(partitions.collect())
    });
    let response = Response::default().with_responses(topics.collect());
    response
        .with_error_code(code)
        .with_error_message(Some(text(why)))
}
