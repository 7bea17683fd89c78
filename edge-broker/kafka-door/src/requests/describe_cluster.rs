//! DescribeCluster: returns the cluster id and the same brokers as Metadata.

use edge_site::TopicId;
use kafka_wire::protocol::describe_cluster_response::DescribeClusterBroker;
use kafka_wire::protocol::{
    DescribeClusterRequest, DescribeClusterResponse, ErrorCode, KafkaString, KafkaUuid,
};

use super::Client;
use crate::brokers::{Broker, Cluster};

/// The type of endpoint that brokers have; controllers have another.
const BROKERS: i8 = 1;

pub async fn answer(
    client: &Client,
    _: i16,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    if request.endpoint_type != BROKERS {
        let code = ErrorCode::MISMATCHED_ENDPOINT_TYPE;
        return DescribeClusterResponse::default().with_error_code(code.0);
    }
    let cluster = Cluster::of(client);
    let brokers = cluster
        .brokers
        .into_iter()
        .map(|Broker { id, host, port }| {
            let broker = DescribeClusterBroker::default().with_broker_id(id);
            broker.with_host(host).with_port(port)
        });
    DescribeClusterResponse {
        cluster_id: cluster_id(client),
        controller_id: cluster.own_id,
        brokers: brokers.collect(),
        ..Default::default()
    }
}

/// Returns the cluster id: 22 letters that are the same at all gateways of a site. It is a hash,
/// because only members may know the site's id.
pub(super) fn cluster_id(client: &Client) -> KafkaString {
    let id = match client.site().members().site_id {
        0 => client.site().store_id().into(),
        id => id,
    };
    let hash = ring::digest::digest(&ring::digest::SHA256, &id.to_be_bytes());
    let id = TopicId::from_slice(&hash.as_ref()[..16]).unwrap_or_default();
    KafkaUuid::from(id).to_string().into()
}
