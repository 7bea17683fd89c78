//! Runs an archive or HTTP uplink while this gateway is the leader, and notifies its schedule of
//! newly committed records.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use alarm_codes::AlarmCode;
use door::background::{self, BoxFuture};
use door::{Signal, lock, wall_ms, within};
use edge_site::{CommittedPlans, Cursor, CursorWatch, LossCause, Site};
use host::table::counted;
use routes::RoutesNow;
use smol::Timer;
use smol::channel::{Receiver, Sender, bounded};
use smol::future::FutureExt;
use uplink::http::Closes;
use uplink::resend::Gate;
use uplink::{Alarm, Guard, Label, Meter, Ms, Protocol, Report, leadership};

use crate::schedule::{Limits, Schedule};
use crate::source::Source;

/// How long a stopping uplink waits for the response to a request in flight.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before retrying a failed request for the committed plans.
const PLANS_PAUSE: Duration = Duration::from_millis(100);
/// The bounds for the interval between scans for new commits, which is a tenth of the linger time.
const SCAN_MS_MIN: Ms = 5;
const SCAN_MS_MAX: Ms = 100;
/// How often the traffic of an idle link is recorded. So few bytes do not justify more frequent
/// commits.
const RECORD_LINK_MS: Ms = 600_000;
/// How long the alarm about possibly duplicated records stays raised.
const PERHAPS_TWICE_MS: Ms = 900_000;

/// The parts of the gateway that an uplink works with.
pub struct Context {
    /// The log.
    pub site: Site,
    /// The uplink's position in the log.
    pub cursor: Cursor,
    /// The routes, which give the records of Kafka clients their MQTT topics.
    pub routes: RoutesNow,
}

/// The state that archive and HTTP uplinks have in common.
pub struct Sink {
    pub(crate) label: Label,
    pub(crate) source: Source,
    pub(crate) cursor: Cursor,
    pub(crate) meter: Arc<Meter>,
    pub(crate) gate: Gate,
    limits: Limits,
    month_bytes_max: Option<u64>,
    schedule: Mutex<Schedule>,
    accounting: Mutex<Accounting>,
    wake: (Sender<()>, Receiver<()>),
    pub(crate) guard: Guard,
    stopping: Signal,
    stopped: Signal,
    started: Instant,
}

/// Bookkeeping for traffic accounting and for the alarm about duplicates.
#[derive(Default)]
struct Accounting {
    link_recorded_at: Ms,
    /// The number of records that may have been archived twice.
    perhaps_twice: u64,
    /// The time and cause of the most recent possible duplication.
    last_duplication: Option<(Ms, &'static str)>,
}

/// Runs the uplink for one leader term. The future completes when the uplink is stopped or the term
/// ends.
pub(crate) type Term = Box<dyn Fn(CommittedPlans) -> BoxFuture<'static, ()> + Send + Sync>;

impl Sink {
    pub(crate) fn new(
        context: Context,
        protocol: Protocol,
        limits: Limits,
        month_bytes_max: Option<u64>,
    ) -> Sink {
        let Context {
            site,
            cursor,
            routes,
        } = context;
        Sink {
            label: Label::new(cursor.name(), protocol),
            source: Source { site, routes },
            cursor,
            meter: Arc::default(),
            gate: Gate::default(),
            limits,
            month_bytes_max,
            schedule: Mutex::new(Schedule::new(limits, fastrand::u64(..))),
            accounting: Mutex::default(),
            wake: bounded(1),
            guard: Guard::default(),
            stopping: Signal::default(),
            stopped: Signal::default(),
            started: Instant::now(),
        }
    }

    /// Returns the sink's state now.
    pub fn report(&self) -> Report {
        // Scan first, or the report could show no backlog just after a message was acknowledged.
        self.scan(&mut self.schedule(), &mut self.cursor.watch());
        let now = self.now();
        let mut report = self.schedule().report(now);
        let status = &mut report.status;
        status.link = self.meter.status(wall_ms());
        status.link.month_bytes_max = self.month_bytes_max;
        if let Some(failure) = self.guard.failure(&self.label) {
            (status.reachable, status.failure) = (false, Some(failure));
        }
        let accounting = lock(&self.accounting);
        report.perhaps_twice = accounting.perhaps_twice;
        if let Some((_, cause)) = accounting
            .last_duplication
            .filter(|(at, _)| now - at < PERHAPS_TWICE_MS)
        {
            let records = counted(accounting.perhaps_twice, "record");
            let message = format!("{cause}, so {records} may be in the archive twice");
            let name = self.label.name();
            let remedy =
                format!("nothing is lost; to find copies: edge-broker verify --uplink {name}");
            let alarm = Alarm::new(AlarmCode::CentralPerhapsTwice, message, remedy);
            report.alarms.push(alarm);
        }
        report
    }

    /// Retries a topic immediately. Returns false if this uplink does not forward the topic.
    pub fn retry(&self, topic: &str) -> bool {
        let is_forwarded = self.schedule().handle_retry(Some(topic));
        self.wake();
        is_forwarded
    }

    /// Tries again at once if a login, a right or a certificate was refused.
    pub fn retry_denied(&self) {
        self.schedule().retry_denied();
        self.wake();
    }

    /// Retries the records before `end`, and turns those that the server refuses again into dead
    /// letters.
    pub fn skip(&self, topic: &str, partition: u32, end: i64) {
        self.schedule().handle_skip(topic, partition, end);
        self.retry(topic);
    }

    /// Sends all pending records immediately, if this gateway runs the uplink.
    pub fn flush(&self) {
        let mut schedule = self.schedule();
        self.scan(&mut schedule, &mut self.cursor.watch());
        schedule.handle_flush();
        schedule.handle_retry(None);
        self.wake();
    }

