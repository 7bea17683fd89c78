//! IncrementalAlterConfigs: changes individual settings of topics, atomically for each topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use edge_site::{Topic, TopicSetting, Values};
use kafka_wire::protocol::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_wire::protocol::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_wire::protocol::{
    ErrorCode, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, KafkaString,
};

use super::Client;
use super::describe_configs::TOPIC;
use crate::client::rights::Action;
use crate::error::ApiError;

/// The operations.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// New values by name. `None` stands for the default.
pub(super) type Changes = BTreeMap<String, Option<String>>;

pub async fn answer(
    client: &Client,
    _: i16,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut response = IncrementalAlterConfigsResponse::default();
    for resource in request.resources {
        let (error_code, error_message) =
            ApiError::of(alter(client, &resource, request.validate_only).await);
        response.responses.push(AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            ..Default::default()
        });
    }
    response
}

async fn alter(
    client: &Client,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), ApiError> {
    let topic = topic_of(client, resource.resource_type, &resource.resource_name)?;
    let mut changes = Changes::new();
    for one in &resource.configs {
        if changes
            .insert(one.name.to_string(), new_value(&topic, one)?)
            .is_some()
        {
            let message = format_args!("a setting is named twice: {}", one.name);
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
    }
    configure(client, &topic, changes, validate_only).await
}

fn new_value(topic: &Topic, change: &AlterableConfig) -> Result<Option<String>, ApiError> {
    let value = change.value.as_ref().map(KafkaString::as_str);
    let setting = TopicSetting::named(change.name.as_str(), value.unwrap_or_default())?;
    let (before, is_list) = (topic.config.get(setting), setting.values == Values::List);
    let words = |list| {
        str::split(list, ',')
            .map(str::trim)
            .filter(|word| !word.is_empty())
    };
    let without = |value| words(&before).filter(move |word| !words(value).any(|one| one == *word));
    let list: Vec<&str> = match (change.config_operation, value) {
        (DELETE, _) => return Ok(None),
        (SET, Some(value)) => vec![value],
        (APPEND, Some(value)) if is_list => without(value).chain(words(value)).collect(),
        (SUBTRACT, Some(value)) if is_list => without(value).collect(),
        (APPEND | SUBTRACT, Some(_)) => {
            let message = format_args!(
                "only a list can be added to or taken from: {}",
                setting.name
            );
            return Err(ApiError::new(ErrorCode::INVALID_CONFIG, message));
        }
        _ => {
            let message = format_args!("no such operation, or no value for it: {}", setting.name);
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
    };
    Ok(Some(list.join(",")))
}

/// The topic whose settings are to change.
pub(super) fn topic_of(
    client: &Client,
    kind: i8,
    name: &KafkaString,
) -> Result<Arc<Topic>, ApiError> {
    if kind != TOPIC {
        let message = "only topics can be changed here; the gateway has its configuration file";
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    }
    Ok(client.topic(name, Action::Manage)?)
}

/// Checks changes, and commits them.
pub(super) async fn configure(
    client: &Client,
    topic: &Topic,
    changes: Changes,
    validate_only: bool,
) -> Result<(), ApiError> {
    let mut config = topic.config.clone();
    config.change_all(&changes, &client.site().current_config().topic_defaults)?;
    for (name, value) in &changes {
        check_route(client, &topic.name, name, value.as_deref())?;
    }
    if !validate_only && config != topic.config {
        client.site().configure_topic(&topic.name, changes).await?;
    }
    Ok(())
}

/// Refuses a value that a route would overwrite at the next start.
pub(super) fn check_route(
    client: &Client,
    topic: &str,
    setting: &str,
    value: Option<&str>,
) -> Result<(), ApiError> {
    let fixed = client.door.config.get().routes.setting(topic, setting);
    let Some(fixed) = fixed.filter(|fixed| Some(fixed.value.as_str()) != value) else {
        return Ok(());
    };
    let (key, value) = (fixed.key, fixed.value);
    let message =
        format_args!("{setting} is decided by the gateway's configuration: {key} = {value}");
    Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message))
}
