//! Drives the I/O of the `Forwarder` state machine (the *core*). It executes the core's outputs as
//! log reads, requests and cursor updates, and feeds the results back.
//!
//! One task runs the main loop. Log reads, the control query in flight and each broker link run as
//! separate tasks that report back with an [`Event`]. All queues are bounded, and the core never
//! has more in flight than they can hold.
//!
//! In a site of several gateways, only the leader forwards. Each term gets a new core, which starts
//! from the offsets and plans stored in the log. A *plan* lists a partition's batches before they
//! are sent, so that the next leader can avoid duplicating them.

mod notes;
mod perhaps_twice;
mod term;
mod work;

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use door::within;
use door::{background, wall_ms};
use edge_site::{
    ClockTrust, Cursor, CursorChanges, Held, Priority, Site, TopicPartition, TopicTable,
};
use smol::{
    Task,
    channel::{Receiver, Sender, bounded},
    lock::Mutex as AsyncMutex,
};
use uplink::{Guard, Label, Meter, Report, clock::ServerClock, resend::Gate};

use self::perhaps_twice::DuplicateCount;
use crate::{
    config::{CentralConfig, Delivery},
    connection::Dialer,
    control::ControlLink,
    event::Event,
    forwarder::{
        Forwarder,
        types::{Accepts, Class, LinkId, LocalTopic, Ms, Settings},
    },
    mapping::TopicTemplate,
    packing::PackThread,
    producer::Request,
    status::{CentralStatus, LinkStatus},
};

/// How long a producer id may stay idle. Brokers expire idle producers after a day by default, but
/// some are set to less.
const PRODUCER_IDLE_MS: Ms = 600_000;
/// Kafka uplinks share one memory budget. Each may always use the budget divided by this number,
/// whatever the others hold.
const GUARANTEED_MEMORY_DIVISOR: usize = 4;
/// The capacity of the event queue to the main loop. Senders wait while it is full.
const EVENTS_MAX: usize = 256;
/// How long `stop` waits for answers in flight.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// Gives the size to which the gateway raises a topic's `max.message.bytes` for a large message.
pub(crate) type GrownLimit = Box<dyn Fn(&edge_site::TopicConfig) -> u32 + Send + Sync>;

/// State shared by the uplink's handle and the main loop.
pub(crate) struct Shared {
    label: Label,
    core: Mutex<Forwarder>,
    /// The count of records that may have reached central twice.
    perhaps_twice: Mutex<DuplicateCount>,
    meter: Arc<Meter>,
    pub dialer: Dialer,
    pub clock: Arc<ServerClock>,
    pub grown_limit: GrownLimit,
    started: Instant,
    configured: bool,
    link_bytes_max: u64,
    pub guard: Guard,
    /// Holds new records of a partition back while older ones are sent again.
    pub gate: Gate,
}

impl Shared {
    fn new(label: Label, config: &CentralConfig) -> Self {
        let core = Forwarder::new(settings(&label, config), fastrand::u64(..), 0);
        let meter = Arc::<Meter>::default();
        Self {
            dialer: Dialer::new(label.clone(), config, meter.clone()),
            clock: Arc::default(),
            grown_limit: Box::new(|config| config.max_message_bytes),
            label,
            core: Mutex::new(core),
            perhaps_twice: Mutex::default(),
            meter,
            started: Instant::now(),
            configured: !config.bootstrap.is_empty(),
            link_bytes_max: (config.link_gb_per_month_max * 1e9) as u64,
            guard: Guard::default(),
            gate: Gate::default(),
        }
    }

    fn now(&self) -> Ms {
        self.started.elapsed().as_millis() as Ms
    }

