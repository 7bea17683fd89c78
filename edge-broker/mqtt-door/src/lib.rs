//! The MQTT door of the gateway: devices and local applications speak MQTT 3.1, 3.1.1 and 5 here.
//!
//! ```text
//!  listener ─▶ connection ─▶ codec ─▶ protocol ─▶ router ─▶ Site::append ─▶ log
//!               ▲   ▲                                                        │
//!               │   └── acknowledgements, in order ◀─────────────────────────┤ committed
//!               └── subscription ◀─┬── delivery ◀────────────────────────────┘
//!                                  └── qos0, at once, from memory
//! ```
//!
//! `session` and `retained` hold what outlives a connection, and `cluster` moves sessions between
//! gateways. `hub` owns the shared state.
//!
//! Nothing is acknowledged before its ticket resolves. This package never writes a file and leaves
//! durability, topics and offsets to `edge-site`.

mod admin;
mod cluster;
#[allow(
    missing_docs,
    reason = "packets and their fields have the names of the standard"
)]
pub mod codec;
mod config;
mod connection;
mod delivery;
mod digest;
mod disk;
mod error;
mod hub;
mod listener;
mod local;
pub mod message;
mod metrics;
mod order;
mod payloads;
mod places;
mod poll;
mod position;
mod presence;
mod protocol;
mod publish;
mod qos0;
mod queue;
mod read_ahead;
mod reload;
mod repeats;
mod retained;
mod router;
mod separation;
mod session;
mod spool;
mod subscription;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::{background, lock, within};
use bytes::Bytes;
use door::Listeners;
use edge_site::{Refused, Site, TopicError};
use smol::Task;
use smol::channel::{Receiver, Sender};
use smol::future::Boxed;
use smol::stream::StreamExt;

pub use admin::{ClientOrder, Concerned, Listed, StoredMessage, TakenOver};
pub use config::{BrokerConfig, ListenerConfig, MqttConfig, NotPermitted, WhenDiskFails};
pub use door::Anonymous;
pub use error::StartError;
pub use listener::ClientDoor;
pub use local::{LocalBroker, RetainedEntry, RetainedTopics};
pub use message::command::command_record;
pub use metrics::{AckTimes, BrokerStats, MqttCounts};
pub use presence::{OfflineReason, Online};
pub use publish::Published;
pub use publish::numbered::{Ends, InFlightAppend, Numbered, Numbers};
pub use reload::PreparedBroker;
pub use retained::{Moment, RetainedContent, RetainedInfo};
pub use router::{RouteFallback, cause_of};
pub use routes::{MqttTopics, RouteConfig, RouteSetting, Routes};
pub use session::clients::ClientInfo;
pub use session::{SessionInfo, SessionState};
pub use subscription::SubscriptionInfo;

use cluster::release_missed;
use codec::packet::{Publish, PublishProperties, QoS, Will};
use delivery::waiting;
use hub::Hub;
use publish::birth::repeat_births;
use publish::without_disk::{watch_disk, write_retained};

/// The running door, which is the MQTT broker of the gateway.
pub struct Broker {
    hub: Arc<Hub>,
    listeners: Listeners<ClientDoor>,
    gate: Arc<listener::Gate>,
    /// The background tasks, which are cancelled when dropped.
    housekeeping: Mutex<Vec<Task<()>>>,
    /// Publishes presence. It outlasts the connections.
    presence: Mutex<Option<Task<()>>>,
    /// A sender of which each connection holds a clone. This one is dropped when the door stops.
    alive: Mutex<Option<Sender<()>>>,
    /// Closes when the last connection is gone.
    all_gone: Receiver<()>,
    _dispatcher: Task<()>,
}

/// The `mqtt.client_id` of messages that no client sent.
const OWN_CLIENT_ID: &[u8] = b"edge-broker";

/// How long a stopping door waits for its connections.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a stopping door then waits until the last presence messages are stored.
const PRESENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long clients wait at the start for the shared scan of the log. After that, each client reads
/// its own backlog.
const BACKLOG_SCAN_TIMEOUT: Duration = Duration::from_secs(1);

/// How long clients wait at the start until the spool is dispatched. A subscription that is made
/// before that gets the rest of the spool like new messages.
const SPOOL_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens the listeners and starts serving on smol's global executor.
///
/// Before the first connection is accepted, the routes are validated, their topics are created
/// where possible, and the retained messages are indexed.
pub async fn start(config: BrokerConfig, site: Site) -> Result<Broker, StartError> {
    boxed_start(config, site).await
}

