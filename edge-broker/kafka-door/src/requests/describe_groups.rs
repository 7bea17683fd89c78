//! DescribeGroups: the phase and the members of groups.

use edge_site::coordinator::{Description, GroupCall, GroupPhase};
use edge_site::state::{GroupMember, GroupState};
use kafka_wire::protocol::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_wire::protocol::{DescribeGroupsRequest, DescribeGroupsResponse, ErrorCode, KafkaString};

use super::{Client, text, unique_by};

pub async fn answer(
    client: &mut Client,
    _: i16,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let mut response = DescribeGroupsResponse::default();
    let ids = unique_by(request.groups, KafkaString::to_string);
    let members = |group: &GroupState| {
        group
            .generation
            .members
            .values()
            .map(GroupMember::bytes)
            .sum()
    };
    client
        .reserve_for_groups(ids.iter().map(KafkaString::to_string).collect(), members)
        .await;
    for id in ids {
        let group = match client.call_group(&id, GroupCall::Describe).await {
            Ok(description) => described(description),
            Err(ErrorCode::GROUP_ID_NOT_FOUND) => {
                DescribedGroup::default().with_group_state(text("Dead"))
            }
            Err(code) => DescribedGroup::default().with_error_code(code.0),
        };
        response.groups.push(group.with_group_id(id));
    }
    response
}

/// Converts a group's description. The protocol, metadata and assignments are included only while
/// the group is stable.
fn described(Description { phase, generation }: Description) -> DescribedGroup {
    let protocol = (phase == GroupPhase::Stable).then_some(&generation.protocol);
    let members = generation.members.iter().map(|(id, member)| {
        let metadata = protocol.and_then(|protocol| member.metadata(protocol));
        DescribedGroupMember {
            member_id: text(id),
            group_instance_id: member.instance.as_deref().map(text),
            client_id: text(&member.client_id),
            client_host: text(&member.host),
            member_metadata: metadata.cloned().unwrap_or_default(),
            member_assignment: protocol
                .map(|_| member.assignment.clone())
                .unwrap_or_default(),
            ..Default::default()
        }
    });
    DescribedGroup {
        group_state: text(phase.as_str()),
        protocol_type: text(&generation.protocol_type),
        protocol_data: text(protocol.map_or("", String::as_str)),
        members: members.collect(),
        ..Default::default()
    }
}
