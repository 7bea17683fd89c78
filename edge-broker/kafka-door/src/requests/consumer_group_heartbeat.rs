//! ConsumerGroupHeartbeat: the one request by which a member joins, gets partitions and leaves.
//!
//! The coordinator knows neither topic names nor rights. This door therefore resolves the member's
//! subscription to topics on every heartbeat, which is also how new topics are discovered.

use std::collections::BTreeSet;
use std::sync::Arc;

use edge_site::coordinator::{Beat, GroupCall, ID_BYTES_MAX, Share};
use edge_site::state::{Assignor, Consumer, PLACE_BYTES, Partitions, State, Subscription, Topics};
use edge_site::{Topic, TopicId, TopicPartition, check_topic_name};
use kafka_wire::protocol::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_wire::protocol::{
    ConsumerGroupHeartbeatRequest as Request, ConsumerGroupHeartbeatResponse as Response,
    ErrorCode, KafkaString,
};

use super::{Client, by_topic, text, who};
use crate::client::rights::{Action, Resource};
use crate::error::ApiError;
use crate::pattern;

/// The heartbeat interval for a member that has all of its partitions.
const INTERVAL_MS: i32 = 3000;
/// The heartbeat interval for a member that is still waiting for partitions.
const SHORT_INTERVAL_MS: i32 = 250;

/// A heartbeat that needs at most this much memory goes ahead of responses with records.
const SMALL_BYTES_MAX: usize = 64 << 10;

pub async fn answer(client: &mut Client, version: i16, mut request: Request) -> Response {
    if version == 0 && request.member_epoch == 0 && request.member_id.is_empty() {
        request.member_id = TopicId::new_v4().to_string().into();
    }
    match share(client, &request).await {
        Ok(share) => response(share).with_member_id(Some(request.member_id)),
        Err(error) => Response::default()
            .with_error_code(error.code.0)
            .with_error_message(error.message),
    }
}

/// Passes the heartbeat to the coordinator, and returns the member's epoch and assignment.
async fn share(client: &mut Client, request: &Request) -> Result<Share, ApiError> {
    client.check(Resource::Group(request.group_id.as_str()))?;
    check(request)?;
    reserve(client, request).await;
    let mut beat = beat(client, request)?;
    if request.member_epoch >= 0 {
        let stored = stored(client, request, |member| member.subscription.clone()).await;
        let is_same_pattern = beat
            .pattern
            .as_ref()
            .is_none_or(|new| *new == stored.pattern);
        let subscription = stored.with(beat.names.as_ref(), beat.pattern.as_ref());
        match topics(client, &subscription).await? {
            Some(topics) => beat.found = (subscription, topics),
            // Matching timed out, but the pattern is unchanged, so the member keeps its topics and
            // stays in the group.
            None if is_same_pattern => {}
            None => return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into()),
        }
    }
    let call = GroupCall::Beat(Box::new(beat));
    let share = client.call_group(&request.group_id, call).await;
    share.map_err(|code| match code {
        ErrorCode::GROUP_ID_NOT_FOUND => {
            let text = "the group has members with group.protocol=classic: stop them first";
            ApiError::new(code, text)
        }
        code => code.into(),
    })
}

fn check(request: &Request) -> Result<(), ApiError> {
    let is_id = |id: &KafkaString| (1..=ID_BYTES_MAX).contains(&id.len());
    let mut ids = [&request.group_id, &request.member_id].into_iter();
    let subscribes =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let owns = request.topic_partitions.iter().flatten().next().is_some();
    let problem = match request.member_epoch {
        _ if !ids.all(is_id) || !request.instance_id.iter().all(is_id) => {
            "the ids of group, member and instance must have 1 to 1,024 bytes"
        }
        ..-2 => "the epoch of a member is -2 at least",
        0 if request.rebalance_timeout_ms < 0 || !subscribes || owns => {
            "a member joins with its rebalance timeout, its topics, and no partitions"
        }
        _ => return Ok(()),
    };
    Err(ApiError::new(ErrorCode::INVALID_REQUEST, problem))
}

