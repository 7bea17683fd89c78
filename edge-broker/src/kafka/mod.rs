//! The door for Kafka clients: they write and read the topics of the site as those of a cluster.
//!
//! ```text
//!  listener ─▶ connection ─▶ requests/<name> ─┬─ produce ─▶ Site::append ─▶ log
//!              room, login    rights          ├─ fetch   ◀─ Site::read   ◀─ committed log
//!                                             └─ groups, transactions ─▶ Site::call ─▶ the leader
//! ```
//! Each gateway shows itself as the broker that leads every partition and coordinates every group.
//! The site does the rest, so no client hears of elections. Other gateways are listed only for
//! failover (`brokers`). The page for users is `docs/kafka-clients.md`.

mod brokers;
mod client;
mod connection;
mod figures;
mod listener;
mod login;
mod pattern;
mod requests;
mod rights;
mod room;
mod settings;
mod trouble;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use bridge::Bridge;
use door::Guests;
use door::accounts::Accounts;
use door::limits::SaidLately;
use edge_site::Site;
use edge_site::coordinator::Call;
use smol::channel::{Receiver, Sender};

use self::brokers::Brokers;
pub use self::figures::Figures;
pub use self::listener::Listener;
use self::room::Room;
pub use self::settings::{KafkaListener, KafkaSettings, ListGateways};
use crate::config::Config;
use crate::failure::Failure;
use crate::forwarding::Forwarding;
use crate::peers::Peering;
use crate::users::Users;

/// The id of a gateway that is a client's only broker. It is the same at every gateway, because a
/// virtual address may move from one to another.
const NODE: i32 = 1;

/// Memory for the partitions of fetch sessions and long polls, of all clients together.
const KEPT_BYTES_MAX: usize = 16 << 20;

/// Clients make no topic and no partition beyond so many partitions of all topics together.
const PARTITIONS_MAX: usize = 10_000;

/// Everything that the connections share.
struct Door {
    site: Site,
    bridge: Arc<Bridge>,
    accounts: Arc<Accounts>,
    forwarding: Forwarding,
    settings: KafkaSettings,
    /// Memory for requests until they are answered, for answers until they are sent, and for the
    /// partitions that consumers wait for. Apart, so that producers keep no consumer waiting.
    requests: Room,
    answers: Room,
    kept: Room,
    /// Partitions that clients are creating, counted as bytes are.
    creating: Room,
    guests: Guests,
    brokers: Brokers,
    connections: AtomicUsize,
    /// Closed when the door stops.
    stopped: Receiver<()>,
    said: Mutex<SaidLately>,
    begun: Instant,
}

/// The running door.
pub struct Kafka {
    door: Arc<Door>,
    /// Listeners that are open.
    pub listeners: Vec<Arc<Listener>>,
    /// Why the others are not.
    pub closed: Vec<Failure>,
    stop: Sender<()>,
    _accepting: Vec<smol::Task<()>>,
}

/// Opens all listeners that can be opened. A gateway serves its devices without them, too.
pub fn start(config: &Config, site: &Site, bridge: &Arc<Bridge>, users: &Users) -> Kafka {
    let (stop, stopped) = smol::channel::bounded(1);
    let half = config.kafka.in_flight_bytes_max / 2;
    let door = Arc::new(Door {
        site: site.clone(),
        bridge: bridge.clone(),
        accounts: users.accounts.clone(),
        forwarding: Forwarding::new(config, bridge),
        settings: config.kafka.clone(),
        requests: Room::new(half),
        answers: Room::new(half),
        kept: Room::kept(KEPT_BYTES_MAX, site),
        creating: Room::new(PARTITIONS_MAX),
        guests: Guests::default(),
        brokers: Brokers::default(),
        connections: AtomicUsize::new(0),
        stopped,
        said: Mutex::new(SaidLately::new(config.log.repeat_s * 1000)),
        begun: Instant::now(),
    });
    let (open, closed) = listener::open(&door, &config.central.bootstrap);
    let (listeners, _accepting) = open.into_iter().unzip();
    Kafka {
        door,
        listeners,
        closed,
        stop,
        _accepting,
    }
}

impl Kafka {
    /// Exchanges the addresses of the listeners with the other gateways, until the door stops.
    pub fn announce_by(&self, peering: &Peering) {
        let door = Arc::downgrade(&self.door);
        let send = peering.carry_listeners(Box::new(move |gateway, message| {
            if let Some(door) = door.upgrade() {
                door.brokers.hear(gateway, message);
            }
        }));
        let (door, listeners) = (self.door.clone(), self.listeners.clone());
        let announce = async move {
            let run = door.brokers.run(&door.site, &listeners, send);
            smol::future::or(run, listener::stopped(&door)).await;
        };
        smol::spawn(announce).detach();
    }

    /// The metrics of the door.
    pub fn figures(&self) -> Figures {
        Figures::of(&self.door)
    }

    /// Reads the certificates again, if their files changed.
    pub async fn reload_certificates(&self) {
        for tls in self.listeners.iter().filter_map(|one| one.tls().cloned()) {
            smol::unblock(move || tls.look()).await;
        }
    }

    /// Stops listening and closes every connection. Clients send again what was not answered.
    pub fn stop(&self) {
        self.stop.close();
    }
}

impl Door {
    /// Whether this gateway has all that the site had committed a moment ago. One that has just
    /// started, or whose link was down, must not tell a consumer that its offset does not exist.
    async fn is_caught_up(&self) -> bool {
        let caught_up = self.site.call::<()>(Call::CatchUp).await.is_ok();
        caught_up || self.site.lead().is_here && self.site.status().await.read_only
    }

    /// Whether to log this about a client now: once a minute.
    fn may_say(&self, client: &str, what: &'static str) -> bool {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        let now_ms = self.begun.elapsed().as_millis() as u64;
        said.may_say(now_ms, client.as_bytes(), what)
    }
}
