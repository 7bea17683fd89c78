//! JoinGroup: adds a client to a group. The response is sent once all members have joined.

use bytes::Bytes;
use edge_site::coordinator::{GroupCall, ID_BYTES_MAX, Join, Joined};
use edge_site::state::GroupMember;
use kafka_wire::protocol::join_group_response::JoinGroupResponseMember;
use kafka_wire::protocol::{ErrorCode, JoinGroupRequest, JoinGroupResponse, KafkaString};

use super::{Client, text};
use crate::client::rights::Resource;

pub async fn answer(
    client: &mut Client,
    version: i16,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let (group, join) = (
        text(request.group_id.as_str()),
        join(client, version, &request),
    );
    let refusal = JoinGroupResponse::default().with_member_id(text(&join.member_id));
    let instance_id_len = join.member.instance.as_ref().map_or(0, String::len);
    if instance_id_len.max(join.protocol_type.len()) > ID_BYTES_MAX {
        return refusal.with_error_code(ErrorCode::INVALID_REQUEST.0);
    }
    let protocol_type = text(&join.protocol_type);
    // Release the request's memory, because a rebalance may take minutes. The coordinator accounts
    // for its own copy.
    drop(request);
    client.request.set(0);
    let joined = client.call_group(&group, GroupCall::Join(join)).await;
    // The client's access to the group may have been revoked during the rebalance.
    match client.check(Resource::Group(group.as_str())).and(joined) {
        Ok(joined) => response(joined, protocol_type),
        Err(code) => refusal.with_error_code(code.0),
    }
}

/// Builds the coordinator call. The data is copied, because a slice would keep the whole request in
/// memory.
fn join(client: &Client, version: i16, request: &JoinGroupRequest) -> Join {
    let protocols = request.protocols.iter();
    let protocols =
        protocols.map(|one| (one.name.to_string(), Bytes::copy_from_slice(&one.metadata)));
    let session_ms = request.session_timeout_ms.max(0).cast_unsigned();
    let member = GroupMember {
        instance: request
            .group_instance_id
            .as_ref()
            .map(KafkaString::to_string),
        client_id: client.id.clone(),
        host: format!("/{}", client.peer.ip()),
        session_ms,
        rebalance_ms: u32::try_from(request.rebalance_timeout_ms).unwrap_or(session_ms),
        protocols: protocols.collect(),
        assignment: Bytes::new(),
    };
    let name = member.instance.as_ref().unwrap_or(&client.id);
    Join {
        member_id: request.member_id.to_string(),
        fresh_id: format!("{name}-{}", edge_site::TopicId::new_v4()),
        // KIP-394: a new member must rejoin with the id that it is assigned.
        comes_again: version >= 4,
        // KIP-814: a returning static leader can skip the assignment.
        can_skip: version >= 9,
        protocol_type: request.protocol_type.to_string(),
        member,
    }
}

fn response(joined: Joined, protocol_type: KafkaString) -> JoinGroupResponse {
    let response = JoinGroupResponse::default().with_member_id(joined.member_id.into());
    let Some(generation_id) = joined.generation else {
        return response.with_error_code(ErrorCode::MEMBER_ID_REQUIRED.0);
    };
    let members = joined.members.into_iter();
    let members = members.map(|(id, instance, metadata)| JoinGroupResponseMember {
        member_id: id.into(),
        group_instance_id: instance.map(KafkaString::from),
        metadata,
        ..Default::default()
    });
    JoinGroupResponse {
        generation_id,
        protocol_type: Some(protocol_type),
        protocol_name: Some(joined.protocol.into()),
        leader: joined.leader.into(),
        skip_assignment: joined.skips,
        members: members.collect(),
        ..response
    }
}