fn beat(client: &Client, request: &Request) -> Result<Beat, ApiError> {
    let assignor = request.server_assignor.as_ref();
    let assignor = assignor.map(|name| name.as_str().parse::<Assignor>());
    let unknown = |why| ApiError::new(ErrorCode::UNSUPPORTED_ASSIGNOR, format_args!("{why:.200}"));
    let names = request.subscribed_topic_names.as_ref();
    let pattern = request.subscribed_topic_regex.as_ref();
    let instance = request.instance_id.as_ref();
    Ok(Beat {
        who: who(&request.member_id, instance, request.member_epoch),
        client_id: client.id.clone(),
        host: format!("/{}", client.peer.ip()),
        session_ms: client.door.config.get().settings.member_timeout_s * 1000,
        rebalance_ms: u32::try_from(request.rebalance_timeout_ms).ok(),
        assignor: assignor.transpose().map_err(unknown)?,
        names: names.map(|names| names.iter().map(KafkaString::to_string).collect()),
        pattern: pattern.map(KafkaString::to_string),
        found: Default::default(),
        owned: owned(request),
    })
}

fn owned(request: &Request) -> Option<Partitions> {
    let all = request.topic_partitions.as_ref()?.iter().flat_map(|one| {
        one.partitions.iter().map(|index| TopicPartition {
            topic: one.topic_id.into(),
            partition: index.cast_unsigned(),
        })
    });
    Some(all.collect())
}

/// Reserves memory for a heartbeat. Even a tiny one involves the member's whole subscription, and
/// may be assigned all topics.
async fn reserve(client: &mut Client, request: &Request) {
    let stored = stored(client, request, |member| member.bytes("")).await;
    let named = request.subscribed_topic_names.as_ref().map_or(0, Vec::len);
    let entries = 2 * named + client.site().topics().len();
    let bytes = stored + entries * PLACE_BYTES;
    client.reserve(bytes, SMALL_BYTES_MAX).await;
}

/// Applies `extract` to the member's state in this gateway's log. Returns the default for a member
/// that is unknown or just joining.
async fn stored<T: Default + Send + 'static>(
    client: &Client,
    request: &Request,
    extract: fn(&Consumer) -> T,
) -> T {
    let (group, id) = (request.group_id.to_string(), request.member_id.to_string());
    let has_joined = request.member_epoch != 0;
    let extract = move |state: &State| {
        let members = &state.coordinated.groups.get(&group)?.consumers.members;
        members.get(&id).filter(|_| has_joined).map(extract)
    };
    let stored = client.site().ask(extract).await;
    stored.ok().flatten().unwrap_or_default()
}

/// Resolves a subscription to topics, or returns `None` if matching its pattern timed out. A
/// pattern matches only topics that the client may describe.
async fn topics(client: &Client, subscription: &Subscription) -> Result<Option<Topics>, ApiError> {
    let mut found = named(client, &subscription.names)?;
    if !subscription.pattern.is_empty() {
        let mut all = client.topics();
        all.retain(|topic| !topic.is_internal());
        match pattern::matching(&subscription.pattern, all).await? {
            Some(matched) => found.extend(matched),
            None => return Ok(None),
        }
    }
    let found = found.iter().map(|topic| (topic.id, topic.partitions));
    Ok(Some(found.collect()))
}

fn named(client: &Client, names: &BTreeSet<String>) -> Result<Vec<Arc<Topic>>, ErrorCode> {
    let legal = names.iter().filter(|name| check_topic_name(name).is_ok());
    let topics = legal.map(|name| client.topic(&text(name), Action::Describe));
    let missing = Some(&ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    topics.filter(|one| one.as_ref().err() != missing).collect()
}

fn response(share: Share) -> Response {
    let assignment = share.assigned.map(|assigned| {
        let topics = by_topic(&assigned).map(|(id, partitions)| {
            let topic = TopicPartitions::default().with_topic_id(id.into());
            topic.with_partitions(partitions)
        });
        Box::new(Assignment::default().with_topic_partitions(topics.collect()))
    });
    Response {
        member_epoch: share.epoch,
        heartbeat_interval_ms: match share.is_settled {
            true => INTERVAL_MS,
            false => SHORT_INTERVAL_MS,
        },
        assignment,
        ..Response::default()
    }
}
