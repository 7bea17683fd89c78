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

mod handle;
mod notes;
mod perhaps_twice;
mod read_ahead;
mod resend;
mod term;
mod work;

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use base::{background, wall_ms, within};
use edge_site::{
    ClockTrust, Cursor, CursorChanges, Held, Priority, Site, TopicPartition, TopicTable,
};
use smol::{
    Task,
    channel::{Receiver, Sender},
    future::FutureExt,
    lock::Mutex as AsyncMutex,
};
use uplink::{Guarantee, Label};

pub use self::handle::{CloudSync, Context};
use crate::{
    config::CentralConfig,
    connection::Dialer,
    control::ControlLink,
    event::Event,
    forwarder::types::{Accepts, Class, LinkId, LocalTopic, Ms, Settings},
    mapping::TopicTemplate,
    packing::PackThread,
    producer::Request,
};

/// How long a producer id may stay idle. Brokers expire idle producers after a day by default, but
/// some are set to less.
const PRODUCER_IDLE_MS: Ms = 600_000;
/// Kafka uplinks share one memory budget. Each may always use the budget divided by this number,
/// whatever the others hold.
const GUARANTEED_MEMORY_DIVISOR: usize = 4;
/// How long `stop` waits for answers in flight.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// The state of the main loop for one term.
pub(crate) struct Driver {
    shared: Arc<CloudSync>,
    site: Site,
    cursor: Cursor,
    /// The term in which this gateway forwards. `None` once the site has refused one of that term's
    /// plans.
    term: Option<u64>,
    /// The charge for the batches in memory against the site's budget.
    memory: Held,
    site_name: String,
    template: Option<TopicTemplate>,
    dialer: Arc<Dialer>,
    control: Arc<AsyncMutex<ControlLink>>,
    /// The task of the latest query. Once that is answered, it watches the idle connection.
    query: Option<Task<()>>,
    links: HashMap<LinkId, LinkTask>,
    topics: Option<Arc<TopicTable>>,
    progress: HashMap<TopicPartition, i64>,
    lost: Vec<(TopicPartition, u64)>,
    read_ahead: Arc<AsyncMutex<read_ahead::ReadAhead>>,
    packer: Option<PackThread>,
    tasks: Vec<Task<()>>,
}

/// A link's task and the channel that carries requests to it.
struct LinkTask {
    requests: Sender<Request>,
    _task: Task<()>,
}

/// Forwards whenever this gateway leads, until the uplink is stopped.
async fn drive(shared: Arc<CloudSync>, inbox: Receiver<Event>) {
    let _watcher = background::spawn(watch(shared.clone()));
    loop {
        // The events that arrive between two terms are left over from the earlier one.
        let discard = async {
            while inbox.recv().await.is_ok() {}
            None
        };
        let Some(plans) = discard.or(shared.shell.next_term()).await else {
            return;
        };
        Driver::new(shared.clone(), &plans).run(&inbox).await;
    }
}

/// Wakes the main loop whenever the site's leader changes, and when the uplink is to stop.
async fn watch(shared: Arc<CloudSync>) {
    let mut lead = shared.shell.site.watch_lead();
    while !shared.shell.is_stopping() {
        let changed = async {
            lead.changed().await;
        };
        changed.or(shared.shell.stopping.given()).await;
        shared.wake();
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
        is_exactly_once: config.guarantee == Guarantee::ExactlyOnce,
        read_back_bytes_max: config.read_back_bytes_max as usize,
    }
}

impl Driver {
    /// Forwards until the uplink is stopped or the term ends.
    async fn run(mut self, inbox: &Receiver<Event>) {
        let mut stop_at: Option<Instant> = None;
        loop {
            if stop_at.is_none() && self.shared.shell.is_stopping() {
                self.shared.core().stop();
                stop_at = Some(Instant::now() + STOP_GRACE);
            }
            self.pass();
            if stop_at.is_some_and(|at| !self.shared.core().is_sending() || Instant::now() >= at) {
                self.shared.core().write_last_plans();
                return self.execute_outputs();
            }
            if stop_at.is_none() && !self.leads() {
                return self.end_term();
            }
            let first = self.next_event(inbox, stop_at.is_some()).await;
            let rest = std::iter::from_fn(|| inbox.try_recv().ok());
            for event in first.into_iter().chain(rest) {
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
        if let Some(mut read_ahead) = self.read_ahead.try_lock() {
            read_ahead.forget_if_unused();
        }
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
            Event::Committed(_) | Event::Deposed | Event::Wake => {}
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
            accepts: Accepts::of(
                &topic.config,
                grown_limit,
                self.shared.config.source_headers,
            ),
        }
    }
}

#[cfg(test)]
mod tests;
