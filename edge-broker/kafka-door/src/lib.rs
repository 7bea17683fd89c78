//! Internal to edge-broker: the door for Kafka clients, which see the site as a cluster.
//!
//! ```text
//!  acceptor ─▶ connection ─▶ requests/<name> ─┬─ produce ─▶ Site::append ─▶ log
//!              budget, login  rights          ├─ fetch   ◀─ Site::read   ◀─ committed log
//!                                             └─ groups, transactions ─▶ Site::call ─▶ the leader
//! ```
//! Each gateway shows itself as the broker that leads every partition and coordinates every group.
//! The site does the rest, so no client hears of elections. Other gateways are listed only for
//! failover (`brokers`). The page for users is `docs/kafka-clients.md`.

mod acceptor;
mod brokers;
mod budget;
mod client;
mod connection;
mod copies;
mod error;
mod forward_rules;
mod listener;
mod metrics;
mod pattern;
mod presence;
mod read;
mod requests;
mod reserved;
mod settings;
mod socket;

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::{Live, background, lock, within};
use door::accounts::Accounts;
use door::departures::{Departure, Departures};
use door::limits::SaidLately;
use door::quota::QuotaChange;
use door::{BindError, Endpoint, ListenerPlan, Listeners, PendingConnections};
use edge_site::coordinator::Call;
use edge_site::{Marks, Site, TopicPartition};
use host::bind_failure::cannot_listen;
use host::failure::Failure;
use kafka_wire::protocol::ErrorCode;
use routes::Routes;
use sinks::archive::History;
use smol::channel::{Receiver, Sender};
use smol::future::Boxed;

use self::brokers::Brokers;
use self::budget::Budget;
use self::copies::Copies;
pub use self::forward_rules::ForwardRules;
pub use self::listener::Listener;
pub use self::metrics::Metrics;
pub use self::presence::KafkaClient;
use self::presence::Presence;
use self::settings::ListGateways;
pub use self::settings::{KafkaListener, KafkaSettings};

/// The id of a gateway that is a client's only broker. It is the same at every gateway, because a
/// virtual address may move from one to another.
const SOLE_BROKER_ID: i32 = 1;

/// Memory for the partitions of fetch sessions and long polls, of all clients together.
const SESSION_BYTES_MAX: usize = 16 << 20;

/// The total number of partitions beyond which clients can create no topics or partitions.
const PARTITIONS_MAX: usize = 10_000;

/// How long a request waits for a leader to prove that it still leads.
const PROOF_TIMEOUT: Duration = Duration::from_secs(5);

/// Everything that the connections share.
struct Door {
    site: Site,
    accounts: Arc<Accounts>,
    history: Arc<History>,
    config: Live<KafkaConfig>,
    /// Memory for requests until they are answered, for responses until they are sent, and for the
    /// partitions that consumers wait for. They are separate, so that producers block no consumer.
    requests: Budget,
    answers: Budget,
    fetch_sessions: Budget,
    /// The budget for partitions that clients are creating. Its unit is partitions, not bytes.
    creating: Budget,
    pending: PendingConnections,
    brokers: Brokers,
    connections: AtomicUsize,
    presence: Arc<Presence>,
    departures: Departures,
    /// Closed when the door stops.
    stopped: Receiver<()>,
    logged: Mutex<SaidLately>,
    copies: Copies,
    begun: Instant,
}

/// The running door.
pub struct Kafka {
    door: Arc<Door>,
    listeners: Arc<Listeners<Listener>>,
    /// The reasons why listeners could not be opened at the start.
    pub closed: Vec<Failure>,
    stop: Sender<()>,
}

/// New settings whose ports are already open. Dropping them leaves the door unchanged.
pub struct PreparedKafka {
    config: KafkaConfig,
    listeners: ListenerPlan<Listener>,
    /// The reasons why listeners stay closed on purpose.
    pub left_out: Vec<Failure>,
}

impl PreparedKafka {
    /// The new listeners that could not be opened. `commit` proceeds without them.
    pub fn failures(&self) -> impl Iterator<Item = (&Endpoint, &BindError)> {
        self.listeners.new_failures()
    }
}

/// The settings of the door, and the other parts of the gateway that it consults.
pub struct KafkaConfig {
    /// `[kafka]`
    pub settings: KafkaSettings,
    /// The routes, by which rights and settings of MQTT topics apply to Kafka clients.
    pub routes: Arc<Routes>,
    /// `mqtt.withhold_copies`
    pub withholds_copies: bool,
    /// Users and their rights.
    pub accounts: Arc<Accounts>,
    /// Stores a change of a quota.
    pub set_quota: SetQuota,
    /// Decides which new topics go to central.
    pub forward_rules: ForwardRules,
    /// `central.bootstrap`. No listener opens at one of these addresses.
    pub central: Vec<String>,
    /// `log.repeat_s`
    pub log_repeat_s: u64,
}

/// Stores new values for the quota with the given `Holder::key`, or returns why it could not.
pub type SetQuota = Box<dyn Fn(String, QuotaChange) -> Boxed<Result<(), String>> + Send + Sync>;

/// A callback that receives or sends an announcement of listeners. Its first argument is the other
/// gateway's store id.
pub type Announce = Box<dyn Fn(u64, &[u8]) + Send + Sync>;