    fn core(&self) -> MutexGuard<'_, Forwarder> {
        door::lock(&self.core)
    }

    pub fn is_configured(&self) -> bool {
        self.configured
    }

    /// The status, with the guarantee and further alarms.
    pub fn report(&self) -> Report {
        let mut report = Report::new(self.status());
        let core = self.core();
        report.alarms = core.alarms(self.now());
        report.blocked = core.blocked();
        report.exactly_once = core.is_exactly_once();
        let counted = door::lock(&self.perhaps_twice);
        report.perhaps_twice = counted.records;
        report.alarms.extend(counted.alarm(&self.label, self.now()));
        report
    }

    /// A snapshot for `status` and the metrics.
    pub fn status(&self) -> CentralStatus {
        let core = self.core();
        // Read the time after locking the core, so that none of its timestamps is later.
        let now = self.now();
        let (reachable, since_ms, failure) = core.reachability(now);
        let panicked = self.guard.failure(&self.label);
        let reachable = reachable && panicked.is_none();
        let failure = panicked.or(failure);
        CentralStatus {
            configured: self.configured,
            reachable,
            since_ms,
            next_try_ms: failure.as_ref().and_then(|_| core.next_try_ms(now)),
            failure,
            guarantee: core.guarantee(),
            clock: core.clock_refusal(now),
            topics: core.topic_status(now),
            link: LinkStatus {
                month_bytes_max: Some(self.link_bytes_max).filter(|bytes| *bytes > 0),
                ..self.meter.status(wall_ms())
            },
            records_forwarded: core.counters.records,
            records_dead_lettered: core.counters.dead_lettered,
            requests: core.counters.requests,
            held_bytes: core.held_bytes() as u64,
        }
    }
}

/// State owned by the main loop.
pub(crate) struct Driver {
    shared: Arc<Shared>,
    site: Site,
    cursor: Cursor,
    /// The term in which this gateway forwards. `None` once the site has refused one of that term's
    /// plans.
    term: Option<u64>,
    /// The charge for the batches in memory against the site's budget.
    memory: Held,
    site_name: String,
    config: CentralConfig,
    template: Option<TopicTemplate>,
    dialer: Arc<Dialer>,
    control: Arc<AsyncMutex<ControlLink>>,
    /// The task of the latest query. Once that is answered, it watches the idle connection.
    query: Option<Task<()>>,
    events: Sender<Event>,
    links: HashMap<LinkId, LinkTask>,
    topics: Option<Arc<TopicTable>>,
    progress: HashMap<TopicPartition, i64>,
    lost: Vec<(TopicPartition, u64)>,
    link_recorded_at: Instant,
    packer: Option<PackThread>,
    tasks: Vec<Task<()>>,
}

/// A link's task and the channel that carries requests to it.
struct LinkTask {
    requests: Sender<Request>,
    _task: Task<()>,
}

/// Prepares the loop; it runs when its future is polled.
pub(crate) fn prepare(
    config: CentralConfig,
    site: Site,
    cursor: Cursor,
    clock: Arc<ServerClock>,
    grown_limit: GrownLimit,
) -> (Arc<Shared>, Sender<Event>, impl Future<Output = ()>) {
    let shared = Shared::new(Label::kafka(cursor.name()), &config);
    let shared = Arc::new(Shared {
        clock,
        grown_limit,
        ..shared
    });
    shared.meter.resume(cursor.link());
    let (events, inbox) = bounded(EVENTS_MAX);
    let driver = Driver {
        shared: shared.clone(),
        site_name: site.name(),
        template: TopicTemplate::parse(&config.topic).ok(),
        dialer: Arc::new(shared.dialer.clone()),
        control: Arc::new(AsyncMutex::new(ControlLink::new(&config.bootstrap))),
        query: None,
        memory: Held::of(site.memory().forwarder()),
        config,
        site,
        cursor,
        term: None,
        events: events.clone(),
        links: HashMap::new(),
        topics: None,
        progress: HashMap::new(),
        lost: Vec::new(),
        link_recorded_at: shared.started,
        packer: None,
        tasks: Vec::new(),
    };
    (shared, events, drive(driver, inbox))
}

/// Runs until it is told to stop.
async fn drive(mut driver: Driver, inbox: Receiver<Event>) {
    let watcher = background::spawn(watch_lead(driver.site.clone(), driver.events.clone()));
    while driver.stand_by(&inbox).await && !driver.run(&inbox).await {}
    watcher.cancel().await;
}

