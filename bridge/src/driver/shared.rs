//! The state that the handle of an uplink shares with its tasks.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use alarm_codes::AlarmCode;
use door::{Signal, lock, wall_ms, within};
use edge_site::{ClockTrust, Cursor, PartitionPlan, TopicPartition};
use mqtt_door::LocalBroker;
use smol::channel::{Receiver, Sender, bounded};
use uplink::resend::Gate;
use uplink::{Failure, Guard, LinkStatus, Meter, Ms, Report, Stage};

use super::age::Ages;
use super::freshness::Values;
use super::{Event, STOP_TIMEOUT};
use crate::config::UpstreamConfig;
use crate::dial::Endpoint;
use crate::session::{Checkpoint, Replayed, Session};
use crate::settings::Settings;

/// The capacity of the event queue to the driver. Tasks wait while it is full.
const EVENTS_MAX: usize = 32;

pub(crate) struct Shared {
    pub(super) settings: Arc<Settings>,
    pub(super) endpoints: Vec<Endpoint>,
    pub(crate) local: LocalBroker,
    pub(super) cursor: Cursor,
    pub(super) meter: Arc<Meter>,
    /// Catches a panic of the uplink's tasks, so that the report can show it.
    pub(super) guard: Guard,
    /// The session, which exists only while this gateway leads.
    pub(super) session: Mutex<Option<Session>>,
    /// Progress that has not been recorded in the cursor yet.
    pub(super) progress: Mutex<HashMap<TopicPartition, i64>>,
    pub(super) events: (Sender<Event>, Receiver<Event>),
    /// Dead letters are written for one partition at a time, because each write takes memory.
    pub(super) dead_letter_lock: smol::lock::Mutex<()>,
    /// Keeps new records from overtaking older ones that are being resent.
    pub(super) gate: Gate,
    pub(super) ages: Option<Ages>,
    /// A cache of the current retained values.
    pub(super) values: Mutex<Values>,
    pub(super) replayed: Mutex<Replayed>,
    /// Messages that were not sent because they had left this site before.
    pub(super) looped: AtomicU64,
    /// Records that were not sent because they have no MQTT topic.
    pub(super) without_topic: AtomicU64,
    pub(super) started: Instant,
    pub(super) stopping: Signal,
    pub(super) stopped: Signal,
}

impl Shared {
    pub(crate) fn new(config: UpstreamConfig, local: LocalBroker, cursor: Cursor) -> Shared {
        let settings = Settings::new(config, cursor.name(), &local.site().name());
        let meter = Arc::new(Meter::default());
        meter.resume(cursor.link());
        Shared {
            endpoints: Endpoint::all(&settings, &meter),
            ages: Ages::new(local.site(), &settings.mapping),
            settings: Arc::new(settings),
            local,
            cursor,
            meter,
            guard: Guard::default(),
            session: Mutex::default(),
            progress: Mutex::default(),
            events: bounded(EVENTS_MAX),
            dead_letter_lock: smol::lock::Mutex::default(),
            gate: Gate::default(),
            values: Mutex::default(),
            replayed: Mutex::default(),
            looped: AtomicU64::new(0),
            without_topic: AtomicU64::new(0),
            started: Instant::now(),
            stopping: Signal::default(),
            stopped: Signal::default(),
        }
    }

    pub(super) fn now(&self) -> Ms {
        self.started.elapsed().as_millis() as Ms
    }

    /// Acts on the session, if there is one. The time is read under its lock.
    pub(super) fn with_session<T>(&self, act: impl FnOnce(&mut Session, Ms) -> T) -> Option<T> {
        lock(&self.session)
            .as_mut()
            .map(|session| act(session, self.now()))
    }

