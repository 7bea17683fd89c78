//! ListGroups: all groups that the client may use.

use edge_site::coordinator::{Call, Listed};
use kafka_wire::protocol::list_groups_response::ListedGroup;
use kafka_wire::protocol::{KafkaString, ListGroupsRequest, ListGroupsResponse};

use super::{Client, text};
use crate::brokers::Cluster;
use crate::client::rights::Resource;

/// The type of a group, as `group.protocol` names it.
fn kind(group: &Listed) -> &'static str {
    match group.is_classic {
        true => "classic",
        false => "consumer",
    }
}

pub async fn answer(client: &mut Client, _: i16, request: ListGroupsRequest) -> ListGroupsResponse {
    if !Cluster::of(client).answers_list_requests() {
        return ListGroupsResponse::default();
    }
    client.reserve_for_list().await;
    let all: Vec<Listed> = match client.site().call(Call::ListGroups).await {
        Ok(all) => all,
        Err(code) => return ListGroupsResponse::default().with_error_code(code.0),
    };
    let passes = |filter: &[KafkaString], name: &str| {
        filter.is_empty()
            || filter
                .iter()
                .any(|one| one.as_str().eq_ignore_ascii_case(name))
    };
    let shown = all.into_iter().filter(|group| {
        passes(&request.states_filter, group.phase.as_str())
            && passes(&request.types_filter, kind(group))
            && client.may(Resource::Group(&group.id))
    });
    let groups = shown.map(|group| ListedGroup {
        group_type: text(kind(&group)),
        group_id: group.id.into(),
        protocol_type: group.protocol_type.into(),
        group_state: text(group.phase.as_str()),
        ..Default::default()
    });
    ListGroupsResponse::default().with_groups(groups.collect())
}