/// Notifies the main loop whenever the site's leader changes.
async fn watch_lead(site: Site, events: Sender<Event>) {
    let mut lead = site.watch_lead();
    loop {
        lead.changed().await;
        if events.send(Event::Lead).await.is_err() {
            return;
        }
    }
}

fn settings(label: &Label, config: &CentralConfig) -> Settings {
    let message_bytes_max = match config.message_bytes_max {
        0 => usize::MAX,
        bytes => bytes as usize,
    };
    Settings {
        label: label.clone(),
        in_flight_max: config.in_flight_max as usize,
        // A request with many batches needs space for their topic names.
        request_bytes_max: (config.request_bytes_max as usize).min(message_bytes_max.div_ceil(2)),
        message_bytes_max,
        linger_ms: config.linger_ms,
        linger_ms_high: config.linger_ms_high,
        bytes_per_s_max: config.bytes_per_s_max,
        drain_jitter_ms: config.drain_jitter_s * 1000,
        retry_ms_min: config.retry_ms_min,
        retry_ms_max: config.retry_ms_max,
        denied_ms_max: config.refused_retry_ms_max,
        park_after_ms: config.park_after_s * 1000,
        create_topics: config.create_topics,
        on_rejected: config.on_rejected,
        producer_idle_ms: PRODUCER_IDLE_MS,
        // Each pass of the loop sets this according to the memory that other uplinks use.
        held_bytes_max: 0,
        is_exactly_once: config.guarantee == Delivery::ExactlyOnce,
        read_back_bytes_max: config.read_back_bytes_max as usize,
    }
}

impl Driver {
    /// Forwards until stopped or until the term ends. Returns true if it was stopped.
    async fn run(&mut self, inbox: &Receiver<Event>) -> bool {
        let mut stopping: Option<(Sender<()>, Instant)> = None;
        loop {
            self.pass();
            if let Some((reply, until)) = &stopping
                && (!self.shared.core().is_sending() || Instant::now() >= *until)
            {
                self.shared.core().write_last_plans();
                self.execute_outputs();
                self.record_link_usage();
                let _ = reply.try_send(());
                return true;
            }
            if stopping.is_none() && !self.leads() {
                self.end_term();
                return false;
            }
            let first = self.next_event(inbox, stopping.is_some()).await;
            for event in first
                .into_iter()
                .chain(std::iter::from_fn(|| inbox.try_recv().ok()))
            {
                if let Event::Stop { reply } = event {
                    self.shared.core().stop();
                    stopping = Some((reply, Instant::now() + STOP_GRACE));
                    break;
                }
                self.handle(event);
            }
        }
    }

    /// Updates the core's clock and memory limit, executes its outputs, and stores its progress.
    fn pass(&mut self) {
        let (now, wall_ms) = (self.shared.now(), wall_ms());
        let is_clock_trusted = self.site.clock_trust(wall_ms) == ClockTrust::Right;
        let budget = self.site.memory().forwarder();
        let used_by_others = budget.bytes().saturating_sub(self.memory.bytes());
        let available = budget.bytes_max().saturating_sub(used_by_others);
        let mut core = self.shared.core();
        core.handle_clock(wall_ms, is_clock_trusted, now);
        core.set_held_bytes_max(available.max(budget.bytes_max() / GUARANTEED_MEMORY_DIVISOR));
        drop(core);
        self.execute_outputs();
        let held_bytes = self.shared.core().held_bytes();
        self.memory.set(held_bytes);
        self.store_progress();
    }

    /// Waits for the next event. Returns `None` when the next pass is due first.
    async fn next_event(&self, inbox: &Receiver<Event>, stopping: bool) -> Option<Event> {
        let deadline = self.shared.core().deadline_ms();
        let wait = deadline.map(|at| at.saturating_sub(self.shared.now()));
        let wait = if stopping {
            Some(wait.unwrap_or(50).min(50))
        } else {
            wait
        };
        match wait {
            None => inbox.recv().await.ok(),
            Some(ms) => within(Duration::from_millis(ms), inbox.recv()).await?.ok(),
        }
    }

