//! ListPartitionReassignments: partitions never move, as each gateway has them all.

use kafka_wire::protocol::{
    ListPartitionReassignmentsRequest as Asked, ListPartitionReassignmentsResponse as Told,
};

use super::Client;

pub async fn answer(_: &Client, _: i16, _: Asked) -> Told {
    Told::default()
}
