//! The brokers that a client is told about: this gateway, and others to which it can fail over.
//!
//! ```text
//!  every second:  own listeners ─▶ announcement ═══▶ other gateways ─▶ directory ─▶ Metadata
//!                                                    a TCP probe of each address ─┘
//! ```
//! kafka-python and aiokafka use their bootstrap servers only once, so they can fail over only to a
//! broker that Metadata has listed. The gateway that answers still names itself as the leader of
//! every partition, and as the coordinator. `directory` decides which gateways a client may be
//! told about.

mod directory;
mod networks;

use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use base::{lock, within};
use door::Listeners;
use edge_site::Site;
use kafka_wire::protocol::KafkaString;
use smol::Async;

use self::directory::{Announcement, Caller, Directory};
use super::client::Client;
use super::{Listener, SOLE_BROKER_ID};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A gateway that has been silent for this long is not listed, as Kafka lists no dead broker.
const SILENT_MAX: Duration = Duration::from_secs(2);

/// The listeners of all gateways of the site.
#[derive(Default)]
pub(super) struct Brokers {
    directory: Mutex<Directory>,
}

/// A broker as a client sees it.
pub(super) struct Broker {
    pub id: i32,
    pub host: KafkaString,
    pub port: i32,
}

/// The cluster as one client sees it.
pub(super) struct Cluster {
    /// The id of this gateway.
    pub own_id: i32,
    /// The listed brokers, starting with this gateway.
    pub brokers: Vec<Broker>,
}

impl Cluster {
    pub fn of(client: &Client) -> Cluster {
        let (site, mut others) = (client.site(), other_gateways(client));
        let own_id = match others.is_empty() {
            true => SOLE_BROKER_ID,
            false => broker_id(site.store_id()),
        };
        // `own_id` does not change while the other gateways are down, so the client keeps its
        // connections.
        others.retain(|(gateway, _)| site.silent_for(*gateway) < SILENT_MAX);
        let others = others.into_iter().map(|(gateway, (host, port))| Broker {
            id: broker_id(gateway),
            host: host.into(),
            port: port.into(),
        });
        let (id, (host, port)) = (own_id, client.advertised.clone());
        let brokers = [Broker { id, host, port }].into_iter().chain(others);
        Cluster {
            own_id,
            brokers: brokers.collect(),
        }
    }

    /// Whether a request may name this broker. The id 1 stands for any gateway.
    pub fn has(&self, id: i32) -> bool {
        id == SOLE_BROKER_ID || self.brokers.iter().any(|broker| broker.id == id)
    }

    /// Whether this gateway lists the groups and transactions. A client asks every broker for them
    /// and joins the answers, so only the one with the lowest id does.
    pub fn answers_list_requests(&self) -> bool {
        self.brokers.iter().all(|broker| broker.id >= self.own_id)
    }
}

/// Counts this gateway, and the others of the site that are not silent.
pub(super) fn count_running(site: &Site) -> usize {
    let is_running =
        |gateway: &&u64| **gateway != site.store_id() && site.silent_for(**gateway) < SILENT_MAX;
    1 + site.members().list.keys().filter(is_running).count()
}

fn other_gateways(client: &Client) -> Vec<(u64, (String, u16))> {
    if client.fails_over_itself {
        return Vec::new();
    }
    let user = client.access.as_ref().and_then(|access| access.user());
    let caller = Caller {
        address: client.peer.ip(),
        connected_to: client.connected_to,
        listener: client.listener.address,
        is_anonymous: user.is_none(),
        reaches_all: client.listener.config.list_gateways == super::ListGateways::Yes,
    };
    lock(&client.door.brokers.directory).gateways_for(&caller)
}

/// Returns a broker id that is the same at every gateway, and never [`SOLE_BROKER_ID`]. Java
/// clients use the upper half of the range for their connections to coordinators.
fn broker_id(store_id: u64) -> i32 {
    SOLE_BROKER_ID + 1 + (store_id % 1_000_000_000) as i32
}

impl Brokers {
    /// Handles an announcement from another gateway. A later version may append fields to it.
    pub fn handle_peer_message(&self, gateway: u64, message: &[u8]) {
        if let Ok(announcement) = postcard::from_bytes(message) {
            lock(&self.directory).handle_announcement(gateway, announcement);
        }
    }

    /// Announces the listeners of this gateway, and probes those of the others, for ever.
    pub async fn run(
        &self,
        site: &Site,
        listeners: &Listeners<Listener>,
        send: impl Fn(u64, &[u8]),
    ) {
        let (started, stack) = (Instant::now(), networks::network_stack());
        loop {
            let mut others: Vec<u64> = site.members().list.keys().copied().collect();
            others.retain(|gateway| *gateway != site.store_id());
            lock(&self.directory).handle_members(&others);
            if !others.is_empty() {
                let networks = networks::attached();
                let listeners = listeners.settings();
                let listeners = listeners.iter().map(|one| (one.address, &one.config));
                let own = Announcement::new(&stack, listeners, &networks);
                let message = postcard::to_vec(&own).unwrap_or_default();
                others.iter().for_each(|gateway| send(*gateway, &message));
                lock(&self.directory).handle_own(own, networks);
                self.probe(started.elapsed()).await;
            }
            base::tick::next().await;
        }
    }

    async fn probe(&self, now: Duration) {
        let due = lock(&self.directory).poll_probes(now);
        for (gateway, address) in due {
            if accepts_connections(address).await {
                lock(&self.directory).handle_reached(gateway, address);
            } else {
                let gateway = edge_site::node_id(gateway);
                log::debug!("gateway {gateway} is not listed as a broker: no answer at {address}");
            }
        }
    }
}

async fn accepts_connections(address: SocketAddr) -> bool {
    let connected = within(PROBE_TIMEOUT, Async::<TcpStream>::connect(address)).await;
    connected.is_some_and(|outcome| outcome.is_ok())
}
