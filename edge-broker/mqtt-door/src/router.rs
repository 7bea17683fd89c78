//! Applies the routes: finds the topic, partition and key of a message, and creates the topic when
//! its first message arrives. It also counts lost messages by topic.

mod decode;
mod fallbacks;
mod losses;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use base::{Live, lock};
use bytes::Bytes;
use edge_site::{AckLevel, Site, Topic, TopicError, TopicPartition};
use kafka_wire::partition_for_key;
use routes::{Decision, Fallback, RouteHistory, Routes};

pub(crate) use self::decode::DecodedBatch;
pub use self::fallbacks::RouteFallback;
use self::losses::Losses;
pub use self::losses::cause_of;
use crate::metrics::Monitor;

/// The topic, partition, key and ack level that the routes give a message.
pub(crate) struct Target {
    pub(crate) topic: Arc<Topic>,
    pub(crate) partition: TopicPartition,
    pub(crate) key: Bytes,
    pub(crate) ack: AckLevel,
}

/// Maps MQTT messages to topics of the log.
pub(crate) struct Router {
    site: Site,
    pub(crate) history: Live<RouteHistory>,
    /// Whether any route has `store_qos0 = false`. If not, messages skip that lookup.
    has_unstored: AtomicBool,
    monitor: Arc<Monitor>,
    shed: Mutex<Losses>,
    /// At most one for each route.
    fallbacks: Mutex<Vec<RouteFallback>>,
}

impl Router {
    pub(crate) fn new(site: Site, routes: Arc<Routes>, monitor: Arc<Monitor>) -> Router {
        Router {
            site,
            has_unstored: routes.has_unstored().into(),
            history: Live::new(RouteHistory::new(routes)),
            monitor,
            shed: Mutex::default(),
            fallbacks: Mutex::default(),
        }
    }

    /// The routes for new messages. A `Decision` is valid only with the routes that produced it.
    pub(crate) fn routes(&self) -> Arc<Routes> {
        self.history.get().present().clone()
    }

    /// The routes that give the records of Kafka clients in a frame their MQTT topics.
    pub(crate) fn routes_at(&self, frame: u64) -> Arc<Routes> {
        self.history.get().at(frame).clone()
    }

    /// Sets the routes for new messages.
    pub(crate) fn set_routes(&self, routes: Arc<Routes>) {
        self.has_unstored
            .store(routes.has_unstored(), Ordering::Relaxed);
        let last_frame = self.site.committed_index();
        let history = self.history.get().followed_by(routes, last_frame);
        // Hold the lock, so that a fallback under the new routes is not cleared with the old ones.
        let mut fallbacks = lock(&self.fallbacks);
        self.history.set(history);
        fallbacks.clear();
    }

    /// Whether the route of an MQTT topic has `store_qos0 = false`.
    pub(crate) fn is_unstored(&self, mqtt_topic: &Bytes) -> bool {
        self.has_unstored.load(Ordering::Relaxed)
            && self.history.get().present().is_unstored(mqtt_topic)
    }

    /// Routes a message, and logs a warning if it cannot go to the topic that its route names.
    fn decide(&self, routes: &Routes, mqtt_topic: &Bytes, client_id: &Bytes) -> Decision {
        let (decision, fallback) = routes.decide(mqtt_topic, client_id);
        if let Some(fallback) = fallback {
            self.warn_of(mqtt_topic, &decision, &fallback);
        } else if let Some(local) = routes.decide_locally(&decision, mqtt_topic)
            && self.is_forwarded(&decision.topic)
        {
            self.warn_of(mqtt_topic, &local, &Fallback::Taken(decision.topic));
            return local;
        }
        decision
    }

    fn is_forwarded(&self, topic: &str) -> bool {
        let topics = self.site.topics();
        topics.get(topic).is_some_and(|it| it.config.forward)
    }

    fn warn_of(&self, mqtt_topic: &Bytes, decision: &Decision, fallback: &Fallback) {
        if self.monitor.should_log(mqtt_topic, "fallback") {
            let mqtt_topic = String::from_utf8_lossy(mqtt_topic);
            let shown: String = mqtt_topic.chars().take(100).collect();
            log::warn!("{shown:?} goes to topic {}: {fallback}", decision.topic);
        }
    }

    /// The target of a message. `None` means that its topic of the log has to be created first.
    pub(crate) fn target(&self, mqtt_topic: &Bytes, client_id: &Bytes) -> Option<Target> {
        let routes = self.routes();
        let decision = self.decide(&routes, mqtt_topic, client_id);
        let table = self.site.topics();
        let topic = table.get(&decision.topic)?;
        Some(target_in(&routes, topic, decision))
    }

