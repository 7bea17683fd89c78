//! Imports the data of another broker, so that its clients can move here without noticing.
//!
//! ```text
//! retained messages ─▶ sessions ─▶ messages that waited for clients
//! ```
//! In this order a session gets all its queued messages, and does not get the retained ones as new.
//! Nothing that exists here is replaced.
//!
//! A queued message goes only to the clients that it was queued for. The others have had it, and
//! must not carry out a command a second time.

use std::sync::Arc;

use bytes::Bytes;
use edge_site::state::ClientSession;

use crate::Broker;
use crate::codec::packet::Publish;
use crate::codec::publish_of;
use crate::codec::topic::{check_filter, level_count};
use crate::hub::Hub;
use crate::protocol::{CLIENT_ID_BYTES_MAX, Limits};
use crate::publish::{Audience, Submitted, submit};
use crate::subscription::shared::is_group;

/// A message as another broker stored it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredMessage {
    /// MQTT topic.
    pub topic: String,
    /// Payload.
    pub payload: Bytes,
    /// The QoS at which the message was published.
    pub qos: u8,
    /// The message was published with the retain flag.
    pub retain: bool,
    /// The properties as a PUBLISH of MQTT 5 encodes them, length first. An empty value means none.
    pub properties: Bytes,
    /// The seconds until the message expires, if it has an expiry.
    pub expiry_s: Option<u32>,
    /// The id of the client that published it.
    pub sender: String,
    /// The ids of the clients that the message was queued for. If empty, it goes to all
    /// subscribers.
    pub only_for: Vec<String>,
}

/// The outcome of importing a message or a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TakenOver {
    /// The message or session was imported.
    Done,
    /// The retained message or session already exists here and is left unchanged.
    Known,
    /// The import is refused for this reason.
    Refused(String),
}

/// The maximum number of client ids in one record, chosen so that they fit in a record header.
const CLIENTS_MAX: usize = (u16::MAX as usize) / (CLIENT_ID_BYTES_MAX + 1);

impl Broker {
    /// Imports the retained messages of another broker, skipping topics that already have one here.
    ///
    /// If the call is cancelled, some messages may already have been imported.
    pub async fn take_over_retained(&self, messages: Vec<StoredMessage>) -> Vec<TakenOver> {
        let hub = &self.hub;
        let moment = hub.retained.now();
        hub.retained.caught_up(moment).await;
        let mut in_flight = Vec::with_capacity(messages.len());
        for message in &messages {
            let existing = hub.retained.index().find(message.topic.as_bytes(), moment);
            in_flight.push(match existing {
                Some(_) => Err(TakenOver::Known),
                None => retain(hub, message).await.map_err(TakenOver::Refused),
            });
        }
        let mut outcomes = Vec::with_capacity(messages.len());
        for one in in_flight {
            outcomes.push(match one {
                Ok(submitted) => stored(vec![submitted]).await,
                Err(outcome) => outcome,
            });
        }
        outcomes
    }

    /// Imports the sessions of another broker, skipping clients that are connected or already have
    /// a session here.
    ///
    /// If the call is cancelled, some sessions may already have been imported.
    pub async fn take_over_sessions(
        &self,
        sessions: Vec<(String, ClientSession)>,
    ) -> Vec<TakenOver> {
        let hub = &self.hub;
        // Import the sessions concurrently, so that the writes are batched.
        let adopting = sessions.into_iter().map(|(client, imported)| {
            let hub = hub.clone();
            base::spawn(async move { import_session(&hub, client, imported).await })
        });
        let adopting: Vec<_> = adopting.collect();
        let mut outcomes = Vec::with_capacity(adopting.len());
        for one in adopting {
            outcomes.push(one.await);
        }
        outcomes
    }

    /// Imports, in order, the messages that another broker had queued for its clients.
    ///
    /// If the call is cancelled, some messages may already have been imported.
    pub async fn take_over_waiting(&self, messages: Vec<StoredMessage>) -> Vec<TakenOver> {
        let hub = &self.hub;
        let mut in_flight = Vec::with_capacity(messages.len());
        for message in &messages {
            in_flight.push(submit_queued(hub, message).await);
        }
        let mut outcomes = Vec::with_capacity(messages.len());
        for one in in_flight {
            outcomes.push(match one {
                Ok(submitted) => stored(submitted).await,
                Err(why) => TakenOver::Refused(why),
            });
        }
        outcomes
    }
}

