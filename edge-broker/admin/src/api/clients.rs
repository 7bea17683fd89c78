//! Requests and responses for listing and managing clients, sessions and retained messages.

use door::Pattern;
use door::accounts::Throttled;
use mqtt_door::ClientOrder;
use serde::{Deserialize, Serialize};

use crate::record::Blob;

/// A request to list clients, sessions, subscriptions or retained messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRequest {
    /// A pattern in which `*` matches any text. For retained messages, an MQTT filter.
    pub pattern: String,
    /// The maximum number of items to return.
    pub count_max: usize,
    /// The sort order, when listing clients.
    #[serde(default, with = "settings::text")]
    pub order: ClientOrder,
    /// When listing subscriptions, return only those that match this MQTT topic.
    #[serde(default)]
    pub topic: Option<String>,
    /// Whether the ids of clients and sessions match in upper and lower case alike.
    #[serde(default)]
    pub ignores_case: bool,
}

impl ListRequest {
    /// The pattern, ready to match.
    pub(crate) fn matcher(&self) -> Pattern {
        if self.ignores_case {
            Pattern::ignoring_case(&self.pattern)
        } else {
            Pattern::exact(&self.pattern)
        }
    }
}

/// The first items of a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct List<T> {
    /// The total number of matching items.
    pub total: u64,
    /// The first matching items, up to the requested maximum.
    pub items: Vec<T>,
}

/// A connected MQTT client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Client {
    /// The client id.
    pub client: String,
    /// The user name that the client logged in with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The client's network address.
    pub address: String,
    /// `3.1.1` or `5`.
    pub mqtt_version: String,
    /// How long the client has been connected.
    pub connected_ms: u64,
    /// The keep-alive interval. 0 means none.
    pub keep_alive_s: u16,
    /// The number of subscriptions.
    pub subscriptions: u64,
    /// The number of messages received from the client on this connection.
    pub messages_in: u64,
    /// The recent rate of messages from the client, also over its earlier connections.
    #[serde(default)]
    pub in_per_s: f64,
    /// The number of messages sent to the client.
    pub messages_out: u64,
    /// The number of unacknowledged messages, in both directions.
    pub under_way: u64,
    /// The bytes that the gateway buffers for the client.
    pub held_bytes: u64,
    /// How long a quota or rate limit has delayed the client.
    #[serde(flatten)]
    pub throttled: Throttled,
}

settings::choice! {
    /// The door that a client comes through.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum ClientKind {
        /// An MQTT client.
        Mqtt = "mqtt",
        /// A Kafka client.
        Kafka = "kafka",
        /// A device with `firmware-client`.
        Device = "device",
    }
}

/// A connected client of any door. A Kafka client is listed once for each connection.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Connected {
    /// The door that the client uses.
    pub door: ClientKind,
    /// The client id, or the device name.
    pub client: String,
    /// The user name that the client logged in with.
    pub user: Option<String>,
    /// The client's network address, or the path of its serial port.
    pub address: String,
    /// The protocol in human-readable form, such as `MQTT 5`.
    pub protocol: String,
    /// How long the client has been connected.
    pub connected_ms: u64,
    /// The number of messages received from the client on this connection.
    pub messages_in: u64,
    /// The recent rate of messages from the client, also over its earlier connections.
    #[serde(default)]
    pub in_per_s: f64,
    /// The number of messages sent to the client.
    pub messages_out: u64,
    /// The bytes that the gateway buffers for the client. MQTT only.
    pub held_bytes: Option<u64>,
    /// The number of subscriptions. MQTT only.
    pub subscriptions: Option<u64>,
    /// How long a quota or rate limit has delayed the client.
    #[serde(flatten)]
    pub throttled: Throttled,
}

/// The clients without a login that the next user would disconnect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guests {
    /// The door and the id of each one at this gateway.
    pub here: Vec<(ClientKind, String)>,
    /// The other gateways of the site that may have MQTT clients.
    pub gateways: Vec<String>,
}

/// A client that left or was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gone {
    /// The wall-clock time of the event. For repeated events, the time of the last one.
    pub time_ms: i64,
    /// The door that the client used.
    pub door: ClientKind,
    /// The client id. Empty if the connection ended before the client sent one.
    pub client: String,
    /// The user name. For a refused client, this is only the name that it claimed.
    pub user: Option<String>,
    /// The client's network address, or the path of its serial port.
    pub address: String,
    /// Whether the connection was refused.
    pub refused: bool,
    /// The number of identical events of one host that this entry represents.
    pub count: u64,
    /// The human-readable reason.
    pub reason: String,
}

/// A session that outlives its connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The client id, or `$share/NAME/FILTER`.
    pub client: String,
    /// The connection state of the session's client or clients.
    #[serde(flatten)]
    pub state: SessionState,
    /// The number of subscriptions.
    pub subscriptions: u64,
    /// The number of messages waiting for delivery.
    pub waiting: u64,
    /// Whether `waiting` is only a lower bound.
    pub more_may_wait: bool,
    /// How many of the `waiting` messages have expired while the client is away. It will not get
    /// them.
    #[serde(default)]
    pub expired: u64,
    /// Whether `expired` is only a lower bound.
    #[serde(default)]
    pub more_may_have_expired: bool,
}

/// The connection state of a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum SessionState {
    /// The client is connected.
    Connected,
    /// The client is disconnected.
    Away {
        /// How long the client has been disconnected.
        away_ms: u64,
        /// The time until the session expires. `None` means never.
        ends_in_ms: Option<u64>,
    },
    /// The session belongs to a shared subscription.
    Shared {
        /// The number of sessions that share the subscription.
        sessions: usize,
        /// How many of these sessions have a connected client.
        connected: usize,
    },
}

/// One filter that one client subscribed to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The filter.
    pub filter: String,
    /// The id of the client.
    pub client: String,
    /// The maximum QoS of the subscription.
    pub qos: u8,
    /// The No Local option: the client does not receive its own messages.
    pub no_local: bool,
    /// The Retain As Published option: messages keep their retain flag.
    pub retain_as_published: bool,
    /// The Subscription Identifier, which is sent with each matching message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription_id: Option<u32>,
}

/// A retained message. If it cannot currently be read from disk, only `topic` is set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedMessage {
    /// The MQTT topic.
    pub topic: String,
    /// The wall-clock time at which the message arrived.
    pub stored_ms: Option<i64>,
    /// The size of the payload.
    pub payload_bytes: Option<u64>,
    /// The first bytes of the payload.
    pub payload_begins: Option<Blob>,
}

/// Retained messages to be cleared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClearRetained {
    /// MQTT filter.
    pub filter: String,
}

/// The response to `ClearRetained`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cleared {
    /// The number of retained messages that were cleared.
    pub cleared: u64,
}

/// A request to disconnect clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kick {
    /// A client id, in which `*` matches any text.
    pub client: String,
    /// Also end the matching sessions, including those of disconnected clients.
    pub forget: bool,
    /// Only count the matches, without changing anything.
    pub only_count: bool,
}

/// The response to `Kick`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kicked {
    /// The number of matching clients that were connected.
    pub clients: u64,
    /// The number of sessions that were ended.
    pub sessions: u64,
}