/// A future and the tasks it spawns are compiled in the crate that polls it. Boxing it here gives
/// the connections this crate's optimisation level instead of the binary's lower one.
#[inline(never)]
fn boxed_start(config: BrokerConfig, site: Site) -> Boxed<Result<Broker, StartError>> {
    Box::pin(open(config, site))
}

async fn open(config: BrokerConfig, site: Site) -> Result<Broker, StartError> {
    let routes = reload::routes_of(&config)?;
    let listeners = Listeners::new("mqtt.listener");
    let gate = Arc::new(listener::Gate::new(&config.mqtt));
    let bound = listener::bind(&listeners, &config.mqtt, &gate).with_all_addresses()?;
    for (_, failed) in bound.failures() {
        let (path, error) = (&failed.address, &failed.error);
        log::error!("mqtt.listener.socket {path}: {error}; no client connects there");
    }
    let hub = Arc::new(Hub::new(config, routes.clone(), site));
    create_topics(&hub, routes).await;
    let (dispatcher, committed) = restore(&hub).await;
    let (alive, all_gone) = smol::channel::bounded(1);
    let broker = Broker {
        housekeeping: Mutex::new(background(&hub, committed)),
        presence: Mutex::new(Some(
            hub.spawn("presence", publish::presence::run(hub.clone())),
        )),
        hub,
        listeners,
        gate,
        alive: Mutex::new(Some(alive)),
        all_gone,
        _dispatcher: dispatcher,
    };
    broker.listen(bound);
    Ok(broker)
}

/// Restores sessions, wills and retained messages, and starts the dispatcher after the last frame.
async fn restore(hub: &Arc<Hub>) -> (Task<()>, u64) {
    // The dispatcher gets all frames from here on, even those committed while the index loads.
    let frames = hub.site.frames(None).read_committed();
    let committed = frames.next_index().saturating_sub(1);
    hub.site.pass_missed(committed);
    hub.spool.note_logged(hub.spool.committed().await);
    let awaiting_retained = hub.sessions.load(committed).await;
    hub.wills.load_at_start().await;
    let spool_dispatched = Arc::new(base::Signal::default());
    let dispatcher = delivery::dispatcher::run(hub.clone(), frames, spool_dispatched.clone());
    let dispatcher = hub.spawn("dispatcher", dispatcher);
    hub.retained.load(committed, awaiting_retained).await;
    within(
        BACKLOG_SCAN_TIMEOUT,
        hub.sessions.scan_recent_backlogs(committed),
    )
    .await;
    within(SPOOL_TIMEOUT, spool_dispatched.given()).await;
    (dispatcher, committed)
}

impl BrokerConfig {
    /// Returns the errors in routes and listeners, each with its key and the allowed values.
    pub fn problems(&self) -> Vec<StartError> {
        let routes = Routes::problems(&self.routes).into_iter();
        let all = routes.map(Into::into).chain(self.mqtt.problems());
        all.chain(self.check_presence().err()).collect()
    }

    fn check_presence(&self) -> Result<(), StartError> {
        let topic = format!("{:?}", self.mqtt.presence_topic);
        let policy = presence::Policy::of(&self.mqtt, &self.site_name);
        (policy.map(drop)).map_err(|it| StartError::config("mqtt.presence_topic", it, topic))
    }
}

/// Spawns the background tasks.
fn background(hub: &Arc<Hub>, committed: u64) -> Vec<Task<()>> {
    let shared = hub.clone();
    let release = async move { shared.sequencer.release_overdue().await };
    let retained = hub.retained.clone();
    let maintain = async move { retained.maintain().await };
    let shared = hub.clone();
    let check_groups = async move { shared.sessions.check_idle_groups().await };
    let housekeeping = run_housekeeping(hub.clone());
    let scan = scan_backlogs(hub.clone(), committed);
    let write = write_retained(hub.clone());
    vec![
        hub.spawn("housekeeping of the MQTT door", housekeeping),
        hub.spawn("upkeep of indexes", hub.history.clone().maintain()),
        hub.spawn("delivery of messages that waited", release),
        hub.spawn("upkeep of retained messages", maintain),
        hub.spawn("counting of waiting messages", scan),
        hub.spawn("watch over the disk", watch_disk(hub.clone())),
        hub.spawn("late writes of retained messages", write),
        hub.spawn("search for old messages", waiting::run(hub.clone())),
        hub.spawn("moves of sessions", cluster::follow(hub.clone())),
        hub.spawn("check of sessions", cluster::reconcile(hub.clone())),
        hub.spawn("release of missed frames", release_missed(hub.clone())),
        hub.spawn("check of shared subscriptions", check_groups),
        hub.spawn("repeat of births", repeat_births(hub.clone())),
        hub.spawn("founding of a site", cluster::announce(hub.clone())),
    ]
}

