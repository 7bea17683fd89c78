//! Heartbeat: keeps a member alive, and reports whether its group is rebalancing. It writes nothing
//! to the log.

use edge_site::coordinator::GroupCall;
use kafka_wire::protocol::{HeartbeatRequest, HeartbeatResponse};

use super::{Client, code, who};

pub async fn answer(client: &Client, _: i16, request: HeartbeatRequest) -> HeartbeatResponse {
    let instance = request.group_instance_id.as_ref();
    let call = GroupCall::Heartbeat(who(&request.member_id, instance, request.generation_id));
    let outcome = client.call_group::<()>(&request.group_id, call).await;
    HeartbeatResponse::default().with_error_code(code(&outcome))
}
