//! The metrics of one client, for the list of clients.
//!
//! Only its connection writes them, so an increment is a load and a store, without a lock.

use std::sync::atomic::{AtomicU64, Ordering};

use door::accounts::Waits;
use door::rates::{Noted, Rates};

/// The metrics that a connection reports.
#[derive(Debug, Default)]
pub(crate) struct ClientMetrics {
    /// Messages that the client sent since it connected.
    pub(crate) received: Gauge,
    /// The part of `received` that counts towards the client's rate so far.
    pub(crate) noted: Noted,
    /// Messages sent to the client.
    pub(crate) sent: Gauge,
    /// The number of filters that the client subscribes to.
    pub(crate) subscriptions: Gauge,
    /// Messages at QoS 1 and 2 without an acknowledgement, in both directions.
    pub(crate) in_flight: Gauge,
    /// The bytes of a large payload that the socket has not taken yet.
    pub(crate) unsent_payload_bytes: Gauge,
    /// The time for which a quota or a rate limit has delayed the client.
    pub(crate) waits: Waits,
}

impl ClientMetrics {
    /// Adds the newly received messages to the client's rate.
    pub(crate) fn note_rate(&self, client_id: &[u8], rates: &Rates) {
        rates.note(client_id, self.received.get(), &self.noted);
    }
}

/// A number that one task writes and others read.
#[derive(Debug, Default)]
pub(crate) struct Gauge(AtomicU64);

impl Gauge {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, number: u64) {
        self.0.store(number, Ordering::Relaxed);
    }

    pub(crate) fn add_one(&self) {
        self.set(self.get() + 1);
    }
}
