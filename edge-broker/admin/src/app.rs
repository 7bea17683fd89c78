//! The admin server's view of the running gateway: handles to its components, and the status
//! sampled from them.

pub(crate) mod dead_letters;
mod exchange;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use alarm_codes::AlarmCode;
use base::background::BoxFuture;
use base::{Live, background, lock};
use device_door::Devices;
use edge_site::{Site, SiteStatus};
use host::machine;
use kafka_door::Kafka;
use membership::Membership;
use mqtt_door::Broker;
use smol::channel::{Receiver, Sender, bounded};
use uplink::{FileProblem, Label};
use users::Users;

use crate::api::{ReloadRequest, Reloaded};
use crate::http::Refused;
use crate::report::{Clock, Report};
use crate::resend::Resends;
use crate::status::alarm_log::AlarmLog;
use crate::status::drift::Drift;
use crate::status::rates::{Rates, Sample};
use crate::status::verdict::{sort_alarms, verdict};
use crate::status::{alarms, fallbacks, members, peers, rule_clocks, uplink_alarms};
use crate::uplinks::{UplinkConfig, Uplinks};
use crate::{Current, Facts, Parts, Snapshot};

/// If the sampling task has not run for this long, the executor is considered stalled.
const HEARTBEAT_MS_MAX: u64 = 10_000;

/// How often `first_write` checks for storage alarms. It has to poll, because a failed write
/// produces no commit to wake it.
const FIRST_WRITE_POLL: Duration = Duration::from_millis(50);

/// How often certificates and the uplinks' credential files are checked.
const FILES_INTERVAL_MS: u64 = 10_000;

/// The result of the last check of the files that the uplinks need.
#[derive(Debug, Default)]
struct FileCheck {
    problems: Vec<(Label, FileProblem)>,
    /// When the next check is due.
    next_ms: u64,
}

/// A reload request, and the channel for its response.
type QueuedReload = (ReloadRequest, Sender<Reloaded>);

/// The parts that commands call directly.
pub struct Handles {
    /// The replicated log.
    pub site: Site,
    /// The MQTT door.
    pub broker: Arc<Broker>,
    /// The device door.
    pub devices: Arc<Devices>,
    /// The Kafka door.
    pub kafka: Arc<Kafka>,
    /// Users and groups.
    pub users: Arc<Users>,
    /// The uplinks.
    pub uplinks: Arc<Uplinks>,
    /// The rules.
    pub rules: Arc<rules::Rules>,
    /// The links to the other gateways.
    pub membership: Arc<Membership>,
}

/// The running gateway. It dereferences to its [`Handles`].
pub struct App {
    handles: Handles,
    parts: Parts,
    pub(crate) facts: Facts,
    pub(crate) resends: Resends,
    started: Instant,
    rates: Mutex<Rates>,
    alarms: Mutex<AlarmLog>,
    files: Mutex<FileCheck>,
    drift: Mutex<Drift>,
    account_digests: Mutex<exchange::AccountDigests>,
    newest_letter: dead_letters::Newest,
    current: Live<Current>,
    /// The queue of reload requests, which are carried out one at a time.
    reloads: (Sender<QueuedReload>, Receiver<QueuedReload>),
    /// When the last sample was taken, in milliseconds since `started`.
    heartbeat_ms: AtomicU64,
}

impl std::ops::Deref for App {
    type Target = Handles;

    fn deref(&self) -> &Handles {
        &self.handles
    }
}

impl App {
    /// Creates the app. It does not open any listener.
    pub fn new(handles: Handles, parts: Parts, facts: Facts) -> App {
        App {
            resends: Resends::new(handles.uplinks.clone()),
            handles,
            parts,
            facts,
            started: Instant::now(),
            rates: Mutex::default(),
            alarms: Mutex::default(),
            files: Mutex::default(),
            drift: Mutex::default(),
            account_digests: Mutex::default(),
            newest_letter: dead_letters::Newest::default(),
            current: Live::default(),
            reloads: bounded(1),
            heartbeat_ms: AtomicU64::new(0),
        }
    }

