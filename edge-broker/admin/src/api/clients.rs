//! Requests about MQTT clients, what they keep here, and orders about them.

use bridge::ClientOrder;
use door::accounts::Throttled;
use serde::{Deserialize, Serialize};

use crate::record::Blob;

/// A list to be made.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRequest {
    /// `*` stands for any text. For retained messages an MQTT filter.
    pub pattern: String,
    /// Most items in the answer.
    pub count_max: usize,
    /// Of clients: which come first.
    #[serde(default, with = "settings::text")]
    pub order: ClientOrder,
    /// Of subscriptions: only those that get the messages of this MQTT topic.
    #[serde(default)]
    pub topic: Option<String>,
}

/// The first items of a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct List<T> {
    /// How many there are in all.
    pub total: u64,
    /// The first of them.
    pub items: Vec<T>,
}

/// A client that is connected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    /// Its id.
    pub client: String,
    /// The name that it logged in with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The address that it comes from.
    pub address: String,
    /// `3.1.1` or `5`.
    pub mqtt_version: String,
    /// For how long it has been connected.
    pub connected_ms: u64,
    /// 0 = none.
    pub keep_alive_s: u16,
    /// Filters that it subscribed to.
    pub subscriptions: u64,
    /// Messages that it sent since it connected.
    pub messages_in: u64,
    /// Messages that it got.
    pub messages_out: u64,
    /// Messages without an acknowledgement, in both directions.
    pub under_way: u64,
    /// Bytes that the gateway holds for it.
    pub held_bytes: u64,
    /// The time for which a quota or a rate limit has made it wait.
    #[serde(flatten)]
    pub throttled: Throttled,
}

settings::choice! {
    /// The door that a client comes through.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    #[non_exhaustive]
    pub enum ClientKind {
        /// An MQTT client.
        Mqtt = "mqtt",
        /// A Kafka client.
        Kafka = "kafka",
        /// A device with `firmware-client`.
        Device = "device",
    }
}

/// A client of any door that is connected. A Kafka client is listed once for each connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Connected {
    /// Its door.
    pub door: ClientKind,
    /// Its id, or the name of the device.
    pub client: String,
    /// The name that it logged in with.
    pub user: Option<String>,
    /// The address that it comes from, or the path of its line.
    pub address: String,
    /// For people, such as `MQTT 5`.
    pub protocol: String,
    /// For how long it has been connected.
    pub connected_ms: u64,
    /// Messages that it sent since it connected.
    pub messages_in: u64,
    /// Messages that it got.
    pub messages_out: u64,
    /// Of an MQTT client: bytes that the gateway holds for it.
    pub held_bytes: Option<u64>,
    /// Of an MQTT client: filters that it subscribed to.
    pub subscriptions: Option<u64>,
    /// The time for which a quota or a rate limit has made it wait.
    #[serde(flatten)]
    pub throttled: Throttled,
}

/// A client that left or was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Gone {
    /// The wall clock at that moment; of equal refusals, at the last.
    pub time_ms: i64,
    /// Its door.
    pub door: ClientKind,
    /// Its id; "" if it did not get as far as to give one.
    pub client: String,
    /// Its user. After a refusal this is only the name that it gave.
    pub user: Option<String>,
    /// The address that it came from, or the path of its line.
    pub address: String,
    /// Whether it was never let in.
    pub refused: bool,
    /// The number of equal refusals of one host that it stands for; otherwise 1.
    pub count: u64,
    /// The reason in words.
    pub reason: String,
}

/// A session that outlives its connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The id of its client, or `$share/NAME/FILTER`.
    pub client: String,
    /// Its client, or clients.
    #[serde(flatten)]
    pub state: SessionState,
    /// Filters subscribed to.
    pub subscriptions: u64,
    /// Messages that wait.
    pub waiting: u64,
    /// More may wait: they are not all counted.
    pub more_may_wait: bool,
}

/// The clients of a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum SessionState {
    /// Its client is connected.
    Connected,
    /// Its client is away.
    Away {
        /// For so long.
        away_ms: u64,
        /// The session ends after this time; null = never.
        ends_in_ms: Option<u64>,
    },
    /// It belongs to a shared subscription.
    Shared {
        /// Sessions that take part.
        sessions: usize,
        /// Those of them whose client is connected.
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
    /// The highest quality of service that it gets.
    pub qos: u8,
    /// Without its own messages.
    pub no_local: bool,
    /// With the retain flag as it was published.
    pub retain_as_published: bool,
    /// Comes back with each message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription_id: Option<u32>,
}

/// A retained message. Where the disk does not give it back for now, only its topic is known.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedMessage {
    /// Its MQTT topic.
    pub topic: String,
    /// The wall clock when it came in.
    pub stored_ms: Option<i64>,
    /// Size of its payload.
    pub payload_bytes: Option<u64>,
    /// The first bytes of it.
    pub payload_begins: Option<Blob>,
}

/// Retained messages to be cleared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClearRetained {
    /// MQTT filter.
    pub filter: String,
}

/// Retained messages that are gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cleared {
    /// How many.
    pub cleared: u64,
}

/// Clients to be sent away.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kick {
    /// An id; `*` stands for any text.
    pub client: String,
    /// Their sessions end, too, also those of clients that are away.
    pub forget: bool,
    /// Only say how many it would be.
    pub only_count: bool,
}

/// Clients that an order was about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kicked {
    /// Clients that were connected.
    pub clients: u64,
    /// Sessions that ended.
    pub sessions: u64,
}