    /// Like `target`, but creates a missing topic. `needs_log` says that the caller wants offsets,
    /// so a provisional topic, which exists only in the spool, is of no use.
    pub(crate) async fn ensure_target(
        &self,
        mqtt_topic: &Bytes,
        client_id: &Bytes,
        needs_log: bool,
    ) -> Result<Target, TopicError> {
        let routes = self.routes();
        let mut decision = self.decide(&routes, mqtt_topic, client_id);
        loop {
            match self.create_topic_for(&routes, &decision, needs_log).await {
                Ok(topic) => return Ok(target_in(&routes, &topic, decision)),
                Err(error) => {
                    let fallback = self.decide_fallback(&routes, &decision, mqtt_topic, &error);
                    decision = fallback.ok_or(error)?;
                }
            }
        }
    }

    /// Returns the topic of a decision, creating it with its route's settings if necessary.
    async fn create_topic_for(
        &self,
        routes: &Routes,
        decision: &Decision,
        needs_log: bool,
    ) -> Result<Arc<Topic>, TopicError> {
        if let Some(topic) = self.site.topics().get(&decision.topic) {
            return Ok(topic.clone());
        }
        let settings = routes.values_for(decision);
        let name = &decision.topic;
        match needs_log || routes.ack(decision) > AckLevel::Disk {
            true => self.site.ensure_topic_with(name, &settings).await,
            false => self.site.ensure_topic_soon(name, &settings).await,
        }
    }

    /// Creates or alters a topic so that it has the settings that the routes specify, leaving the
    /// others unchanged. For an existing topic, settings that are the same in `before` are skipped
    /// too.
    pub(crate) async fn prepare_topic(
        &self,
        name: &str,
        before: Option<&Routes>,
    ) -> Result<Arc<Topic>, TopicError> {
        let mut settings = self.routes().values_of(name);
        let Some(topic) = self.site.topics().get(name).cloned() else {
            return self.site.ensure_topic_with(name, &settings).await;
        };
        let current = topic.config.to_map();
        settings.retain(|setting, value| current.get(setting.as_str()) != Some(value));
        let unchanged = before.map(|it| it.values_of(name)).unwrap_or_default();
        settings.retain(|setting, value| unchanged.get(setting) != Some(value));
        if settings.is_empty() {
            return Ok(topic);
        }
        let changed: Vec<_> = settings
            .iter()
            .map(|(name, to)| format!("{name}={to}"))
            .collect();
        log::info!(
            "topic {name} has {} from now on, because its route sets that",
            changed.join(" ")
        );
        self.site.alter_topic(name, None, &settings).await
    }

    /// Chooses a fallback for a message whose topic cannot be created, or returns `None` to refuse
    /// it.
    ///
    /// There may be no room for a name from a template, and any name may collide under Kafka's
    /// rules, as `living_room.x` does with `living.room.x`.
    fn decide_fallback(
        &self,
        routes: &Routes,
        decision: &Decision,
        mqtt_topic: &Bytes,
        error: &TopicError,
    ) -> Option<Decision> {
        self.count_topic_error(error);
        let instead = routes.decide_instead(decision, mqtt_topic);
        let is_name_suspect = match error {
            TopicError::Refused(_) => false,
            TopicError::Collides { .. } => true,
            _ => decision.is_templated,
        };
        let is_last = !instead.is_templated;
        let (topic, other) = (&decision.topic, &instead.topic);
        if !is_name_suspect || is_last && (other == topic || !self.suits(routes, decision, other)) {
            return None;
        }
        if is_last {
            self.note_fallback(routes, mqtt_topic, error);
        }
        if self.monitor.should_log(topic.as_bytes(), "fallback") {
            log::warn!("topic {topic} cannot be created, so its messages go to {other}: {error}");
        }
        Some(instead)
    }

    /// Whether a topic of another route keeps local what has to stay local, and forwards what is
    /// acknowledged only by central.
    fn suits(&self, routes: &Routes, decision: &Decision, topic: &str) -> bool {
        let topics = self.site.topics();
        if topics.get(topic).is_none_or(|it| it.config.forward) {
            !routes.keeps_local(decision)
        } else {
            routes.ack(decision) < AckLevel::Central
        }
    }

    /// Counts a topic that a setting keeps from being created.
    fn count_topic_error(&self, error: &TopicError) {
        match error {
            TopicError::TooMany { .. } => self.monitor.count_limit("topics.count_max", 1),
            TopicError::Unknown(_) => self.monitor.count_limit("topics.auto_create", 1),
            _ => {}
        }
    }
}

fn target_in(routes: &Routes, topic: &Arc<Topic>, decision: Decision) -> Target {
    Target {
        topic: topic.clone(),
        partition: topic.partition(partition_for_key(&decision.key, topic.partitions)),
        ack: routes.ack(&decision),
        key: decision.key,
    }
}
