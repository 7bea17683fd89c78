//! Handlers for the admin commands on topics, publishing and dead letters.
//!
//! Each handler performs one operation on the site, and returns plain data or an error with a
//! remedy.

pub mod backup;
pub mod clients;
mod connections;
pub mod devices;
pub mod import;
pub mod join;
pub mod resend;
mod skipping;
pub mod uplinks;
pub mod users;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use edge_site::headers::{ESCAPE, READ_BY};
use edge_site::{
    AckLevel, AppendRequest, Appended, Header, Record, Refused as Appending, Topic, TopicConfig,
    TopicError, check_topic_name, is_internal,
};
use host::nearest::nearest;
use mqtt_door::RouteSetting;

use super::App;
use super::api::{AboutLetters, LettersRequest, Named, Publish, Published, TopicInfo, TopicSpec};
use super::app::dead_letters;
use super::record::Blob;
use crate::http::Refused;
use crate::parts;
use crate::report::Partition;

/// Lists all topics, including internal ones.
pub async fn topics(app: &App) -> Vec<TopicInfo> {
    let status = app.site.status().await;
    let info = |topic: &edge_site::TopicStatus| TopicInfo {
        stored_bytes: topic.bytes_stored,
        records: topic.records,
        partitions: parts::partitions(&topic.partitions),
        ..topic_info(&topic.topic)
    };
    status.topics.iter().map(info).collect()
}

/// Describes a topic. For an MQTT topic or filter, describes the topic that stores its messages.
pub async fn describe(app: &App, named: &Named) -> Result<TopicInfo, Refused> {
    let all = topics(app).await;
    let name = match is_mqtt_name(&named.topic) {
        true => topic_storing(app, &named.topic, &all)?,
        false => named.topic.clone(),
    };
    let found = all.into_iter().find(|topic| topic.name == name);
    let mut info = found.ok_or_else(|| unknown_topic(app, &name))?;
    if let Some(topic) = app.site.topics().get(&name) {
        for marks in &mut info.partitions {
            let tp = topic.partition(marks.partition);
            let start = app.uplinks.history.start(tp, marks.start).await;
            marks.archive_start = start.ok().filter(|start| *start < marks.start);
        }
    }
    Ok(info)
}

/// Creates a topic.
pub async fn create(app: &App, spec: TopicSpec) -> Result<TopicInfo, Refused> {
    if is_internal(&spec.topic) {
        let text = format!(
            "this name is reserved for the gateway's own topics: {}",
            spec.topic
        );
        let suggestion = spec.topic.trim_start_matches('_');
        let refused = Refused::bad_request(text);
        return Err(match suggestion {
            "" => refused.fix("choose a name that begins with a letter or a digit"),
            name => refused.fix(format!(
                "edge-broker topic create {}",
                settings::shell_word(name)
            )),
        });
    }
    let created = app
        .site
        .create_topic(&spec.topic, spec.partitions, &spec.settings)
        .await;
    created
        .map(|topic| topic_info(&topic))
        .map_err(|error| refuse_topic(app, error))
}

/// Changes a topic's settings. Refuses changes that a configured route would override at the next
/// start.
pub async fn set(app: &App, spec: TopicSpec) -> Result<TopicInfo, Refused> {
    if is_internal(&spec.topic) && !may_be_set(&spec) {
        return Err(refuse_internal(&spec.topic));
    }
    for (setting, value) in &spec.settings {
        match app.broker.route_setting(&spec.topic, setting) {
            Some(routed) if routed.value != *value => {
                return Err(decided_by_route(app, &spec.topic, setting, &routed));
            }
            _ => {}
        }
    }
    let changed = app
        .site
        .alter_topic(&spec.topic, spec.partitions, &spec.settings)
        .await;
    changed
        .map(|topic| topic_info(&topic))
        .map_err(|error| refuse_topic(app, error))
}

/// Whether this change to an internal topic is allowed. Only the retention of `_dead_letter` may be
/// changed.
fn may_be_set(spec: &TopicSpec) -> bool {
    let mut names = spec.settings.keys();
    spec.topic == "_dead_letter"
        && spec.partitions.is_none()
        && names.all(|name| name.starts_with("retention."))
}

