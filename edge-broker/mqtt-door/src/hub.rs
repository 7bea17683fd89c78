//! The state that all connections share. Each part has a module and a lock of its own.
//!
//! ```text
//! clients         connected clients, one connection for each id
//! sessions        sessions that outlive their connection
//! wills           wills of clients, which survive a power cut
//! presence        which clients are online, and what the log says about that
//! relay           QoS 0 messages between the gateways of a site
//! sequencer       QoS 0 messages that wait for earlier ones of their topic
//! subscriptions   subscriptions by filter, and the mailboxes of their sessions
//! retained        the last message of each topic
//! router          the targets of messages in the log, and counts of lost ones
//! spool           messages that wait for the log, for subscribers at this gateway
//! expiry          the clock by which messages expire
//! sys             metrics as messages, under $SYS
//! disk            whether the disk takes nothing
//! history         stored messages and last values, for all readers of the gateway
//! monitor         counters, and throttling of log messages
//! ```
//!
//! A part may depend on those listed below it, and none depends on this module. Locks are held
//! briefly, and never across an await or while a client's bytes are parsed.

use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};

use base::Live;
use door::accounts::Accounts;
use edge_site::{AppendRequest, Site, Ticket, TryAppendError, Urgency};
use history::History;
use routes::Routes;
use smol::lock::Semaphore;

use crate::config::BrokerConfig;
use crate::disk::DiskState;
use crate::message::expiry::Expiry;
use crate::metrics::{BrokerStats, Monitor};
use crate::places::Places;
use crate::presence::{Policy, Presence};
use crate::qos0::Sequencer;
use crate::qos0::early::EarlyValues;
use crate::qos0::relay::Relay;
use crate::read_ahead::ReadRequests;
use crate::repeats::SearchRequests;
use crate::retained::Retained;
use crate::router::Router;
use crate::session::SessionStore;
use crate::session::clients::Clients;
use crate::session::will::Wills;
use crate::spool::Spool;
use crate::subscription::Subscriptions;
use crate::subscription::sys::Sys;

/// How many sessions may read the log at the same time. A read can return a large message, which is
/// charged to the memory budget only afterwards.
const READS_MAX: usize = 4;

/// How many subscriptions to `$history` and `$last` run at once. Each reads the log by itself.
const REPLAYS_MAX: usize = 256;
/// How many HTTP requests for history or last values are answered at once.
const ANSWERS_MAX: usize = 16;

/// The state shared by all connections.
pub(crate) struct Hub {
    pub(crate) site: Site,
    pub(crate) config: Live<BrokerConfig>,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) disk: DiskState,
    pub(crate) expiry: Expiry,
    pub(crate) router: Arc<Router>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) subscriptions: Arc<Subscriptions>,
    pub(crate) retained: Arc<Retained>,
    pub(crate) spool: Arc<Spool>,
    pub(crate) sessions: SessionStore,
    pub(crate) wills: Wills,
    pub(crate) presence: Arc<Presence>,
    pub(crate) relay: Arc<Relay>,
    pub(crate) sequencer: Sequencer,
    pub(crate) sys: Sys,
    pub(crate) history: History,
    /// The places for subscriptions to history or last values, and for such requests by HTTP.
    pub(crate) replays: Places,
    pub(crate) answers: Places,
    pub(crate) requests: ReadRequests,
    pub(crate) searches: Mutex<SearchRequests>,
    pub(crate) stall_hold: door::stall::Hold,
    read_turns: Arc<Semaphore>,
    submit: Waker,
}

/// Submits the deferred appends when it is woken.
struct Submit(Site);

impl Wake for Submit {
    fn wake(self: Arc<Self>) {
        self.0.submit_deferred();
    }
}