    /// Stops sending, and waits a moment for the response in flight.
    pub async fn stop(&self) {
        self.stopping.give();
        self.wake();
        within(STOP_TIMEOUT * 2, self.stopped.given()).await;
    }

    /// Runs `term` whenever this gateway leads, until the uplink is stopped.
    pub(crate) fn spawn(self: &Arc<Self>, term: Term) {
        let sink = self.clone();
        let terms = async move {
            sink.guard.run("uplink", sink.run(&term)).await;
            sink.stopped.give();
        };
        background::spawn(terms).detach();
    }

    async fn run(&self, term: &Term) {
        loop {
            let stopped = async {
                self.stopping.given().await;
                None
            };
            let Some(plans) = stopped.or(async { Some(self.take_over().await) }).await else {
                return;
            };
            self.meter.resume(self.cursor.link());
            let mut watch = self.cursor.watch();
            self.scan(&mut self.schedule(), &mut watch);
            // Flush the backlog, because its age is unknown and frequent restarts could delay it
            // forever.
            self.schedule().handle_flush();
            let stop_timeout = async {
                self.stopping.given().await;
                Timer::after(STOP_TIMEOUT).await;
            };
            let lost = leadership::lost(self.site());
            (lost.or(stop_timeout).or(term(plans)).or(self.follow(watch))).await;
            self.record_progress();
            self.record_link();
            self.schedule().handle_term_end(self.now());
        }
    }

    /// Waits until this gateway is the leader and has applied everything that earlier leaders
    /// committed.
    async fn take_over(&self) -> CommittedPlans {
        loop {
            leadership::gained(self.site()).await;
            self.cursor.ready().await;
            match self.cursor.plans().await {
                Ok(plans) => return plans,
                Err(_) => drop(Timer::after(PLANS_PAUSE).await),
            }
        }
    }

    async fn follow(&self, mut watch: CursorWatch) {
        let pause_ms = (self.limits.linger_ms / 10).clamp(SCAN_MS_MIN, SCAN_MS_MAX);
        let mut check_at_bytes = 0;
        loop {
            watch.changed().await;
            let log_bytes = self.site().committed_bytes();
            if log_bytes >= check_at_bytes {
                let storage = self.site().status().await.storage;
                check_at_bytes = log_bytes + self.schedule().handle_storage(&storage);
            }
            self.scan(&mut self.schedule(), &mut watch);
            self.wake();
            Timer::after(Duration::from_millis(pause_ms)).await;
        }
    }

    fn scan(&self, schedule: &mut Schedule, watch: &mut CursorWatch) {
        let (site, changes) = (self.site(), watch.take());
        if !site.lead().is_here {
            return;
        }
        if let Some(table) = changes.topics {
            let forwarded = table.iter().filter(|topic| self.cursor.takes(topic));
            let forwarded: Vec<_> = forwarded.map(|topic| &**topic).collect();
            schedule.handle_topics(&forwarded);
        }
        for (tp, marks) in changes.partitions {
            schedule.handle_marks(tp, &marks, self.now());
        }
        schedule.handle_growth(site.committed_bytes());
    }

    pub(crate) fn site(&self) -> &Site {
        &self.source.site
    }

    pub(crate) fn now(&self) -> Ms {
        self.started.elapsed().as_millis() as Ms
    }

    pub(crate) fn schedule(&self) -> MutexGuard<'_, Schedule> {
        lock(&self.schedule)
    }

    fn wake(&self) {
        let _ = self.wake.0.try_send(());
    }

    pub(crate) fn is_stopping(&self) -> bool {
        let context = std::task::Context::from_waker(std::task::Waker::noop());
        self.stopping.poll(&context).is_ready()
    }

    /// Waits for the deadline, or until a commit, a command or the end of the connection wakes the
    /// uplink.
    pub(crate) async fn wait(&self, until: Option<Ms>, closes: Option<&Closes>) {
        let link_at = lock(&self.accounting).link_recorded_at + RECORD_LINK_MS;
        let until = until.map_or(link_at, |until| until.min(link_at));
        let time = Duration::from_millis(until.saturating_sub(self.now()));
        let closed = async {
            let Some(closes) = closes else {
                return std::future::pending().await;
            };
            let idle_ms = closes.next().await;
            self.schedule().handle_idle_close(idle_ms, self.now());
        };
        let woken = async {
            let _ = self.wake.1.recv().await;
        };
        within(time, woken.or(closed)).await;
        if self.now() >= link_at {
            self.record_link();
        }
    }

    /// Reports the forwarded offsets to the cursor. Losses are counted first, so that a durable
    /// cursor is never past an uncounted loss.
    pub(crate) fn record_progress(&self) {
        let parts = self.schedule().take_progress();
        for part in &parts {
            let topic = Some(part.span.tp.topic);
            (self.cursor).count_dropped(LossCause::Undecodable, topic, part.undecodable);
            (self.cursor).count_dropped(LossCause::NoFields, topic, part.without_fields);
        }
        if !parts.is_empty() {
            let marks = parts.iter().map(|part| (part.span.tp, part.next));
            self.cursor.record_progress(marks.collect());
            self.record_link();
        }
    }

    pub(crate) fn record_link(&self) {
        lock(&self.accounting).link_recorded_at = self.now();
        if let Some(used) = self.meter.take(wall_ms()) {
            self.cursor.record_link(used);
        }
    }

    pub(crate) fn count_perhaps_twice(&self, records: u64, cause: &'static str) {
        let mut accounting = lock(&self.accounting);
        accounting.perhaps_twice += records;
        accounting.last_duplication = Some((self.now(), cause));
    }
}