    /// Builds a complete status report.
    pub fn report(&self) -> BoxFuture<'_, Report> {
        Box::pin(collect(self))
    }

    /// The liveness check. Fails after a fatal error, or if the executor has stalled.
    pub(crate) fn health(&self) -> Result<(), String> {
        if let Some(error) = self.site.fatal() {
            return Err(error);
        }
        let silent_ms = self.now_ms();
        // Another thread may have stored a newer heartbeat since the time was read.
        let silent_ms = silent_ms.saturating_sub(self.heartbeat_ms.load(Ordering::Relaxed));
        if silent_ms > HEARTBEAT_MS_MAX {
            return Err(format!(
                "the gateway hangs: its tasks have not run for {silent_ms} ms"
            ));
        }
        Ok(())
    }

    /// The readiness check. Fails unless messages can be stored. With `asks_caught_up`, it also
    /// fails unless this gateway has a leader and has caught up with it.
    pub(crate) async fn ready(&self, asks_caught_up: bool) -> Result<(), String> {
        self.health()?;
        let status = self.site.status().await;
        let (up_s, links) = (
            self.started.elapsed().as_secs(),
            self.membership.link_state(),
        );
        if let Some(exclusion) = members::exclusion(&members::of(&status), up_s, &links) {
            return Err(exclusion.text().to_owned());
        }
        if !members::takes_messages(&status) {
            return Err(members::blocking_alarm(&status).map_or_else(
                || "the gateway cannot store messages yet".to_owned(),
                |alarm| alarm.message.clone(),
            ));
        }
        if asks_caught_up {
            members::check_caught_up(&status)?;
        }
        Ok(())
    }

    /// Waits for the first write after startup, before which `status` reports that messages cannot
    /// be stored. Returns early if the disk is known not to accept writes.
    pub async fn first_write(&self) {
        let mut commits = self.site.watch();
        loop {
            let status = self.site.status().await;
            let mut codes = status.alarms.iter().map(|alarm| alarm.code);
            let cannot_store = status.read_only
                || status.fatal.is_some()
                || codes.any(|code| AlarmCode::parse(code).is_some_and(AlarmCode::stops_storage));
            if cannot_store || members::takes_messages(&status) {
                return;
            }
            base::within(FIRST_WRITE_POLL, commits.changed()).await;
        }
    }

    /// The configuration-dependent state, as of the last reload.
    pub fn current(&self) -> Arc<Current> {
        self.current.get()
    }

    /// Replaces the state that `current` returns.
    pub fn set_current(&self, current: Current) {
        self.current.set(current);
    }

    /// Waits for the next reload request. Cancel-safe.
    pub async fn next_reload(&self) -> Option<(ReloadRequest, Sender<Reloaded>)> {
        self.reloads.1.recv().await.ok()
    }

    /// Asks `serve` to reload the configuration. The reload continues if the client disconnects.
    pub(crate) async fn reload(&self, request: ReloadRequest) -> Result<Reloaded, Refused> {
        let (reply, answer) = bounded(1);
        let _ = self.reloads.0.send((request, reply)).await;
        let stopped = |_| Refused::unavailable("the gateway stopped during the reload");
        answer.recv().await.map_err(stopped)
    }

    async fn watch_files(&self, now_ms: u64) {
        if lock(&self.files).next_ms > now_ms {
            return;
        }
        self.broker.reload_certificates().await;
        self.kafka.reload_certificates().await;
        let uplinks = self.uplinks.clone();
        let problems = background::unblock(move || {
            uplinks.read_credentials();
            uplinks.retry_with_new_files();
            uplinks.check_files()
        });
        let problems = problems.await;
        *lock(&self.files) = FileCheck {
            problems,
            next_ms: now_ms + FILES_INTERVAL_MS,
        };
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Updates the rates and the alarm log from a new report, and returns that report.
    pub(crate) async fn sample(&self) -> Report {
        self.watch_files(self.now_ms()).await;
        self.report_peer_central();
        let report = self.report().await;
        let now_ms = self.now_ms();
        lock(&self.rates).handle_sample(now_ms, Sample::of(&report));
        for line in lock(&self.alarms).handle_alarms(now_ms, &report.alarms) {
            log::log!(line.level, "{}", line.text);
        }
        let current = self.current();
        let in_force = crate::status_record::InForce {
            settings: &current.settings,
            digest: &current.fleet_digest,
        };
        self.uplinks.handle_report(&report, in_force);
        if self.uplinks.take_central_retry() {
            self.membership.retry_referee();
        }
        if report.members.len() > 1 {
            self.send_status(&report);
        }
        self.heartbeat_ms.store(now_ms, Ordering::Relaxed);
        report
    }
}

