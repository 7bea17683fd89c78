//! AlterConfigs: the settings of topics are replaced as a whole, as older tools and KafkaJS do it.

use edge_site::TOPIC_SETTINGS;
use kafka_wire::protocol::alter_configs_request::AlterConfigsResource;
use kafka_wire::protocol::alter_configs_response::AlterConfigsResourceResponse;
use kafka_wire::protocol::{AlterConfigsRequest, AlterConfigsResponse, KafkaString};

use super::Client;
use super::incremental_alter_configs::{Changes, configure, topic_of};
use crate::error::ApiError;

pub async fn answer(client: &Client, _: i16, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let mut response = AlterConfigsResponse::default();
    for resource in request.resources {
        let (code, message) = ApiError::of(replace(client, &resource, request.validate_only).await);
        let result = AlterConfigsResourceResponse::default().with_error_code(code);
        let result = result
            .with_error_message(message)
            .with_resource_type(resource.resource_type);
        response
            .responses
            .push(result.with_resource_name(resource.resource_name));
    }
    response
}

async fn replace(
    client: &Client,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), ApiError> {
    let topic = topic_of(client, resource.resource_type, &resource.resource_name)?;
    // Do not reset the `edge.*` settings, so that a tool unaware of them cannot stop or start
    // forwarding.
    let kafka_settings = TOPIC_SETTINGS
        .iter()
        .filter(|one| !one.name.starts_with("edge."));
    let mut changes: Changes = kafka_settings
        .map(|one| (one.name.to_owned(), None))
        .collect();
    for one in &resource.configs {
        changes.insert(
            one.name.to_string(),
            one.value.as_ref().map(KafkaString::to_string),
        );
    }
    configure(client, &topic, changes, validate_only).await
}