    pub(crate) fn report(&self) -> Report {
        let mut report = self
            .with_session(|session, now| session.report(now))
            .unwrap_or_default();
        let status = &mut report.status;
        let budget = (self.settings.config.link_gb_per_month_max * 1e9) as u64;
        status.configured = true;
        status.link = LinkStatus {
            month_bytes_max: Some(budget).filter(|bytes| *bytes > 0),
            ..self.meter.status(wall_ms())
        };
        status
            .failure
            .iter_mut()
            .for_each(|failure| self.add_clock_hint(failure));
        if let Some(panic) = self.guard.failure(&self.settings.label) {
            (status.reachable, status.failure) = (false, Some(panic));
        }
        report.notes.extend(self.skip_notes());
        report
    }

    /// Returns notes about skipped records that a user might expect to find at the broker.
    fn skip_notes(&self) -> impl Iterator<Item = String> {
        let looped = "the uplinks form a ring that leads back to this site, or two sites have \
                       the same site.name";
        let without_topic = "neither a route nor the header mqtt.topic gives an MQTT topic";
        let counts = [(&self.looped, looped), (&self.without_topic, without_topic)];
        counts.into_iter().filter_map(|(count, why)| {
            let records = match count.load(Ordering::Relaxed) {
                0 => return None,
                1 => "1 record was".to_owned(),
                count => format!("{count} records were"),
            };
            Some(format!("{records} not sent, because {why}"))
        })
    }

    /// Adds a hint about the clock. A SAS token that was made with a wrong clock is refused like a
    /// wrong key.
    fn add_clock_hint(&self, failure: &mut Failure) {
        let has_token = !self.settings.config.sas_key_file.is_empty();
        if has_token
            && failure.stage == Stage::Sasl
            && self.local.site().clock_trust(wall_ms()) != ClockTrust::Right
        {
            let code = AlarmCode::ClockUnsynced.as_str();
            failure.hint = format!(
                "a SAS token needs the right time, so see {code} first; then {}",
                failure.hint
            );
        }
    }

    pub(crate) fn record_progress(&self) {
        // Hold the lock throughout, so that a concurrent caller returns only once all progress is
        // recorded.
        let mut progress = lock(&self.progress);
        self.cursor.record_progress(progress.drain().collect());
    }

    pub(crate) fn retry(&self, topic: &str) -> bool {
        let is_known = self.with_session(|session, now| session.handle_retry(topic, now));
        // If the queue is full, the loop is awake already.
        drop(self.events.0.try_send(Event::Wake));
        is_known.unwrap_or(false)
    }

    pub(crate) fn retry_denied(&self) {
        self.with_session(Session::retry_denied);
        drop(self.events.0.try_send(Event::Wake));
    }

    pub(crate) fn skip(&self, topic: &str, partition: u32, end: i64) {
        self.with_session(|session, _| session.handle_skip(topic, partition, end));
        self.retry(topic);
    }

    pub(crate) fn publish_status(&self, payload: Vec<u8>) -> bool {
        let is_sent = self.with_session(|session, _| session.handle_status(payload.into()));
        drop(self.events.0.try_send(Event::Wake));
        is_sent.unwrap_or(false)
    }

    pub(crate) async fn stop(&self) {
        self.stopping.give();
        within(STOP_TIMEOUT + Duration::from_secs(1), self.stopped.given()).await;
    }

    /// Stores a checkpoint with the cursor. If that fails, the next start uses an older one. At
    /// worst it then resends the retained messages needlessly, or omits a resend.
    pub(super) fn store_checkpoint(&self, checkpoint: &Checkpoint) {
        let plan = PartitionPlan::new(Vec::new(), checkpoint.encode());
        let plans = vec![(PartitionPlan::OF_CURSOR, Some(plan))];
        drop(
            self.cursor
                .plan(self.local.site().lead().term, Vec::new(), plans, false),
        );
    }

    /// Logs a warning, unless one of its kind was logged lately.
    pub(super) fn warn(&self, kind: &'static str, message: impl FnOnce() -> String) {
        if self.local.should_log(&self.settings.mapping.sender, kind) {
            log::warn!("uplink {}: {}", self.settings.label.name(), message());
        }
    }
}