/// Answers `uplink letters`.
pub async fn letters(app: &App, request: LettersRequest) -> Result<AboutLetters, Refused> {
    let site = app.site.status().await;
    let letters = dead_letters::unseen(app, &site).await.unwrap_or_default();
    if let Some((_, tp, end)) = dead_letters::topic(&site).filter(|_| request.seen) {
        let noted = app.site.note_seen(tp, end).await;
        noted.map_err(Refused::unavailable)?;
    }
    Ok(AboutLetters {
        letters,
        seen: request.seen,
    })
}

/// The error for an attempt to modify an internal topic.
fn refuse_internal(name: &str) -> Refused {
    let text = format!("only the gateway itself may write, change or delete this topic: {name}");
    let refused = Refused::conflict(text);
    match name {
        "_retained" => refused
            .fix("clear one retained message: edge-broker publish --mqtt --retain TOPIC \"\""),
        "_dead_letter" => {
            let setting = "edge-broker topic set _dead_letter retention.ms=86400000";
            refused.fix(format!("to keep its messages for one day: {setting}"))
        }
        _ => refused,
    }
}

fn decided_by_route(app: &App, topic: &str, setting: &str, routed: &RouteSetting) -> Refused {
    let RouteSetting { key, filter, value } = routed;
    let text = format!("{setting} of {topic} is decided by the configuration: {key} = {value}");
    let location = format!("the route with filter {filter:?} in {}", app.facts.config);
    Refused::conflict(text)
        .fix(format!(
            "change it there, then run edge-broker reload: {location}"
        ))
        .fix("or remove that key there: after a reload, edge-broker topic set can change it")
}

/// Deletes a topic. Internal topics cannot be deleted.
pub async fn delete(app: &App, named: Named) -> Result<Named, Refused> {
    if is_internal(&named.topic) && app.site.topics().get(&named.topic).is_some() {
        return Err(refuse_internal(&named.topic));
    }
    app.site
        .delete_topic(&named.topic)
        .await
        .map_err(|error| refuse_topic(app, error))?;
    Ok(named)
}

/// Stores one message, either directly in a topic at level `disk`, or by the route of its MQTT
/// topic.
pub async fn publish(app: &App, message: Publish) -> Result<Published, Refused> {
    let begun = Instant::now();
    let value = blob(&message.value)?;
    let headers: Vec<(Bytes, Bytes)> = message
        .headers
        .iter()
        .map(|(name, value)| Ok((Bytes::from(name.clone().into_bytes()), blob(value)?)))
        .collect::<Result<_, Refused>>()?;
    let (topic, partition, appended) = match message.mqtt {
        true => publish_mqtt(app, &message, value, headers).await?,
        false => publish_record(app, &message, value, headers).await?,
    };
    Ok(Published {
        level: appended.level.to_string(),
        topic: topic.name.to_string(),
        partition,
        offset: appended.offsets.first().copied(),
        took_us: begun.elapsed().as_micros() as u64,
    })
}

type Stored = (Arc<Topic>, u32, Appended);

async fn publish_mqtt(
    app: &App,
    message: &Publish,
    value: Bytes,
    user_properties: Vec<(Bytes, Bytes)>,
) -> Result<Stored, Refused> {
    if message.key.is_some() || message.partition.is_some() {
        let text = "the route of an MQTT topic chooses key and partition";
        return Err(Refused::bad_request(text)
            .fix("leave --key and --partition out, or name a topic of the log"));
    }
    if door::rights::is_history_name(message.topic.as_bytes()) {
        let text = format!("only the gateway publishes to {:?}", message.topic);
        return Err(Refused::bad_request(text).fix("choose a topic outside $history and $last"));
    }
    if app.broker.is_presence_topic(&message.topic) {
        let text = format!("only the gateway publishes to {:?}", message.topic);
        return Err(Refused::bad_request(text).fix("choose a topic outside mqtt.presence_topic"));
    }
    let published = app
        .broker
        .publish(&message.topic, value, user_properties, message.retain)
        .await;
    let published = published.map_err(|error| match error {
        TopicError::InvalidName(name) => Refused::bad_request(format!(
            "not a valid MQTT topic (no + # or NUL, not empty): {name:?}"
        ))
        .fix("with mqtt.refuse_control_characters, it may have no control character either"),
        other => refuse_topic(app, other),
    })?;
    Ok((published.topic, published.partition, published.appended))
}