/// Creates the topics that the routes name. A failure does not prevent the start, and is retried
/// with the topic's first message.
///
/// In a site, existing topics get only the changes since the routes `before`, because the other
/// gateways may have other routes.
async fn create_topics(hub: &Arc<Hub>, before: Arc<Routes>) {
    let is_shared = hub.site.has_peers();
    let hub = hub.clone();
    let created = async move {
        if is_shared {
            base::spawn(cluster::create_topics(hub.clone())).detach();
        }
        prepare_topics(hub, is_shared.then_some(before)).await;
    };
    match is_shared {
        // Only a leader makes topics, and the door does not wait for one.
        true => base::spawn(created).detach(),
        false => created.await,
    }
}

async fn prepare_topics(hub: Arc<Hub>, before: Option<Arc<Routes>>) {
    for name in hub.router.routes().fixed_topics() {
        let mut prepared = hub.router.prepare_topic(name, before.as_deref()).await;
        while matches!(prepared, Err(TopicError::Refused(Refused::NoLeader))) {
            prepared = hub.router.prepare_topic(name, before.as_deref()).await;
        }
        if let Err(error) = prepared {
            log::warn!("topic {name}, which a route needs, does not exist yet: {error}");
        }
    }
}

/// Counts the backlog of clients that were lagging far behind.
async fn scan_backlogs(hub: Arc<Hub>, committed: u64) {
    hub.sessions.scan_older_backlogs(committed).await;
    hub.sessions.run_counts().await;
}

/// Once a second, records shed messages in the ledger, publishes delayed wills that are due, and
/// expires sessions.
async fn run_housekeeping(hub: Arc<Hub>) {
    let accounts = &hub.accounts;
    let mut version = accounts.version();
    let mut detector = cluster::FailureDetector::default();
    for second in 0..=u64::MAX {
        let interval_s = hub.config.get().mqtt.sys_interval_s;
        if interval_s > 0 && second.is_multiple_of(interval_s) {
            let (now_ms, stats) = (hub.monitor.now_ms(), hub.stats());
            hub.sys.refresh(now_ms, &stats, &hub.subscriptions);
        }
        base::tick::next().await;
        let version_now = accounts.version();
        if version_now != version {
            version = version_now;
            hub.clients.notify_changed();
        }
        hub.router.report_shed().await;
        hub.expiry.watch(&hub.monitor);
        hub.relay.release();
        let site_ahead_ms =
            (hub.site.has_peers()).then(|| hub.retained.site_ms() - base::wall_ms());
        let is_disk_failing = hub.disk.is_failing() || !hub.site.has_space();
        (hub.history.early()).tick(is_disk_failing, site_ahead_ms.unwrap_or(0));
        hub.subscriptions.forget_settled();
        hub.sessions.follow_early_deliveries().await;
        hub.sessions.note_receipts(&hub.spool).await;
        cluster::detect_failed_gateways(&hub, &mut detector);
        let mut wills = hub.wills.take_due(&hub.sessions);
        wills.extend(hub.sessions.tick());
        for (client_id, will) in wills {
            base::spawn(send_due_will(hub.clone(), client_id, will)).detach();
        }
        let deferred = cluster::send_deferred_wills(&hub, false);
        deferred.into_iter().for_each(Task::detach);
        publish::correction::correct_subscribers(&hub);
    }
}

async fn send_due_will(hub: Arc<Hub>, client_id: Bytes, will: Will) {
    let view = hub.sessions.view(&client_id).await;
    match view.foreign().is_some_and(|found| found.gateway != 0) {
        true => hub.wills.forget(&client_id),
        false if hub.clients.is_served(&client_id) => {}
        false => publish::send_will(&hub, will, &client_id).await,
    }
}

impl Broker {
    /// The bound addresses with their actual ports, each with its policy for anonymous clients.
    /// HTTP listeners come last, because callers connect to the first address with MQTT.
    pub fn addresses(&self) -> Vec<(SocketAddr, Anonymous)> {
        let all = self.open_doors();
        let speaking = |is_http| all.iter().filter(move |door| door.is_http == is_http);
        let doors = speaking(false).chain(speaking(true));
        let addresses = doors.filter_map(|door| Some((door.address?, door.anonymous)));
        addresses.collect()
    }

