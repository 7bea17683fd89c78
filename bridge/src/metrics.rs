//! The metrics of the MQTT door: counters that connections add to, read as one snapshot.

mod ack_times;
mod monitor;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use door::lock;
use edge_site::Durations;

pub use self::ack_times::AckTimes;
pub(crate) use self::monitor::Monitor;

/// Figures since the start, and what is open now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BridgeStats {
    /// Clients connected now.
    pub connected: u64,
    /// Sockets that have not sent their CONNECT yet.
    pub pre_auth: u64,
    /// Subscriptions now.
    pub subscriptions: u64,
    /// Retained messages now.
    pub retained: u64,
    /// Sessions that outlive their connection.
    pub sessions: u64,
    /// Those of them whose client is away.
    pub sessions_away: u64,
    /// Connections accepted.
    pub connections: u64,
    /// Connections refused: by limit, by account, by protocol.
    pub connections_refused: u64,
    /// Publishes received.
    pub publishes_in: u64,
    /// Payload bytes of them.
    pub payload_bytes_in: u64,
    /// Publishes acknowledged (QoS 1 and 2).
    pub publishes_acked: u64,
    /// Publishes refused.
    pub publishes_refused: u64,
    /// Publishes sent to subscribers.
    pub publishes_out: u64,
    /// QoS 0 messages not delivered to a subscriber, or not stored, because of overload.
    pub shed: u64,
    /// Messages larger than their topic takes (QoS 0), or than their subscriber takes (MQTT 5).
    pub too_large: u64,
    /// Connections closed because of what they sent.
    pub protocol_errors: u64,
    /// Connections closed because another one came with the same client id.
    pub taken_over: u64,
    /// The same where it was the third time within a minute or a later one: two devices have one
    /// client id.
    pub id_conflicts: u64,
    /// Connections closed because they were silent for 1.5 times their keep-alive.
    pub keep_alive_expired: u64,
    /// Time from PUBLISH to PUBACK in microseconds, median of the last samples.
    pub puback_p50_us: u64,
    /// The same, 99th percentile.
    pub puback_p99_us: u64,
}

/// A counter that many tasks add to.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// All counters of the door.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) connections: Counter,
    pub(crate) connections_refused: Counter,
    pub(crate) publishes_in: Counter,
    pub(crate) payload_bytes_in: Counter,
    pub(crate) publishes_acked: Counter,
    pub(crate) publishes_refused: Counter,
    pub(crate) publishes_out: Counter,
    pub(crate) shed: Counter,
    pub(crate) too_large: Counter,
    pub(crate) protocol_errors: Counter,
    pub(crate) taken_over: Counter,
    pub(crate) keep_alive_expired: Counter,
    pub(crate) id_conflicts: Counter,
    pub(crate) wills_cancelled: Counter,
    /// Refusals by settings, by their keys.
    pub(crate) limits: Mutex<BTreeMap<&'static str, u64>>,
    /// The newest times from PUBLISH to PUBACK, one per append, and those of all publishes.
    pub(crate) pubacks: Mutex<(Durations, AckTimes)>,
}

impl Counters {
    /// Counts the publishes of one append, which were acknowledged so long after they were read.
    pub(crate) fn add_acked(&self, count: u64, us: u64) {
        self.publishes_acked.add(count);
        let (newest, all) = &mut *lock(&self.pubacks);
        newest.add(us);
        all.add(us, count);
    }

    /// The counters; the gauges are filled in by the caller.
    pub(crate) fn snapshot(&self) -> BridgeStats {
        let pubacks = lock(&self.pubacks).0.percentiles();
        BridgeStats {
            connections: self.connections.get(),
            connections_refused: self.connections_refused.get(),
            publishes_in: self.publishes_in.get(),
            payload_bytes_in: self.payload_bytes_in.get(),
            publishes_acked: self.publishes_acked.get(),
            publishes_refused: self.publishes_refused.get(),
            publishes_out: self.publishes_out.get(),
            shed: self.shed.get(),
            too_large: self.too_large.get(),
            protocol_errors: self.protocol_errors.get(),
            taken_over: self.taken_over.get(),
            id_conflicts: self.id_conflicts.get(),
            keep_alive_expired: self.keep_alive_expired.get(),
            puback_p50_us: pubacks.p50_us,
            puback_p99_us: pubacks.p99_us,
            ..BridgeStats::default()
        }
    }
}
