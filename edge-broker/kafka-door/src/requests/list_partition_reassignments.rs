//! ListPartitionReassignments: partitions never move, as each gateway has them all.

use kafka_wire::protocol::{
    ListPartitionReassignmentsRequest as Request, ListPartitionReassignmentsResponse as Response,
};

use super::Client;

pub async fn answer(_: &Client, _: i16, _: Request) -> Response {
    Response::default()
}