async fn publish_record(
    app: &App,
    message: &Publish,
    value: Bytes,
    headers: Vec<(Bytes, Bytes)>,
) -> Result<Stored, Refused> {
    if is_internal(&message.topic) {
        return Err(refuse_internal(&message.topic));
    }
    let topics = app.site.topics();
    let known = topics.get(&message.topic);
    let topic = known.ok_or_else(|| no_topic_to_publish(app, &message.topic))?;
    let key = message.key.as_ref().map(blob).transpose()?;
    if key.is_none() && topic.config.cleanup_policy.compacts() {
        let text = format!(
            "topic {} is compacted, so a message needs a key",
            topic.name
        );
        return Err(Refused::bad_request(text).fix("add --key KEY"));
    }
    let partition = partition(topic, message.partition, key.as_deref())?;
    // Escape the `READ_BY` header, because rules trust it in batches that the gateway builds.
    let header = |(key, value): (Bytes, Bytes)| Header {
        key: match key == READ_BY {
            true => [ESCAPE, READ_BY].concat().into(),
            false => key,
        },
        value: Some(value),
    };
    let record = Record {
        timestamp_ms: base::wall_ms(),
        key,
        value: Some(value),
        headers: headers.into_iter().map(header).collect(),
    };
    let bytes = edge_site::record_bytes(record.parts().bytes());
    raise_limit(app, topic, bytes).await?;
    let items = vec![(topic.partition(partition), record)];
    let request = AppendRequest::records(items, AckLevel::Disk);
    let stored = async { app.site.append(request).await?.await };
    let appended = stored.await.map_err(|refused| refuse_append(&refused))?;
    Ok((topic.clone(), partition, appended))
}

/// Raises a topic's size limit to fit a record of `bytes`, as an MQTT message of that size would.
pub(crate) async fn raise_limit(app: &App, topic: &Topic, bytes: usize) -> Result<(), Refused> {
    if let Some(setting) = routes::raised_limit(&topic.config, bytes, app.broker.packet_bytes_max())
    {
        let altered = app.site.alter_topic(&topic.name, None, &setting).await;
        altered.map_err(|error| refuse_topic(app, error))?;
    }
    Ok(())
}

/// The error for publishing to an unknown topic. It suggests creating the topic only if the name is
/// valid.
fn no_topic_to_publish(app: &App, name: &str) -> Refused {
    const OR_MQTT: &str = "or add --mqtt, if it is an MQTT topic";
    match check_topic_name(name) {
        Ok(()) => unknown_topic(app, name)
            .fix(format!("edge-broker topic create {name}"))
            .fix(OR_MQTT),
        Err(error) if name.is_empty() => Refused::bad_request(error),
        Err(error) => Refused::bad_request(error).fix(OR_MQTT),
    }
}

fn blob(blob: &Blob) -> Result<Bytes, Refused> {
    let refuse = || Refused::bad_request("hex must be pairs of digits");
    blob.bytes().map(Bytes::from).ok_or_else(refuse)
}

fn partition(topic: &Topic, requested: Option<u32>, key: Option<&[u8]>) -> Result<u32, Refused> {
    match (requested, key) {
        (Some(number), _) if number >= topic.partitions => {
            let (name, last) = (&topic.name, topic.partitions - 1);
            let text = format!("{name} has partitions 0 to {last}, not: {number}");
            Err(Refused::not_found(text))
        }
        (Some(number), _) => Ok(number),
        (None, Some(key)) => Ok(kafka_wire::partition_for_key(key, topic.partitions)),
        (None, None) => Ok(fastrand::u32(..topic.partitions)),
    }
}

/// Refuses to read a topic that holds secrets.
pub fn check_not_secret(topic: Option<&str>) -> Result<(), Refused> {
    let (what, fix) = match topic {
        Some(device_door::registry::TOPIC) => ("keys of devices", "edge-broker device list"),
        Some(::users::USERS) => ("passwords, hashed or not,", "edge-broker user list"),
        _ => return Ok(()),
    };
    let text = format!("{what} are shown to nobody");
    Err(Refused::new(hyper::StatusCode::FORBIDDEN, text).fix(fix))
}

