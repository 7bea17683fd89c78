//! Runs an archive or HTTP uplink while this gateway is the leader, and notifies its schedule of
//! newly committed records.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use alarm_codes::AlarmCode;
use base::background::BoxFuture;
use base::{lock, within};
use edge_site::{CommittedPlans, Cursor, CursorKind, CursorWatch, LossCause, Site};
use host::table::counted;
use routes::RoutesNow;
use smol::Timer;
use smol::channel::{Receiver, Sender, bounded};
use smol::future::FutureExt;
use uplink::http::Closes;
use uplink::{Alarm, Ms, Shell, UplinkStatus, leadership};

use crate::LinkSettings;
use crate::schedule::{Limits, Part, Schedule};
use crate::source::Source;

/// How long a stopping uplink waits for the response to a request in flight.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// The bounds for the interval between scans for new commits, which is a tenth of the linger time.
const SCAN_MS_MIN: Ms = 5;
const SCAN_MS_MAX: Ms = 100;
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
pub(crate) struct Sink {
    pub shell: Arc<Shell>,
    pub source: Source,
    limits: Limits,
    schedule: Mutex<Schedule>,
    duplicates: Mutex<Duplicates>,
    wake: (Sender<()>, Receiver<()>),
}

/// The records that may have been archived twice.
#[derive(Default)]
struct Duplicates {
    records: u64,
    /// The time and cause of the most recent possible duplication.
    last: Option<(Ms, &'static str)>,
}

/// Runs the uplink for one leader term. The future completes when the uplink is stopped or the term
/// ends.
pub(crate) type Term = Box<dyn Fn(CommittedPlans) -> BoxFuture<'static, ()> + Send + Sync>;

impl Sink {
    pub fn new(context: Context, kind: CursorKind, limits: Limits, link: &LinkSettings) -> Sink {
        let (site, routes) = (context.site, context.routes);
        Sink {
            shell: Shell::new(
                site.clone(),
                context.cursor,
                kind,
                link.link_gb_per_month_max,
            ),
            source: Source { site, routes },
            limits,
            schedule: Mutex::new(Schedule::new(limits, fastrand::u64(..))),
            duplicates: Mutex::default(),
            wake: bounded(1),
        }
    }

    /// Returns the sink's state now.
    pub fn status(&self) -> UplinkStatus {
        // Scan first, or the status could show no backlog just after a message was acknowledged.
        self.scan(&mut self.schedule(), &mut self.shell.cursor.watch());
        let now = self.now();
        let mut status = self.shell.complete(self.schedule().status(now));
        let duplicates = lock(&self.duplicates);
        status.perhaps_twice = duplicates.records;
        if let Some((_, cause)) = duplicates
            .last
            .filter(|(at, _)| now - at < PERHAPS_TWICE_MS)
        {
            let records = counted(duplicates.records, "record");
            let message = format!("{cause}, so {records} may be in the archive twice");
            let name = self.name();
            let remedy =
                format!("nothing is lost; to find copies: edge-broker verify --uplink {name}");
            let alarm = Alarm::new(AlarmCode::CentralPerhapsTwice, message, remedy);
            status.alarms.push(alarm);
        }
        status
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

    /// Sends all pending records immediately, if this gateway runs the uplink.
    pub fn flush(&self) {
        let mut schedule = self.schedule();
        self.scan(&mut schedule, &mut self.shell.cursor.watch());
        schedule.handle_flush();
        schedule.handle_retry(None);
        self.wake();
    }

    /// Runs `term` whenever this gateway leads, until the uplink is stopped.
    pub fn spawn(self: &Arc<Self>, term: Term) {
        let sink = self.clone();
        self.shell.spawn(async move { sink.run(&term).await });
    }

    async fn run(&self, term: &Term) {
        while let Some(plans) = self.shell.next_term().await {
            let mut watch = self.shell.cursor.watch();
            self.scan(&mut self.schedule(), &mut watch);
            // Flush the backlog, because its age is unknown and frequent restarts could delay it
            // forever.
            self.schedule().handle_flush();
            let stop_timeout = async {
                self.shell.stopping.given().await;
                Timer::after(STOP_TIMEOUT).await;
            };
            let lost = leadership::lost(self.site());
            (lost.or(stop_timeout).or(term(plans)).or(self.follow(watch))).await;
            self.record_progress();
            self.shell.record_link();
            self.schedule().handle_term_end(self.now());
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
            let forwarded = table.iter().filter(|topic| self.shell.cursor.takes(topic));
            let forwarded: Vec<_> = forwarded.map(|topic| &**topic).collect();
            schedule.handle_topics(&forwarded);
        }
        for (tp, marks) in changes.partitions {
            schedule.handle_marks(tp, &marks, self.now());
        }
        schedule.handle_growth(site.committed_bytes());
    }

    pub fn name(&self) -> &str {
        self.shell.label.name()
    }

    pub fn site(&self) -> &Site {
        &self.source.site
    }

    pub fn now(&self) -> Ms {
        self.shell.now()
    }

    pub fn schedule(&self) -> MutexGuard<'_, Schedule> {
        lock(&self.schedule)
    }

    fn wake(&self) {
        let _ = self.wake.0.try_send(());
    }

    /// Waits for the deadline, or until a commit, a command or the end of the connection wakes the
    /// uplink.
    pub async fn wait(&self, until: Option<Ms>, closes: Option<&Closes>) {
        let link_at = self.shell.link_due_at();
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
        within(time, woken.or(closed).or(self.shell.stopping.given())).await;
        if self.now() >= link_at {
            self.shell.record_link();
        }
    }

    /// Reports the forwarded offsets to the cursor. Losses are counted first, so that a durable
    /// cursor is never past an uncounted loss. Returns the parts that it has passed.
    pub fn record_progress(&self) -> Vec<Part> {
        let parts = self.schedule().take_progress();
        for part in &parts {
            let topic = Some(part.span.tp.topic);
            (self.shell.cursor).count_dropped(LossCause::Undecodable, topic, part.undecodable);
            (self.shell.cursor).count_dropped(LossCause::NoFields, topic, part.without_fields);
        }
        if !parts.is_empty() {
            let marks = parts.iter().map(|part| (part.span.tp, part.next));
            self.shell.cursor.record_progress(marks.collect());
            self.shell.record_link();
        }
        parts
    }

    pub fn count_perhaps_twice(&self, records: u64, cause: &'static str) {
        let mut duplicates = lock(&self.duplicates);
        duplicates.records += records;
        duplicates.last = Some((self.now(), cause));
    }
}
