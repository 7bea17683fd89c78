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

use crate::Bridge;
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
    /// Seconds until it is worth nothing, if it expires.
    pub expiry_s: Option<u32>,
    /// The id of the client that published it.
    pub sender: String,
    /// The ids of the clients that the message waited for. If empty, it is for everybody.
    pub only_for: Vec<String>,
}

/// The outcome for a message or a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TakenOver {
    /// The message or session is here now.
    Done,
    /// There is one here already, which stays.
    Known,
    /// The import is refused for this reason.
    Refused(String),
}

/// Ids of clients in one record: together they are shorter than a header may be.
const CLIENTS_MAX: usize = (u16::MAX as usize) / (CLIENT_ID_BYTES_MAX + 1);

impl Bridge {
    /// Takes over retained messages of another broker, but for topics that have one here.
    ///
    /// Dropped midway, some are taken over.
    pub async fn take_over_retained(&self, messages: Vec<StoredMessage>) -> Vec<TakenOver> {
        let hub = &self.hub;
        let moment = hub.retained.now();
        hub.retained.caught_up(moment).await;
        let mut in_flight = Vec::with_capacity(messages.len());
        for message in &messages {
            let known = hub.retained.index().find(message.topic.as_bytes(), moment);
            in_flight.push(match known {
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

    /// Takes over sessions of another broker, but for clients that are connected or have one here.
    ///
    /// Dropped midway, some are taken over.
    pub async fn take_over_sessions(
        &self,
        sessions: Vec<(String, ClientSession)>,
    ) -> Vec<TakenOver> {
        let hub = &self.hub;
        // All at once, so that they share few writes.
        let adopting = sessions.into_iter().map(|(client, kept)| {
            let hub = hub.clone();
            door::spawn(async move { session(&hub, client, kept).await })
        });
        let adopting: Vec<_> = adopting.collect();
        let mut outcomes = Vec::with_capacity(adopting.len());
        for one in adopting {
            outcomes.push(one.await);
        }
        outcomes
    }

    /// Takes over messages that waited for clients of another broker, in their order.
    ///
    /// Dropped midway, some are taken over.
    pub async fn take_over_waiting(&self, messages: Vec<StoredMessage>) -> Vec<TakenOver> {
        let hub = &self.hub;
        let mut in_flight = Vec::with_capacity(messages.len());
        for message in &messages {
            in_flight.push(hand_over(hub, message).await);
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
    let (mut publish, sender) = (read(hub, message)?, Bytes::from(message.sender.clone()));
    publish.retain = true;
    if let Some(refused) = hub.retained.refusal(&publish) {
        return Err(refused.to_string());
    }
    let submitted = submit(hub, &publish, &sender, Audience::All, &mut false).await;
    submitted.map_err(|error| error.to_string())
}

async fn hand_over(hub: &Arc<Hub>, message: &StoredMessage) -> Result<Vec<Submitted>, String> {
    let (mut publish, sender) = (read(hub, message)?, Bytes::from(message.sender.clone()));
    let chunks = message.only_for.chunks(CLIENTS_MAX);
    let mut records: Vec<Option<String>> = chunks.map(|ids| Some(ids.join("\0"))).collect();
    if records.is_empty() {
        // Its topic may have a newer retained message by now.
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

/// The message as a client would send it, within the limits for clients.
fn read(hub: &Hub, message: &StoredMessage) -> Result<Publish, String> {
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

async fn session(hub: &Hub, client: String, mut kept: ClientSession) -> TakenOver {
    kept.expiry_s = kept
        .expiry_s
        .min(hub.config.get().mqtt.session_expiry_s_max);
    if let Err(why) = check(hub, &client, &kept) {
        return TakenOver::Refused(why);
    }
    let client_id = Bytes::from(client);
    if hub.clients.is_connected(&client_id) {
        return TakenOver::Known;
    }
    match hub.sessions.adopt(&client_id, kept).await {
        None => TakenOver::Known,
        Some(Ok(())) => TakenOver::Done,
        Some(Err(refused)) => TakenOver::Refused(refused.to_string()),
    }
}

/// The limits that hold for clients.
fn check(hub: &Hub, client: &str, kept: &ClientSession) -> Result<(), String> {
    if client.is_empty() || client.len() > CLIENT_ID_BYTES_MAX || is_group(client) {
        return Err(format!("a client id has 1 to {CLIENT_ID_BYTES_MAX} bytes"));
    }
    if kept.expiry_s == 0 {
        return Err("mqtt.session_expiry_s_max lets it end at once".to_owned());
    }
    if hub.sessions.are_full() {
        return Err("mqtt.sessions_max allows no more sessions".to_owned());
    }
    let (limits, mut bytes) = (Limits::of(&hub.config.get().mqtt), 0);
    for (count, filter) in (1..).zip(kept.subscriptions.keys()) {
        bytes += filter.len();
        let checked = check_filter(filter)
            .and_then(|()| limits.check_filter(filter.as_bytes(), count, bytes));
        checked.map_err(|violation| format!("{violation}: {filter}"))?;
    }
    if !hub.sessions.admit_stored(client.as_bytes(), kept) {
        return Err("memory.bytes_max allows no more sessions".to_owned());
    }
    Ok(())
}
