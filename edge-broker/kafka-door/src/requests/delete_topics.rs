//! DeleteTopics: deletes topics, along with their records and all groups' offsets for them.

use kafka_wire::protocol::delete_topics_request::DeleteTopicState;
use kafka_wire::protocol::delete_topics_response::DeletableTopicResult;
use kafka_wire::protocol::{DeleteTopicsRequest, DeleteTopicsResponse};

use super::{Client, text};
use crate::client::rights::Action;
use crate::error::ApiError;

pub async fn answer(client: &Client, _: i16, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let by_name = request.topic_names.into_iter();
    let by_name = by_name.map(|name| DeleteTopicState::default().with_name(Some(name)));
    let mut response = DeleteTopicsResponse::default();
    for entry in by_name.chain(request.topics) {
        let mut result = DeletableTopicResult::default().with_topic_id(entry.topic_id);
        result.name = entry.name;
        (result.error_code, result.error_message) = ApiError::of(delete(client, &mut result).await);
        response.responses.push(result);
    }
    response
}

/// Deletes the topic that the result names, and fills in its name and id.
async fn delete(client: &Client, result: &mut DeletableTopicResult) -> Result<(), ApiError> {
    let topic = match &result.name {
        Some(name) => client.topic(name, Action::Manage)?,
        None => client.topic_by_id(result.topic_id.into(), Action::Manage)?,
    };
    (result.name, result.topic_id) = (Some(text(&topic.name)), topic.id.into());
    client.site().delete_topic(&topic.name).await?;
    log::info!("{client} deleted the topic {}", topic.name);
    Ok(())
}