async fn retain(hub: &Arc<Hub>, message: &StoredMessage) -> Result<Submitted, String> {
    let (mut publish, sender) = (
        to_publish(hub, message)?,
        Bytes::from(message.sender.clone()),
    );
    publish.retain = true;
    if let Some(refused) = hub.retained.refusal(&publish) {
        return Err(refused.to_string());
    }
    let submitted = submit(hub, &publish, &sender, Audience::All, &mut false).await;
    submitted.map_err(|error| error.to_string())
}

/// Submits a queued message for its recipients, as one record per `CLIENTS_MAX` of them.
async fn submit_queued(hub: &Arc<Hub>, message: &StoredMessage) -> Result<Vec<Submitted>, String> {
    let (mut publish, sender) = (
        to_publish(hub, message)?,
        Bytes::from(message.sender.clone()),
    );
    let chunks = message.only_for.chunks(CLIENTS_MAX);
    let mut records: Vec<Option<String>> = chunks.map(|ids| Some(ids.join("\0"))).collect();
    if records.is_empty() {
        // The topic may have a newer retained message by now, which must not be replaced.
        publish.retain = false;
        records.push(None);
    }
    let mut all = Vec::with_capacity(records.len());
    for clients in &records {
        let clients = clients.as_deref().map(str::as_bytes);
        let audience = clients.map_or(Audience::All, Audience::Only);
        let submitted = submit(hub, &publish, &sender, audience, &mut false).await;
        all.push(submitted.map_err(|error| error.to_string())?);
    }
    Ok(all)
}

async fn stored(records: Vec<Submitted>) -> TakenOver {
    for record in records {
        if let Err(error) = record.stored().await {
            return TakenOver::Refused(error.to_string());
        }
    }
    TakenOver::Done
}

/// Converts the message to a PUBLISH, and validates it as if a client had sent it.
fn to_publish(hub: &Hub, message: &StoredMessage) -> Result<Publish, String> {
    let StoredMessage { qos, retain, .. } = *message;
    let (topic, properties) = (message.topic.as_bytes(), &message.properties);
    let publish = publish_of((qos, retain), topic, properties, &message.payload);
    let mut publish = publish.map_err(|violation| violation.to_string())?;
    check_levels(hub, &publish.topic)?;
    if message.expiry_s.is_some() {
        publish.properties.get_or_insert_default().expiry_s = message.expiry_s;
    }
    Ok(publish)
}

fn check_levels(hub: &Hub, topic: &[u8]) -> Result<(), String> {
    let levels_max = hub.config.get().mqtt.topic_levels_max;
    match level_count(topic) > levels_max {
        true => Err(format!("mqtt.topic_levels_max allows {levels_max} levels")),
        false => Ok(()),
    }
}

async fn import_session(hub: &Hub, client: String, mut imported: ClientSession) -> TakenOver {
    imported.expiry_s = imported
        .expiry_s
        .min(hub.config.get().mqtt.session_expiry_s_max);
    if let Err(why) = check(hub, &client, &imported) {
        return TakenOver::Refused(why);
    }
    let client_id = Bytes::from(client);
    if hub.clients.is_connected(&client_id) {
        return TakenOver::Known;
    }
    match hub.sessions.adopt(&client_id, imported).await {
        None => TakenOver::Known,
        Some(Ok(())) => TakenOver::Done,
        Some(Err(refused)) => TakenOver::Refused(refused.to_string()),
    }
}

/// Checks an imported session against the limits that apply to clients.
fn check(hub: &Hub, client: &str, imported: &ClientSession) -> Result<(), String> {
    if client.is_empty() || client.len() > CLIENT_ID_BYTES_MAX || is_group(client) {
        return Err(format!("a client id has 1 to {CLIENT_ID_BYTES_MAX} bytes"));
    }
    if imported.expiry_s == 0 {
        return Err("mqtt.session_expiry_s_max lets it end at once".to_owned());
    }
    if hub.sessions.are_full() {
        return Err("mqtt.sessions_max allows no more sessions".to_owned());
    }
    let (limits, mut bytes) = (Limits::of(&hub.config.get().mqtt), 0);
    for (count, filter) in (1..).zip(imported.subscriptions.keys()) {
        bytes += filter.len();
        let checked = check_filter(filter)
            .and_then(|()| limits.check_filter(filter.as_bytes(), count, bytes));
        checked.map_err(|violation| format!("{violation}: {filter}"))?;
    }
    if !hub.sessions.admit_stored(client.as_bytes(), imported) {
        return Err("memory.bytes_max allows no more sessions".to_owned());
    }
    Ok(())
}
