//! A running bridge: the state that its tasks share, and what the gateway can ask of it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use alarm_codes::AlarmCode;
use base::{lock, wall_ms};
use edge_site::{
    Awaiting, ClockTrust, Cursor, CursorKind, PartitionPlan, RationedBy, TopicPartition,
};
use mqtt_door::{Broker, LocalBroker};
use smol::channel::{Receiver, Sender, bounded};
use uplink::resend::Resender;
use uplink::{Client, Failure, Ms, Shell, Stage, UplinkStatus};

use super::age::Ages;
use super::freshness::Values;
use super::{Event, SessionResender};
use crate::config::UpstreamConfig;
use crate::dial::Endpoint;
use crate::session::{Checkpoint, Replayed, Session};
use crate::settings::Settings;

/// The capacity of the event queue to the driver. Tasks wait while it is full.
const EVENTS_MAX: usize = 32;

/// A running MQTT uplink.
pub struct Bridge {
    pub(super) shell: Arc<Shell>,
    pub(super) settings: Arc<Settings>,
    pub(super) endpoints: Vec<Endpoint>,
    pub(crate) local: LocalBroker,
    /// The session, which exists only while this gateway leads.
    pub(super) session: Mutex<Option<Session>>,
    /// Progress that has not been recorded in the cursor yet.
    pub(super) progress: Mutex<HashMap<TopicPartition, i64>>,
    pub(super) events: (Sender<Event>, Receiver<Event>),
    /// Dead letters are written for one partition at a time, because each write takes memory.
    pub(super) dead_letter_lock: smol::lock::Mutex<()>,
    pub(super) ages: Option<Ages>,
    /// A cache of the current retained values.
    pub(super) values: Mutex<Values>,
    pub(super) replayed: Mutex<Replayed>,
    /// Messages that were not sent because they had left this site before.
    pub(super) looped: AtomicU64,
    /// Records that were not sent because they have no MQTT topic.
    pub(super) without_topic: AtomicU64,
}

impl Bridge {
    /// Starts the uplink that the cursor is named after. An unreachable broker shows in the status,
    /// and is tried again.
    pub fn start(config: UpstreamConfig, broker: &Broker, cursor: Cursor) -> Arc<Bridge> {
        let (local, gb_max) = (broker.local_broker(), config.link_gb_per_month_max);
        let settings = Settings::new(config, cursor.name(), &local.site().name());
        let shell = Shell::new(local.site().clone(), cursor, CursorKind::Mqtt, gb_max);
        let bridge = Arc::new(Bridge {
            endpoints: Endpoint::all(&settings, &shell.meter),
            ages: Ages::new(local.site(), &settings.mapping),
            settings: Arc::new(settings),
            local,
            shell,
            session: Mutex::default(),
            progress: Mutex::default(),
            events: bounded(EVENTS_MAX),
            dead_letter_lock: smol::lock::Mutex::default(),
            values: Mutex::default(),
            replayed: Mutex::default(),
            looped: AtomicU64::new(0),
            without_topic: AtomicU64::new(0),
        });
        bridge.shell.spawn(super::run(bridge.clone()));
        bridge
    }

    pub(super) fn now(&self) -> Ms {
        self.shell.now()
    }

    /// Asks for early commits of the QoS 0 messages that the uplink sends.
    pub(super) fn await_early_commits(&self) -> Awaiting {
        let (settings, shell) = (self.settings.clone(), self.shell.clone());
        (self.shell.site).await_early_commits(RationedBy::Site, move |message| {
            let (line, topics) = (
                settings
                    .mapping
                    .out_line(message.mqtt_topic, message.client),
                shell.site.topics(),
            );
            let topic = topics.by_id(message.partition.topic);
            line.is_some() && topic.is_some_and(|topic| shell.cursor.takes(topic))
        })
    }

    /// Acts on the session, if there is one. The time is read under its lock.
    pub(super) fn with_session<T>(&self, act: impl FnOnce(&mut Session, Ms) -> T) -> Option<T> {
        lock(&self.session)
            .as_mut()
            .map(|session| act(session, self.now()))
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

    /// Publishes a retained message at `status_topic`. Returns false if there is no connection.
    pub fn publish_status(&self, payload: Vec<u8>) -> bool {
        let is_sent = self.with_session(|session, _| session.handle_status(payload.into()));
        self.wake();
        is_sent.unwrap_or(false)
    }

    pub(super) fn wake(&self) {
        // If the queue is full, the loop is awake already.
        drop(self.events.0.try_send(Event::Wake));
    }

    /// Stores a checkpoint with the cursor. If that fails, the next start uses an older one. At
    /// worst it then resends the retained messages needlessly, or omits a resend.
    pub(super) fn store_checkpoint(&self, checkpoint: &Checkpoint) {
        let plan = PartitionPlan::new(Vec::new(), checkpoint.encode());
        let plans = vec![(PartitionPlan::OF_CURSOR, Some(plan))];
        let term = self.shell.site.lead().term;
        drop(self.shell.cursor.plan(term, Vec::new(), plans, false));
    }

    /// Logs a warning, unless one of its kind was logged lately.
    pub(super) fn warn(&self, kind: &'static str, message: impl FnOnce() -> String) {
        if self.local.should_log(&self.settings.mapping.sender, kind) {
            log::warn!("uplink {}: {}", self.settings.label.name(), message());
        }
    }
}

impl Client for Bridge {
    fn shell(&self) -> &Shell {
        &self.shell
    }

    fn status(&self) -> UplinkStatus {
        let status = self.with_session(|session, now| session.report(now));
        let mut status = self.shell.complete(status.unwrap_or_default());
        if let Some(failure) = &mut status.failure {
            self.add_clock_hint(failure);
        }
        status.notes.extend(self.skip_notes());
        status
    }

    fn record_progress(&self) {
        // Hold the lock throughout, so that a concurrent caller returns only once all progress is
        // recorded.
        let mut progress = lock(&self.progress);
        (self.shell.cursor).record_progress(progress.drain().collect());
    }

    fn retry(&self, topic: &str) -> bool {
        let is_known = self.with_session(|session, now| session.handle_retry(topic, now));
        self.wake();
        is_known.unwrap_or(false)
    }

    fn retry_denied(&self) {
        self.with_session(Session::retry_denied);
        self.wake();
    }

    fn skip(&self, topic: &str, partition: u32, end: i64) {
        self.with_session(|session, _| session.handle_skip(topic, partition, end));
        self.retry(topic);
    }

    fn resender(self: Arc<Self>) -> Box<dyn Resender> {
        Box::new(SessionResender(self))
    }
}
