//! The metrics of the MQTT door: counters that connections add to, read as one snapshot.

mod ack_times;
mod monitor;

use std::collections::BTreeMap;
use std::sync::Mutex;

use base::lock;
use door::counters::Counter;
use edge_site::Durations;

pub use self::ack_times::AckTimes;
pub(crate) use self::monitor::Monitor;

/// Current gauges, and counters since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerStats {
    /// Clients connected now.
    pub connected: u64,
    /// Subscriptions now.
    pub subscriptions: u64,
    /// Retained messages now.
    pub retained: u64,
    /// Sessions that outlive their connection.
    pub sessions: u64,
    /// The number of sessions whose client is away.
    pub sessions_away: u64,
    /// Connections accepted.
    pub connections: u64,
    /// Publishes received.
    pub publishes_in: u64,
    /// Payload bytes received.
    pub payload_bytes_in: u64,
    /// Publishes sent to subscribers.
    pub publishes_out: u64,
    /// QoS 0 messages not delivered to a subscriber, or not stored, because of overload.
    pub shed: u64,
    /// Messages that exceeded the size limit of their topic (QoS 0) or of a subscriber (MQTT 5).
    pub too_large: u64,
    /// Time from PUBLISH to PUBACK in microseconds, median of the last samples.
    pub puback_p50_us: u64,
    /// The 99th percentile of the time from PUBLISH to PUBACK, in microseconds.
    pub puback_p99_us: u64,
}

door::counters! {
    /// All counters of the door.
    pub(crate) struct Counters;
    /// The counters of the MQTT door that `status` and `/metrics` show.
    pub struct MqttCounts {
        received: "mqtt_publishes", "Messages received from devices";
        refused: "mqtt_publishes_refused", "Messages of devices that were refused";
        connections_refused: "mqtt_connections_refused",
            "Connections of MQTT clients that were refused";
        id_conflicts: "mqtt_client_id_conflicts",
            "Connections closed because two devices have one client id";
        wills_cancelled: "mqtt_wills_cancelled",
            "Wills cancelled because their clients came back under new client ids";
        throttled: "mqtt_throttled", "Waits of MQTT clients for the quotas of their users";
        presence_messages: "mqtt_presence_messages", "Presence messages published or cleared";
        unstored: "mqtt_unstored", "Messages that were only delivered, by store_qos0 = false";
        ..
        connections: Counter;
        payload_bytes_in: Counter;
        publishes_out: Counter;
        shed: Counter;
        too_large: Counter;
        /// The number of refusals caused by each setting, by key.
        limits: Mutex<BTreeMap<&'static str, u64>>;
        /// The times from PUBLISH to PUBACK, as recent samples (one per append) and as a histogram
        /// of all publishes.
        pubacks: Mutex<(Durations, AckTimes)>;
    }
}

impl Counters {
    /// Counts the publishes of one append, which were acknowledged `us` microseconds after they
    /// were read.
    pub(crate) fn add_acked(&self, count: u64, us: u64) {
        let (newest, all) = &mut *lock(&self.pubacks);
        newest.add(us);
        all.add(us, count);
    }

    /// The counters; the gauges are filled in by the caller.
    pub(crate) fn snapshot(&self) -> BrokerStats {
        let pubacks = lock(&self.pubacks).0.percentiles();
        BrokerStats {
            connections: self.connections.get(),
            publishes_in: self.received.get(),
            payload_bytes_in: self.payload_bytes_in.get(),
            publishes_out: self.publishes_out.get(),
            shed: self.shed.get(),
            too_large: self.too_large.get(),
            puback_p50_us: pubacks.p50_us,
            puback_p99_us: pubacks.p99_us,
            ..BrokerStats::default()
        }
    }
}