impl Hub {
    pub(crate) fn new(config: BrokerConfig, routes: Arc<Routes>, site: Site) -> Hub {
        let monitor = Arc::new(Monitor::new(&config));
        let router = Arc::new(Router::new(site.clone(), routes, monitor.clone()));
        let clients = Clients::new(site.clone(), monitor.clone(), config.mqtt.connections_max);
        let spool = Arc::new(Spool::new(site.clone()));
        let subscriptions = Subscriptions::new(site.clone(), router.clone(), spool.clone());
        let subscriptions = Arc::new(subscriptions);
        let bytes_max = config.mqtt.retained_index_bytes_max;
        let retained = Retained::new(site.clone(), monitor.clone(), spool.clone(), bytes_max);
        let retained = Arc::new(retained);
        let sessions = SessionStore::new(&site, &monitor, &router, &subscriptions, &config.mqtt);
        let wills = Wills::new(&site, &monitor, &sessions.claims, &retained);
        let current = router.clone();
        let history = History::new(site.clone(), Arc::new(move || current.routes()));
        let early = EarlyValues::new(&history, &spool);
        let relay = Arc::new(Relay::new(&site, &monitor, &router, &subscriptions, &early));
        let sequencer = Sequencer::new(&site, &monitor, &subscriptions, &retained, &relay, early);
        let hub = Hub {
            presence: Arc::new(Presence::new(monitor.clone())),
            submit: Arc::new(Submit(site.clone())).into(),
            disk: DiskState::new(site.clone(), &config.mqtt),
            history,
            replays: Places::new(REPLAYS_MAX),
            answers: Places::new(ANSWERS_MAX),
            stall_hold: door::stall::Hold::default(),
            site,
            accounts: config.accounts.clone(),
            config: Live::new(config),
            expiry: Expiry::new(&monitor),
            monitor,
            router,
            clients: Arc::new(clients),
            subscriptions,
            retained,
            spool,
            sessions,
            wills,
            relay,
            sequencer,
            sys: Sys::default(),
            requests: ReadRequests::default(),
            searches: Mutex::default(),
            read_turns: Arc::new(Semaphore::new(READS_MAX)),
        };
        hub.set_presence(&hub.config.get());
        hub
    }

    /// Applies the presence settings, which were checked before.
    fn set_presence(&self, config: &BrokerConfig) {
        let policy = Policy::of(&config.mqtt, &config.site_name).ok().flatten();
        self.accounts.reserve(policy.as_ref().map(Policy::filter));
        self.presence.set_policy(policy);
    }

    /// Applies a new configuration, and wakes the connections so that they apply it too.
    pub(crate) fn set_config(&self, config: BrokerConfig, routes: Arc<Routes>) {
        let (old, mqtt) = (self.config.get(), &config.mqtt);
        if old.routes != config.routes
            || old.mqtt.withhold_misrouted != mqtt.withhold_misrouted
            || old.withholds_unjudged_copies != config.withholds_unjudged_copies
        {
            self.router.set_routes(routes);
        }
        self.monitor.set_config(&config);
        self.clients.set_count_max(mqtt.connections_max);
        self.retained.set_bytes_max(mqtt.retained_index_bytes_max);
        self.sessions.limits.set(mqtt);
        self.disk.configure(mqtt);
        self.set_presence(&config);
        self.config.set(config);
        self.clients.notify_changed();
    }

    /// Submits a request. The site gets it with those of the other connections in this turn.
    pub(crate) fn try_append(
        &self,
        request: AppendRequest,
        urgency: Urgency,
    ) -> Result<Ticket, TryAppendError> {
        let ticket = self.site.try_append_deferred(request, urgency);
        base::wake_after_turn(&self.submit);
        ticket
    }

    /// Has the relaxed appends committed without their usual delay. An empty append does that. If
    /// it is refused, they are committed no later than otherwise.
    pub(crate) fn request_commit(&self) {
        drop(self.try_append(AppendRequest::changes([]), Urgency::Unhurried));
    }

    /// Runs a session's read of the log when its turn comes. The read is a task of its own, because
    /// a session does not poll it while its client takes nothing, and must not keep the turn.
    pub(crate) fn read_in_turn<T: Send + 'static>(
        &self,
        read: impl Future<Output = T> + Send + 'static,
    ) -> smol::Task<T> {
        let turns = self.read_turns.clone();
        base::background::spawn(async move {
            let _turn = turns.acquire().await;
            read.await
        })
    }

    /// Spawns a task that is vital to the gateway on the connections' thread.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> smol::Task<()> {
        base::spawn(self.site.vital(name, work))
    }

    /// Returns the current statistics.
    pub(crate) fn stats(&self) -> BrokerStats {
        let (sessions, sessions_away) = self.sessions.counts();
        BrokerStats {
            connected: self.clients.len() as u64,
            subscriptions: self.subscriptions.len() as u64,
            retained: self.retained.index().message_count as u64,
            sessions,
            sessions_away,
            ..self.monitor.counters.snapshot()
        }
    }
}
