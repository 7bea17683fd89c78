//! CreateTopics: creates topics, and responds once each is committed.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::background;
use edge_site::{
    Refused, TOPIC_SETTINGS, Topic, TopicConfig, TopicError, check_partitions, check_topic_name,
};
use kafka_wire::protocol::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest,
    CreateTopicsResponse, ErrorCode,
};

use super::describe_configs::{is_read_only, is_shown, source};
use super::incremental_alter_configs::check_route;
use super::{Client, text, unique_by};
use crate::brokers::Cluster;
use crate::budget::Permit;
use crate::client::rights::{Action, Resource};
use crate::error::ApiError;
use crate::reserved::check_not_reserved;
use crate::{PARTITIONS_MAX, SOLE_BROKER_ID};

/// The partition count or replication factor that selects the gateway's default.
const DEFAULT: i32 = -1;

/// The most topics per request. The response lists all settings of each, which takes several
/// kilobytes.
const TOPICS_MAX: usize = 1000;

pub async fn answer(client: &Client, _: i16, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let mut occurrences: BTreeMap<String, usize> = BTreeMap::new();
    for topic in &request.topics {
        *occurrences.entry(topic.name.to_string()).or_default() += 1;
    }
    let mut response = CreateTopicsResponse::default();
    for entry in unique_by(request.topics, |topic| topic.name.to_string()) {
        let outcome = match occurrences.get(entry.name.as_str()) {
            _ if response.topics.len() >= TOPICS_MAX => Err(ErrorCode::POLICY_VIOLATION.into()),
            Some(2..) => Err(ApiError::new(
                ErrorCode::INVALID_REQUEST,
                "the topic is named twice",
            )),
            _ => create(client, &entry, request.validate_only).await,
        };
        let result = outcome
            .as_ref()
            .map(|topic| created(client, topic))
            .unwrap_or_default();
        let (error_code, error_message) = ApiError::of(outcome);
        let name = entry.name;
        response.topics.push(CreatableTopicResult {
            name,
            error_code,
            error_message,
            ..result
        });
    }
    response
}

/// Creates a topic. With `validate_only`, it only validates the request and returns the topic that
/// would be created.
async fn create(
    client: &Client,
    request: &CreatableTopic,
    validate_only: bool,
) -> Result<Topic, ApiError> {
    let (name, site) = (request.name.as_str(), client.site());
    check_topic_name(name)?;
    check_not_reserved(name)?;
    if !client.may(Resource::Topic(name, Action::Manage)) {
        client.check(Resource::Topic(name, Action::Write))?;
    }
    if site.topics().get(name).is_some() {
        return Err(TopicError::Exists(name.to_owned()).into());
    }
    let (partitions, settings) = (partitions(client, request)?, settings(client, request)?);
    let mut config: TopicConfig = site.current_config().topic_defaults.clone();
    config.set_all(&settings)?;
    let reservation = reserve_partitions(client, partitions)?;
    if validate_only {
        let (id, name) = (Default::default(), name.into());
        return Ok(Topic {
            id,
            name,
            partitions,
            config,
        });
    }
    let (site, name) = (site.clone(), name.to_owned());
    let create = async move { site.create_topic(&name, Some(partitions), &settings).await };
    let topic = with_reservation(reservation, create).await?;
    log_replication_factor(client, request);
    Ok(Topic::clone(&topic))
}

fn partitions(client: &Client, request: &CreatableTopic) -> Result<u32, ApiError> {
    let (count, factor) = (
        request.num_partitions,
        i32::from(request.replication_factor),
    );
    if factor != DEFAULT && factor < 1 {
        let message = format_args!("the replication factor must be 1 or more: {factor}");
        return Err(ApiError::new(
            ErrorCode::INVALID_REPLICATION_FACTOR,
            message,
        ));
    }
    let mut brokers = request.assignments.iter().map(|one| &one.broker_ids);
    brokers.try_for_each(|brokers| check_brokers(client, brokers))?;
    let count = match (request.assignments.len(), count) {
        (0, DEFAULT) => client.site().current_config().partitions_default,
        (0, count) => count.max(0).cast_unsigned(),
        (listed, DEFAULT) => listed as u32,
        _ => {
            let message = "give a number of partitions or their assignments, not both";
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
        }
    };
    check_partitions(count, 1)?;
    Ok(count)
}

