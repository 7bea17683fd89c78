//! The requests that import messages and sessions which another broker stored.

use edge_site::state::ClientSession;
use serde::{Deserialize, Serialize};

use crate::record::Blob;

/// A batch of items to import. Retained messages are imported first, then sessions, then the
/// messages that were queued for clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TakeOver {
    /// Retained messages.
    Retained(Vec<StoredMessage>),
    /// Sessions of clients that may come back.
    Sessions(Vec<StoredSession>),
    /// Messages that were queued for clients.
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
    /// The properties, encoded as in an MQTT 5 PUBLISH with their length prefix. Empty if there are
    /// none.
    pub properties: Blob,
    /// Seconds until the message expires, if it does.
    pub expiry_s: Option<u32>,
    /// The id of the client that published it.
    pub sender: String,
    /// The ids of the clients that the message was queued for. Empty means all clients.
    pub only_for: Vec<String>,
}

/// A session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSession {
    /// The client id.
    pub client: String,
    /// The session's subscriptions and expiry interval.
    pub kept: ClientSession,
}

/// The outcome for a message or a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TakenOver {
    /// The item was imported.
    Done,
    /// The gateway already has such an item, and leaves it unchanged.
    Known,
    /// The item cannot be imported, for the given reason.
    Refused(String),
}
