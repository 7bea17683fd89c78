//! SyncGroup: the group's leader submits the assignments, and each member receives its own.

use bytes::Bytes;
use edge_site::coordinator::{Assigned, GroupCall, Sync};
use kafka_wire::protocol::{KafkaString, SyncGroupRequest, SyncGroupResponse};

use super::{Client, text, who};
use crate::client::rights::Resource;

pub async fn answer(client: &mut Client, _: i16, request: SyncGroupRequest) -> SyncGroupResponse {
    let group = text(request.group_id.as_str());
    let call = GroupCall::Sync(sync(&request));
    // Release the request's memory, because the group's leader may take a long time.
    drop(request);
    client.request.set(0);
    let assigned = client.call_group::<Assigned>(&group, call).await;
    // The client may have lost its right meanwhile.
    match client.check(Resource::Group(group.as_str())).and(assigned) {
        Ok(assigned) => SyncGroupResponse {
            protocol_type: Some(assigned.protocol_type.into()),
            protocol_name: Some(assigned.protocol.into()),
            assignment: assigned.assignment,
            ..Default::default()
        },
        Err(code) => SyncGroupResponse::default().with_error_code(code.0),
    }
}

/// Builds the coordinator call. The data is copied, because a slice would keep the whole request in
/// memory.
fn sync(request: &SyncGroupRequest) -> Sync {
    let instance = request.group_instance_id.as_ref();
    let all = request.assignments.iter();
    let all = all.map(|one| {
        (
            one.member_id.to_string(),
            Bytes::copy_from_slice(&one.assignment),
        )
    });
    Sync {
        who: who(&request.member_id, instance, request.generation_id),
        protocol_type: request.protocol_type.as_ref().map(KafkaString::to_string),
        protocol: request.protocol_name.as_ref().map(KafkaString::to_string),
        assignments: all.collect(),
    }
}
