//! The list of logged-in Kafka connections, which operators can query.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use base::lock;
use door::accounts::{Access, Throttled, Waits};
use door::rates::{Noted, Rates};

/// One connection of a Kafka client, which usually has two or three.
#[derive(Clone, Debug, PartialEq)]
pub struct KafkaClient {
    /// The client's `client.id`.
    pub id: String,
    /// The user that the client logged in as.
    pub user: Option<String>,
    /// Whether the client may stay only until logins are needed.
    pub is_guest: bool,
    /// The client's network address.
    pub address: SocketAddr,
    /// The time since the login.
    pub connected_ms: u64,
    /// Records that the client produced.
    pub records_in: u64,
    /// The recent rate of those records, over all connections with this id from this host.
    pub in_per_s: f64,
    /// Records in the batches that the client fetched.
    pub records_out: u64,
    /// How long the connection has been throttled by its user's quota.
    pub throttled: Throttled,
}

/// The logged-in connections, keyed by a sequence number.
#[derive(Default)]
pub(crate) struct Presence {
    entries: Mutex<HashMap<u64, Arc<Entry>>>,
    next: AtomicU64,
    rates: Rates,
}

struct Entry {
    id: String,
    user: Option<String>,
    is_guest: AtomicBool,
    address: SocketAddr,
    since: Instant,
    records_in: AtomicU64,
    noted: Noted,
    records_out: AtomicU64,
    waits: Waits,
}

impl Entry {
    /// Many clients keep the default id of their library, so the host tells them apart.
    fn client(&self) -> (&str, IpAddr) {
        (&self.id, self.address.ip())
    }

    fn note_in(&self, rates: &Rates) {
        rates.note(self.client(), self.records_in.load(Relaxed), &self.noted);
    }
}

/// A connection's entry in the list. Dropping it removes the entry.
pub(crate) struct Listed {
    presence: Arc<Presence>,
    number: u64,
    entry: Arc<Entry>,
}

impl Presence {
    /// Adds a connection whose client has just logged in.
    pub fn enter(self: &Arc<Self>, id: &str, access: &Access, address: SocketAddr) -> Listed {
        let entry = Arc::new(Entry {
            id: id.to_owned(),
            user: access.user().map(str::to_owned),
            is_guest: access.is_guest().into(),
            address,
            since: Instant::now(),
            records_in: AtomicU64::new(0),
            noted: Noted::default(),
            records_out: AtomicU64::new(0),
            waits: Waits::default(),
        });
        let number = self.next.fetch_add(1, Relaxed);
        lock(&self.entries).insert(number, entry.clone());
        Listed {
            presence: self.clone(),
            number,
            entry,
        }
    }

    fn note_rates(&self) {
        for entry in lock(&self.entries).values() {
            entry.note_in(&self.rates);
        }
    }

    /// Ends a period of the clients' rates.
    pub fn turn_rates(&self) {
        self.note_rates();
        self.rates.turn(Instant::now());
    }

    /// All connections, in no order.
    pub fn list(&self) -> Vec<KafkaClient> {
        self.note_rates();
        let now = Instant::now();
        let entries = Vec::from_iter(lock(&self.entries).values().cloned());
        let client = |entry: &Arc<Entry>| KafkaClient {
            id: entry.id.clone(),
            user: entry.user.clone(),
            is_guest: entry.is_guest.load(Relaxed),
            address: entry.address,
            connected_ms: entry.since.elapsed().as_millis() as u64,
            records_in: entry.records_in.load(Relaxed),
            in_per_s: self.rates.per_s(entry.client(), now),
            records_out: entry.records_out.load(Relaxed),
            throttled: entry.waits.get(),
        };
        entries.iter().map(client).collect()
    }
}

impl Listed {
    /// Follows a change of the listener's `allow_anonymous`.
    pub fn set_guest(&self, is_guest: bool) {
        self.entry.is_guest.store(is_guest, Relaxed);
    }

    pub fn waits(&self) -> &Waits {
        &self.entry.waits
    }

    /// Counts records that the client produced.
    pub fn count_in(&self, records: u64) {
        self.entry.records_in.fetch_add(records, Relaxed);
    }

    /// Counts records that the client fetched.
    pub fn count_out(&self, records: u64) {
        self.entry.records_out.fetch_add(records, Relaxed);
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.entry.note_in(&self.presence.rates);
        lock(&self.presence.entries).remove(&self.number);
    }
}