/// Whether a name can only be an MQTT topic or filter.
pub fn is_mqtt_name(name: &str) -> bool {
    !name.is_empty() && check_topic_name(name).is_err()
}

/// Finds the topic that stores the messages of an MQTT topic or filter. Fails if there may be
/// several.
fn topic_storing(app: &App, mqtt: &str, all: &[TopicInfo]) -> Result<String, Refused> {
    let (routes, name) = (app.broker.routes_now()(), Bytes::from(mqtt.to_owned()));
    // A route's topic may depend on the client id, so try two different ids.
    let [topic, other] = ["a", "b"].map(|client| routes.decide(&name, &client.into()).0.topic);
    let is_only = all
        .iter()
        .all(|it| it.name == topic || is_internal(&it.name));
    if topic == other && (is_only || !mqtt.contains(['+', '#'])) {
        return Ok(topic);
    }
    let text = format!("the MQTT messages of {mqtt} may be in several topics");
    Err(Refused::bad_request(text).fix("name one of them; see edge-broker topic list"))
}

/// The error for an unknown topic, which suggests the most similar existing name.
pub fn unknown_topic(app: &App, name: &str) -> Refused {
    no_such_topic(&app.site, name)
}

/// Like `unknown_topic`, but for a log without a running gateway.
pub fn no_such_topic(site: &edge_site::Site, name: &str) -> Refused {
    let refused = Refused::not_found(format!("no such topic: {name}"));
    let topics = site.topics();
    let known = topics
        .iter()
        .filter(|topic| !topic.is_internal())
        .map(|topic| &*topic.name);
    match nearest(name, known) {
        Some(near) => refused.fix(format!("did you mean {near}?")),
        None => refused,
    }
}

/// Like `no_such_topic`, but for a command that also has `--mqtt`. An MQTT topic with one level
/// looks like the name of a topic.
pub fn no_topic_to_read(site: &edge_site::Site, command: &str, name: &str) -> Refused {
    let filter = settings::shell_word(format!("{name}/#"));
    let fix = format!("if it is an MQTT topic: edge-broker {command} --mqtt {filter}");
    no_such_topic(site, name).fix(fix)
}

/// Turns a topic error into a refusal with its remedy.
pub fn refuse_topic(app: &App, error: TopicError) -> Refused {
    match error {
        TopicError::Unknown(name) => unknown_topic(app, &name),
        TopicError::Exists(name) => {
            let text = format!("topic already exists: {name}");
            Refused::conflict(text)
                .fix(format!("change it: edge-broker topic set {name} KEY=VALUE"))
        }
        TopicError::Refused(refused) => refuse_append(&refused),
        TopicError::InvalidSetting { ref name, .. } => {
            let refused = Refused::bad_request(&error);
            match nearest(name, TopicConfig::default().to_map().into_keys()) {
                Some(near) if near != name => refused.fix(format!("did you mean {near}?")),
                _ => refused,
            }
        }
        other => Refused::bad_request(other),
    }
}

/// Turns a refused append into status 503 if it may succeed later, or 400 if it never will.
pub fn refuse_append(refused: &Appending) -> Refused {
    match refused.is_retriable() {
        true => Refused::unavailable(refused),
        false if matches!(refused, Appending::TooLarge { .. }) => Refused::bad_request(refused)
            .fix("unless you have set the topic's limit, it follows mqtt.packet_bytes_max"),
        false => Refused::bad_request(refused),
    }
}

fn topic_info(topic: &Topic) -> TopicInfo {
    let empty = |partition| Partition {
        partition,
        ..Partition::default()
    };
    let settings = topic.config.to_map().into_iter();
    let settings = settings.map(|(name, value)| (name.to_owned(), value));
    TopicInfo {
        name: topic.name.to_string(),
        id: topic.id.to_string(),
        settings: settings.collect(),
        partitions: (0..topic.partitions).map(empty).collect(),
        ..TopicInfo::default()
    }
}
