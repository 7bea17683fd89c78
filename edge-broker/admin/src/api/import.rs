//! The requests that import messages and sessions which another broker stored.

use edge_site::state::ClientSession;
use serde::{Deserialize, Serialize};

use crate::record::Blob;

/// Things to be taken over. The sessions come after the retained messages, and those before the
/// messages that waited for their clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TakeOver {
    /// Retained messages.
    Retained(Vec<StoredMessage>),
    /// Sessions of clients that may come back.
    Sessions(Vec<StoredSession>),
    /// Messages that waited for clients.
    Waiting(Vec<StoredMessage>),
}

/// A message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMessage {
    /// MQTT topic.
    pub topic: String,
    /// Payload.
    pub payload: Blob,
    /// The QoS with which the message was published.
    pub qos: u8,
    /// The message was published with the retain flag.
    pub retain: bool,
    /// As a PUBLISH of MQTT 5 has them, their length first. An empty value means none.
    pub properties: Blob,
    /// Seconds until the message expires, if it does.
    pub expiry_s: Option<u32>,
    /// The id of the client that published it.
    pub sender: String,
    /// The ids of the clients that the message waited for. If there are none, it is for everybody.
    pub only_for: Vec<String>,
}

/// A session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSession {
    /// The id of its client.
    pub client: String,
    /// The session's subscriptions, and how long it is kept.
    pub kept: ClientSession,
}

/// The outcome for a message or a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TakenOver {
    /// The gateway has it now.
    Done,
    /// There is one here already, which stays.
    Known,
    /// The gateway cannot take it over, for this reason.
    Refused(String),
}