/// Opens all listeners that can be opened. The gateway serves its devices even if none can.
pub fn start(config: KafkaConfig, site: &Site, history: Arc<History>) -> Kafka {
    let (stop, stopped) = smol::channel::bounded(1);
    let half = config.settings.in_flight_bytes_max / 2;
    let listeners = Arc::new(Listeners::new("kafka.listener"));
    let (plan, mut closed) = acceptor::bind(&listeners, &config);
    closed.extend((plan.failures()).map(|(_, error)| cannot_listen(error, "--kafka", 9092)));
    let door = Arc::new(Door {
        site: site.clone(),
        accounts: config.accounts.clone(),
        history,
        requests: Budget::new(half),
        answers: Budget::new(half),
        fetch_sessions: Budget::persistent(SESSION_BYTES_MAX, site),
        creating: Budget::new(PARTITIONS_MAX),
        pending: PendingConnections::default(),
        brokers: Brokers::default(),
        connections: AtomicUsize::new(0),
        presence: Arc::default(),
        departures: Departures::default(),
        stopped,
        logged: Mutex::new(SaidLately::new(config.log_repeat_s * 1000)),
        copies: Copies::default(),
        begun: Instant::now(),
        config: Live::new(config),
    });
    let kafka = Kafka {
        door,
        listeners,
        closed,
        stop,
    };
    kafka.listen(plan);
    kafka
}

impl Kafka {
    /// The listeners that are open.
    pub fn listeners(&self) -> Vec<Arc<Listener>> {
        self.listeners.settings()
    }

    /// Opens the listeners that new settings add. It may block.
    pub fn prepare(&self, config: KafkaConfig) -> PreparedKafka {
        let (listeners, left_out) = acceptor::bind(&self.listeners, &config);
        PreparedKafka {
            config,
            listeners,
            left_out,
        }
    }

    /// Switches to the settings that were prepared last. Connections end with their listener.
    pub fn commit(&self, prepared: PreparedKafka) {
        let (door, config) = (&self.door, prepared.config);
        let half = config.settings.in_flight_bytes_max / 2;
        door.requests.set_bytes_max(half);
        door.answers.set_bytes_max(half);
        lock(&door.logged).set_repeat_ms(config.log_repeat_s * 1000);
        door.config.set(config);
        self.listen(prepared.listeners);
    }

    /// Applies the current forwarding rules to the existing topics. If `before` is given, only the
    /// changes since then are applied.
    pub fn apply_forward_rules(&self, before: Option<ForwardRules>) -> smol::Task<()> {
        let rules = self.door.config.get().forward_rules.clone();
        background::spawn(rules.apply(self.door.site.clone(), before))
    }

    fn listen(&self, plan: ListenerPlan<Listener>) {
        self.listeners.commit(plan, |listener, socket| {
            let accept = acceptor::accept(self.door.clone(), listener, socket);
            self.door.site.spawn("kafka listener", accept)
        });
    }

    /// The receiver for the announcements of other gateways.
    pub fn announcement_receiver(&self) -> Announce {
        let door = Arc::downgrade(&self.door);
        Box::new(move |gateway, message| {
            if let Some(door) = door.upgrade() {
                door.brokers.handle_peer_message(gateway, message);
            }
        })
    }

    /// Announces the addresses of the listeners to the other gateways, until the door stops.
    pub fn announce_by(&self, send: Announce) {
        let (door, listeners) = (self.door.clone(), self.listeners.clone());
        let announce = async move {
            let run = door.brokers.run(&door.site, &listeners, send);
            smol::future::or(run, acceptor::stopped(&door)).await;
        };
        background::spawn(announce).detach();
    }

    /// The connections whose clients are logged in, in no order.
    pub fn clients(&self) -> Vec<KafkaClient> {
        self.door.presence.list()
    }

    /// Ends a period of the clients' [`door::rates`].
    pub fn turn_rates(&self) {
        self.door.presence.turn_rates();
    }

    /// The connections that ended or were refused lately, the newest first.
    pub fn departures(&self) -> Vec<Departure> {
        self.door.departures.newest()
    }

    /// The metrics of the door.
    pub fn metrics(&self) -> Metrics {
        Metrics::of(&self.door)
    }

    /// Reads the certificates again, if their files changed.
    pub async fn reload_certificates(&self) {
        for tls in self.listeners().iter().filter_map(|one| one.tls().cloned()) {
            background::unblock(move || tls.look()).await;
        }
    }

    /// Stops listening and closes every connection. Clients send again what was not answered.
    pub fn stop(&self) {
        self.stop.close();
        self.listeners.close();
    }
}

impl Door {
    /// Whether this gateway has all that the site had committed a moment ago. One that has just
    /// started, or whose link was down, must not tell a consumer that its offset does not exist.
    async fn is_caught_up(&self) -> bool {
        let site = &self.site;
        let answers_itself = site.lead().is_here;
        if site.call::<()>(Call::CatchUp).await.is_err() {
            return site.lead().is_here && site.status().await.read_only;
        }
        if !answers_itself || site.is_on_its_own() {
            return true;
        }
        // A leader that was paused or cut off may not know yet that it has a successor.
        let has_missed_nothing = site.await_deliverable(u64::MAX);
        within(PROOF_TIMEOUT, has_missed_nothing).await.is_some()
    }

    /// Whether the ends of this gateway's partitions may be told to clients. An end that is too
    /// early would make old records look new.
    async fn knows_ends(&self) -> bool {
        self.is_caught_up().await || self.site.is_on_its_own()
    }

    fn marks(&self, tp: TopicPartition) -> Result<Marks, ErrorCode> {
        let marks = self.site.marks(tp);
        marks.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }

    /// The first offset that consumers can read, in the log or in an archive.
    async fn start(&self, tp: TopicPartition, marks: Marks) -> Result<i64, ErrorCode> {
        let start = self.history.start(tp, marks.start).await;
        start.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)
    }

    /// Whether this message about a client may be logged now. Each is logged at most once per
    /// `log.repeat_s`.
    fn should_log(&self, client: &str, what: &'static str) -> bool {
        let mut logged = lock(&self.logged);
        let now_ms = self.begun.elapsed().as_millis() as u64;
        logged.may_say(now_ms, client.as_bytes(), what)
    }
}
