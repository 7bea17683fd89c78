//! FindCoordinator: always names this gateway, which forwards coordinator calls to the site's
//! leader.

use kafka_wire::protocol::{
    Coordinator, ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, KafkaString,
};

use super::Client;
use crate::brokers::Cluster;
use crate::client::rights::Resource;

pub async fn answer(
    client: &Client,
    version: i16,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let own_id = Cluster::of(client).own_id;
    let find = |key| find(client, own_id, request.key_type, key);
    if version >= 4 {
        let all = request.coordinator_keys.into_iter().map(find);
        return FindCoordinatorResponse::default().with_coordinators(all.collect());
    }
    let one = find(request.key);
    FindCoordinatorResponse {
        error_code: one.error_code,
        node_id: one.node_id,
        host: one.host,
        port: one.port,
        ..Default::default()
    }
}

fn find(client: &Client, own_id: i32, key_type: i8, key: KafkaString) -> Coordinator {
    let allowed = match key_type {
        0 => client.check(Resource::Group(key.as_str())),
        1 => client.check(Resource::Transaction(key.as_str())),
        _ => Err(ErrorCode::INVALID_REQUEST),
    };
    let found = Coordinator::default().with_key(key);
    let (host, port) = client.advertised.clone();
    match allowed {
        Ok(()) => found.with_node_id(own_id).with_host(host).with_port(port),
        Err(code) => found.with_node_id(-1).with_port(-1).with_error_code(code.0),
    }
}