/// Builds the report: each part adds its metrics and alarms, and the verdict follows from them.
async fn collect(app: &App) -> Report {
    let query = app
        .site
        .status_with(app.resends.query(), base::tick::after(2));
    let (site, changed) = query.await;
    app.resends.handle_answer(changed.flatten());
    let letters = dead_letters::unseen(app, &site).await;
    let mut report = Report {
        letters,
        ..base_report(app)
    };
    let snapshot = Snapshot {
        site: &site,
        rates: &lock(&app.rates),
        facts: &app.facts,
        current: &app.current(),
    };
    app.parts.status(&snapshot, &mut report);
    app.resends.status(&app.broker, &mut report);
    let unset_ms = machine::unset_clock_ms();
    (report.alarms).extend(unset_ms.map(|ms| alarms::of_clock(&report, ms)));
    let volatile = snapshot.current.volatile.as_deref();
    (report.alarms).extend(volatile.map(|why| alarms::of_volatile(&report, &app.facts.data, why)));
    report.alarms.extend(alarms::of_letters(&report));
    let cursors = || {
        app.uplinks
            .configs()
            .iter()
            .map(UplinkConfig::cursor)
            .collect()
    };
    let fallbacks = fallbacks::alarms(&app.site, &app.broker, cursors, report.time_ms);
    report.alarms.extend(fallbacks);
    let problems = lock(&app.files).problems.clone();
    uplink_alarms::add_files(&mut report.alarms, &problems, report.time_ms);
    add_site(app, &site, snapshot.rates, &mut report);
    if let Some(choice) = app.broker.when_disk_fails() {
        alarms::name_disk_choice(&mut report.alarms, choice);
    }
    let alarm_log = lock(&app.alarms);
    for alarm in &mut report.alarms {
        // Some alarms do not know when they began, so use the time at which they were first seen.
        let first_seen_ms = alarm_log.since_ms(alarm).unwrap_or(alarm.since_ms);
        alarm.since_ms = alarm.since_ms.min(first_seen_ms);
    }
    drop(alarm_log);
    sort_alarms(&mut report.alarms);
    report.verdict = verdict(&report, members::takes_messages(&site));
    report
}

/// Adds the site information that is not in the log: the spool's rate, and each gateway's status.
fn add_site(app: &App, site: &SiteStatus, rates: &Rates, report: &mut Report) {
    report.alarms.extend(app.drift_alarm(report.time_ms));
    for (index, member) in site.members.iter().enumerate() {
        if member.is_self {
            report.spool_in_per_s = member.spools.then(|| rates.spool_in_per_s());
        } else if let Some((message, age)) = app.membership.status_of(member.id) {
            let ahead_ms = peers::add(report, index, &message, age.as_millis() as i64);
            if site.leader
                && let Some(ahead_ms) = ahead_ms
            {
                let rules = app.rules.configs();
                let alarm = rule_clocks::alarm(&member.name, ahead_ms, &rules, report.time_ms);
                report.alarms.extend(alarm);
            }
        }
    }
    peers::add_own(report);
}

/// Creates a report with only the process-wide fields filled in.
fn base_report(app: &App) -> Report {
    Report {
        version: env!("CARGO_PKG_VERSION").into(),
        pid: std::process::id(),
        node: app.facts.node.clone(),
        up_s: app.started.elapsed().as_secs(),
        time_ms: base::wall_ms(),
        clock: Clock {
            synced: machine::clock_synced(),
            trusted: machine::clock_trusted(),
        },
        doors: app.current().doors.clone(),
        backup: backup::last::read(&app.facts.data),
        ..Report::default()
    }
}