    /// The listeners that are currently open.
    pub fn open_doors(&self) -> Vec<ClientDoor> {
        let doors = self.listeners.settings().into_iter();
        doors.map(Arc::unwrap_or_clone).collect()
    }

    /// Reloads the certificates that have changed, without affecting existing connections.
    pub async fn reload_certificates(&self) {
        for door in self.open_doors() {
            if let Some(tls) = door.tls().cloned() {
                background::unblock(move || tls.look()).await;
            }
        }
    }

    /// Returns the current statistics.
    pub fn stats(&self) -> BrokerStats {
        self.hub.stats()
    }

    /// The times from PUBLISH to PUBACK since the start.
    pub fn ack_times(&self) -> AckTimes {
        lock(&self.hub.monitor.counters.pubacks).1
    }

    /// The number of refusals that each setting has caused since startup, by key.
    pub fn limits_reached(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.hub.monitor.counters.limits).clone()
    }

    /// The counters for `status` and `/metrics`.
    pub fn counts(&self) -> MqttCounts {
        self.hub.monitor.counters.counts()
    }

    /// The value that the routes give to a topic's setting, or `None` if the topic decides.
    pub fn route_setting(&self, topic: &str, setting: &str) -> Option<RouteSetting> {
        self.hub.router.routes().setting(topic, setting)
    }

    /// The routes at the time of a frame. They give the records of Kafka clients their MQTT topics.
    pub fn routes_at(&self, frame: u64) -> Arc<Routes> {
        self.hub.router.routes_at(frame)
    }

    /// The present routes, also after a reload.
    pub fn routes_now(&self) -> routes::RoutesNow {
        let hub = self.hub.clone();
        Arc::new(move || hub.router.routes())
    }

    /// The reader of stored messages and last values.
    pub fn history(&self) -> &history::History {
        &self.hub.history
    }

    /// The retained messages that the log lacks. An empty one has cleared its topic.
    pub fn retained_in_memory(&self) -> Vec<Arc<message::Message>> {
        self.hub.retained.index().values_in_memory()
    }

    /// The routes whose messages went to the built-in route since the routes last changed.
    pub fn route_fallbacks(&self) -> Vec<RouteFallback> {
        self.hub.router.fallbacks()
    }

    /// Filters of the MQTT topics that routes may put into a topic; none if no route leads there.
    pub fn filters_of(&self, topic: &str) -> Vec<Bytes> {
        self.hub.router.routes().filters_into(topic)
    }

    /// Settings that a topic starts with when its route creates it; none if no route leads there.
    pub fn route_settings(&self, topic: &str) -> Option<BTreeMap<String, String>> {
        self.hub.router.routes().initial_settings(topic)
    }

    /// Sets, once, the callback that sends QoS 0 messages to another gateway of the site, named by
    /// its store id. `send` returns false if the link is slow, and the message is then counted as
    /// lost.
    ///
    /// `send` must not block. A message has at most 64 KiB and need not arrive. The receiving
    /// gateway passes it to `handle_live_message`.
    pub fn set_live_sender(&self, send: impl Fn(u64, Bytes) -> bool + Send + Sync + 'static) {
        let outcome = self.hub.relay.forwarder.set(Box::new(send));
        debug_assert!(outcome.is_ok(), "the sender is set only once");
    }

    /// Handles a QoS 0 message from another gateway. Each gateway's messages arrive in order.
    pub fn handle_live_message(&self, message: Bytes) {
        self.hub.relay.handle_relayed(message);
    }

    /// The handle for a bridge to another broker.
    pub fn local_broker(&self) -> LocalBroker {
        LocalBroker::new(self.hub.clone())
    }

    /// The present value of `mqtt.packet_bytes_max`.
    pub fn packet_bytes_max(&self) -> usize {
        self.hub.config.get().mqtt.packet_bytes_max
    }

    /// Returns a function that gives the size up to which a topic's `max.message.bytes` grows. It
    /// follows a reload.
    pub fn grown_limit(&self) -> impl Fn(&edge_site::TopicConfig) -> u32 + Send + Sync + use<> {
        let hub = self.hub.clone();
        move |config| routes::grown_limit(config, hub.config.get().mqtt.packet_bytes_max)
    }

    /// Stores a QoS 1 message as if a client had published it; returns when it is stored.
    ///
    /// The routes decide where it goes. If the future is dropped, it may or may not be stored.
    pub async fn publish(
        &self,
        mqtt_topic: &str,
        payload: Bytes,
        user: Vec<(Bytes, Bytes)>,
        retain: bool,
    ) -> Result<Published, TopicError> {
        let is_invalid = codec::topic::check_name(mqtt_topic.as_bytes()).is_err();
        let is_refused = self.hub.config.get().mqtt.refuse_control_characters
            && !codec::text::is_accepted(mqtt_topic.as_bytes());
        let is_refused = is_refused || self.is_presence_topic(mqtt_topic);
        if is_invalid || is_refused || mqtt_topic.len() > usize::from(u16::MAX) {
            return Err(TopicError::InvalidName(mqtt_topic.to_owned()));
        }
        let properties = PublishProperties {
            user,
            ..PublishProperties::default()
        };
        let publish = Publish {
            qos: QoS::AtLeastOnce,
            retain,
            topic: Bytes::copy_from_slice(mqtt_topic.as_bytes()),
            payload,
            properties: Some(Box::new(properties)),
            ..Publish::default()
        };
        publish::store(&self.hub, &publish, &Bytes::from_static(OWN_CLIENT_ID)).await
    }

    /// Whether an MQTT topic is one of presence, to which only the gateway publishes.
    pub fn is_presence_topic(&self, mqtt_topic: &str) -> bool {
        self.hub.presence.reserves(mqtt_topic.as_bytes())
    }

    /// Marks a `firmware-client` device as online, if presence is enabled for it. Call this
    /// periodically, because a reload may change the settings.
    pub fn follow_presence(&self, online: &mut Option<Box<Online>>, device: &str) {
        let presence = &self.hub.presence;
        presence.follow(online, presence::Door::Device, device.as_bytes(), None);
    }

    /// Returns the limiting setting if the index of retained messages is full.
    pub fn retained_full_by(&self) -> Option<&'static str> {
        self.hub.retained.limiting_setting()
    }

    /// What the MQTT door does while the disk takes nothing, or `None` in a site, where it waits.
    pub fn when_disk_fails(&self) -> Option<WhenDiskFails> {
        let is_single = !self.hub.site.is_founded();
        is_single.then(|| self.hub.config.get().mqtt.when_disk_fails)
    }

    /// The message that is retained for an MQTT topic.
    pub async fn retained_message(&self, topic: &str) -> Option<Arc<message::Message>> {
        let found = self.hub.retained.lookup(topic.as_bytes(), &self.hub.expiry);
        found.await.ok()?
    }

    /// Submits the messages of one device to the site in order, and waits if the queue is full.
    /// Its rights also apply to the keys that it chose. After a pause of `pause_ms` since its last
    /// answer, it shares a commit with other senders, as an MQTT client does.
    ///
    /// Submit more only after these are stored, or the log could have later sequence numbers
    /// without earlier ones. With `in_log`, the outcome has their offsets, even if that means
    /// waiting for a leader. If the future is dropped, none of them is stored.
    pub async fn append_numbered(
        &self,
        pause_ms: u64,
        numbers: &Numbers,
        rights: &door::rights::Rights,
        messages: Vec<Numbered>,
        in_log: bool,
    ) -> Result<InFlightAppend, Refused> {
        let urgency = if pause_ms >= connection::UNHURRIED_MS {
            edge_site::Urgency::Unhurried
        } else {
            edge_site::Urgency::Hurried
        };
        publish::numbered::append(&self.hub, numbers, rights, messages, in_log, urgency).await
    }

    /// Stops accepting, acknowledges what is stored, closes every connection. Idempotent.
    ///
    /// Takes five seconds at most. Safe to drop midway; connections then end on their own.
    pub async fn stop(&self) {
        let doors = self.open_doors();
        lock(&self.housekeeping).clear();
        lock(&self.alive).take();
        self.hub.clients.stop();
        self.listeners.close();
        doors.iter().for_each(|door| door.pending().clear());
        // Nothing is ever sent on this channel. It closes when the last connection has ended.
        within(STOP_TIMEOUT, self.all_gone.recv()).await;
        let wills = smol::stream::iter(cluster::send_deferred_wills(&self.hub, true));
        within(STOP_TIMEOUT, wills.then(|sent| sent).last()).await;
        self.hub.presence.change(presence::Table::handle_stop);
        let presence = lock(&self.presence).take();
        if let Some(presence) = presence {
            within(PRESENCE_TIMEOUT, presence).await;
        }
        within(BACKLOG_SCAN_TIMEOUT, self.hub.sessions.count_unread()).await;
        self.hub.sessions.note_last_positions();
        self.hub.router.report_shed().await;
    }
}

#[cfg(test)]
mod tests;
