//! LeaveGroup: removes members from a group, at their own request or that of an admin tool.

use edge_site::coordinator::GroupCall;
use kafka_wire::protocol::leave_group_request::MemberIdentity;
use kafka_wire::protocol::leave_group_response::MemberResponse;
use kafka_wire::protocol::{ErrorCode, LeaveGroupRequest, LeaveGroupResponse};

use super::{Client, who};

pub async fn answer(
    client: &Client,
    version: i16,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    let members = match version {
        3.. => request.members,
        _ => vec![MemberIdentity::default().with_member_id(request.member_id)],
    };
    let named = members.iter();
    let named = named.map(|one| who(&one.member_id, one.group_instance_id.as_ref(), -1));
    let call = GroupCall::Leave(named.collect());
    let response = LeaveGroupResponse::default();
    let codes: Vec<ErrorCode> = match client.call_group(&request.group_id, call).await {
        Ok(codes) => codes,
        Err(code) => return response.with_error_code(code.0),
    };
    if version < 3 {
        return response.with_error_code(codes.first().map_or(0, |code| code.0));
    }
    let members = members.into_iter().zip(codes);
    let members = members.map(|(one, code)| MemberResponse {
        member_id: one.member_id,
        group_instance_id: one.group_instance_id,
        error_code: code.0,
        ..Default::default()
    });
    response.with_members(members.collect())
}