    fn handle(&mut self, event: Event) {
        let now = self.shared.now();
        match event {
            Event::Committed(changes) => return self.apply_changes(changes),
            Event::Deposed => self.term = None,
            Event::Disconnected(link, _) | Event::Expired(link) => drop(self.links.remove(&link)),
            _ => {}
        }
        let mut core = self.shared.core();
        match event {
            Event::Read {
                tp,
                number,
                outcome,
            } => core.handle_read(tp, number, outcome, now),
            Event::Control(answer) => core.handle_control_answer(answer, now),
            Event::Connected(link) => core.handle_connected(link, now),
            Event::Disconnected(link, error) => {
                match &error {
                    Some(error) => log::debug!("broker {} ({:?}): {error}", link.node, link.class),
                    None => core.handle_idle_link_close(link, now),
                }
                core.handle_disconnected(link, error, now);
            }
            Event::IdleClosed(idle_ms) => core.handle_idle_close(idle_ms, now),
            Event::Reported(error, took_ms) => core.handle_reported(error, took_ms, now),
            Event::Expired(link) => core.handle_expired(link, now),
            Event::Transmitted(link, number) => core.handle_transmitted(link, number, now),
            Event::Answered {
                link,
                number,
                answers,
                throttle_ms,
            } => {
                for answer in answers.iter().filter(|answer| answer.error_code != 0) {
                    let code = kafka_wire::protocol::ErrorCode(answer.error_code);
                    log::debug!("broker {} refuses a batch: {code}", link.node);
                }
                core.handle_produce_response(link, number, &answers, throttle_ms, now);
            }
            Event::Found {
                link,
                number,
                findings,
                throttle_ms,
            } => {
                core.handle_throttle(link, throttle_ms, now);
                core.handle_findings(link, number, findings, now);
            }
            Event::Planned(number, written) => core.handle_planned(number, written),
            Event::DeadLettered {
                tp,
                number,
                written,
            } => core.handle_dead_lettered(tp, number, written, now),
            Event::Retry { topic, reply } => {
                let _ = reply.try_send(core.handle_retry(&topic, now));
            }
            Event::Resume => core.handle_resume(now),
            Event::RetryDenied => core.retry_denied(now),
            Event::Flush => {
                for (tp, marks) in self.cursor.watch().take().partitions {
                    core.handle_flush(tp, marks.stable_end);
                }
            }
            Event::Skip(topic, bound) => core.handle_skip(&topic, bound, now),
            Event::Committed(_) | Event::Deposed | Event::Lead | Event::Stop { .. } => {}
        }
    }

    /// Passes changed topics and partition offsets to the core.
    fn apply_changes(&mut self, changes: CursorChanges) {
        let now = self.shared.now();
        let mut core = self.shared.core();
        if let Some(table) = changes.topics {
            let topics = table.iter();
            let topics = topics.filter(|topic| self.cursor.takes(topic) && !topic.is_internal());
            core.handle_topics(topics.map(|topic| self.local_topic(topic)).collect(), now);
            core.retain_plans(|topic| table.by_id(topic).is_some());
            self.topics = Some(table);
        }
        for (tp, marks) in changes.partitions {
            core.handle_marks(tp, marks);
        }
    }

    fn local_topic(&self, topic: &edge_site::Topic) -> LocalTopic {
        let central = match &self.template {
            Some(template) => template.fill(&topic.name, &self.site_name),
            None => Err("central.topic is not a template".into()),
        };
        let grown_limit = (self.shared.grown_limit)(&topic.config);
        LocalTopic {
            id: topic.id,
            name: topic.name.to_string(),
            central,
            partitions: topic.partitions,
            class: match topic.config.priority {
                Priority::High => Class::High,
                Priority::Normal => Class::Normal,
            },
            cleanup_policy: topic.config.cleanup_policy,
            accepts: Accepts::of(&topic.config, grown_limit, self.config.source_headers),
        }
    }
}

#[cfg(test)]
mod tests;
