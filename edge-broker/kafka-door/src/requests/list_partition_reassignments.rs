//! ListPartitionReassignments: partitions never move, as each gateway has them all.

use kafka_wire::protocol::{
    ListPartitionReassignmentsRequest as Asked, ListPartitionReassignmentsResponse as Told,
};

use super::{Api, Client, api};

pub(super) const API: Api = api!(Asked, 0..=0, answer, "there are never any");

async fn answer(_: &Client, _: i16, _: Asked) -> Told {
    Told::default()
}