/// Reserves capacity for partitions while they are being created, or fails if the site would have
/// too many. Each partition takes memory at every gateway, and in every response that lists it.
pub(super) fn reserve_partitions(client: &Client, partitions: u32) -> Result<Permit, ApiError> {
    let creating = &client.door.creating;
    let mut reservation = creating.empty_permit();
    reservation.set(partitions as usize);
    if creating.used() <= partitions_left(client) {
        return Ok(reservation);
    }
    let message = format_args!("all topics together may have so many partitions: {PARTITIONS_MAX}");
    Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message))
}

/// Runs an operation that adds partitions, holding the reservation until it finishes. The site
/// completes the operation even if the client disconnects or the request stops waiting.
pub(super) async fn with_reservation(
    reservation: Permit,
    operation: impl Future<Output = Result<Arc<Topic>, TopicError>> + Send + 'static,
) -> Result<Arc<Topic>, TopicError> {
    let (sender, outcome) = smol::channel::bounded(1);
    let run = async move {
        let done = operation.await;
        drop(reservation);
        let _ = sender.try_send(done);
    };
    background::spawn(run).detach();
    let stopped = Err(TopicError::Refused(Refused::Stopping));
    outcome.recv().await.unwrap_or(stopped)
}

/// How many more partitions the site can take, ignoring those that are being created.
pub(super) fn partitions_left(client: &Client) -> usize {
    let topics = client.site().topics();
    PARTITIONS_MAX.saturating_sub(topics.iter().map(|one| one.partitions as usize).sum())
}

/// Checks that a manual replica assignment names exactly one known broker.
pub(super) fn check_brokers(client: &Client, brokers: &[i32]) -> Result<(), ApiError> {
    let message = format_args!("the site is one broker, and its id is {SOLE_BROKER_ID}");
    match brokers {
        [id] if Cluster::of(client).has(*id) => Ok(()),
        _ => Err(ApiError::new(
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            message,
        )),
    }
}

fn settings(
    client: &Client,
    request: &CreatableTopic,
) -> Result<BTreeMap<String, String>, ApiError> {
    let topic = request.name.as_str();
    let mut settings = client.door.config.get().forward_rules.settings_for(topic);
    for one in &request.configs {
        let (name, value) = (one.name.as_str(), one.value.as_ref());
        let no_value =
            || ApiError::new(ErrorCode::INVALID_CONFIG, format_args!("no value: {name}"));
        let value = value.ok_or_else(no_value)?.as_str();
        if name.starts_with("edge.") {
            // These settings affect the use of the link to central, so they need more than write
            // access.
            client.check(Resource::Topic(topic, Action::Manage))?;
        }
        check_route(client, topic, name, Some(value))?;
        settings.insert(name.to_owned(), value.to_owned());
    }
    Ok(settings)
}

fn log_replication_factor(client: &Client, request: &CreatableTopic) {
    let (name, wanted, copies) = (&request.name, request.replication_factor, copies(client));
    if wanted > copies {
        log::info!(
            "topic {name} gets one replica on each gateway, which makes {copies} instead of the \
             {wanted} that were asked for"
        );
    }
}

/// The actual replication factor, which is the number of gateways in the site.
fn copies(client: &Client) -> i16 {
    client.site().members().list.len().max(1) as i16
}

fn created(client: &Client, topic: &Topic) -> CreatableTopicResult {
    let shown = TOPIC_SETTINGS.iter().filter(is_shown);
    let configs = shown.map(|setting| CreatableTopicConfigs {
        name: text(setting.name),
        value: Some(topic.config.get(setting).into()),
        config_source: source(client, topic, setting),
        read_only: is_read_only(setting),
        ..Default::default()
    });
    CreatableTopicResult {
        topic_id: topic.id.into(),
        num_partitions: topic.partitions.cast_signed(),
        replication_factor: copies(client),
        configs: Some(configs.collect()),
        ..Default::default()
    }
}
