//! DeleteGroups: deletes groups that have no members, along with their offsets.

use edge_site::coordinator::GroupCall;
use kafka_wire::protocol::delete_groups_response::DeletableGroupResult;
use kafka_wire::protocol::{DeleteGroupsRequest, DeleteGroupsResponse, KafkaString};

use super::{Client, code, unique_by};

pub async fn answer(client: &Client, _: i16, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut response = DeleteGroupsResponse::default();
    for id in unique_by(request.groups_names, KafkaString::to_string) {
        let deleted = client.call_group::<()>(&id, GroupCall::Delete).await;
        let result = DeletableGroupResult::default().with_error_code(code(&deleted));
        response.results.push(result.with_group_id(id));
    }
    response
}
