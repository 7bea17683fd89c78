//! Switches all parts of a running gateway to a new configuration.
//!
//! ```text
//! prepare: read files, open ports ─▶ commit: uplinks stop ─▶ log ─▶ doors ─▶ uplinks start
//! ```
//! All that can fail is in the first step, which changes nothing. Both steps block their thread.

use std::sync::Arc;
use std::time::Duration;

use admin::report::Doors;
use admin::uplinks::UplinkConfig;
use admin::{Admin, App, Current};
use base::{background, within};
use device_door::PreparedDevices;
use door::{BindError, Endpoint};
use edge_site::resend::TrialPhase;
use edge_site::{AckLevel, SiteConfig};
use host::bind_failure::cannot_listen_by_key;
use host::failure::{Exit, Failure};
use host::machine;
use kafka_door::PreparedKafka;
use mqtt_door::PreparedBroker;
use smol::Task;
use users::PreparedUsers;

use super::edits::Edits;
use super::start::{kafka_config, selections};
use super::topic_changes::TopicChanges;
use super::{agreement, topics};
use crate::config::{Config, Disk, Rejection, site_config, wear_budget};

/// How long a reload waits for its routes' topics to be set up. Any that are still missing are
/// created by their first message.
const TOPICS_TIMEOUT: Duration = Duration::from_secs(5);

/// The parts of a running gateway that a reload reconfigures.
pub struct Gateway {
    pub app: Arc<App>,
    admin: Arc<Admin>,
    edits: Arc<Edits>,
    /// Applies the forwarding rules, which may have to wait for a leader. Each reload replaces and
    /// so cancels the task, so that old rules cannot overwrite newer ones.
    forward_rules: Task<()>,
}

/// A configuration whose files have been read and whose ports are bound. Dropping it leaves the
/// gateway unchanged.
pub struct Prepared {
    users: Option<PreparedUsers>,
    broker: PreparedBroker,
    pub kafka: PreparedKafka,
    devices: PreparedDevices,
    admin: Option<admin::Prepared>,
    pub store: SiteConfig,
    wear_budget: String,
    /// Whether the site would gain or lose a referee. That needs a restart, because the gateways
    /// may be in the middle of deciding which one continues alone.
    pub changes_referee: bool,
    /// The changes to existing topics. This is empty for the rollback of a trial, which keeps its
    /// own record of the topics.
    pub topics: TopicChanges,
    /// Whether edits from before a restart are applied, too. A trial leaves them waiting, because
    /// its rollback could not take them back.
    pub applies_edits: bool,
    /// The listeners that cannot be opened. A commit proceeds without them.
    pub failures: Vec<Rejection>,
}

impl Gateway {
    /// Wraps the parts that have just started.
    pub fn new(app: Arc<App>, admin: Arc<Admin>, edits: Arc<Edits>, config: &Config) -> Gateway {
        let forward_rules = agreement::start(app.clone(), edits.clone(), config);
        Gateway {
            app,
            admin,
            edits,
            forward_rules,
        }
    }

    /// Whether other gateways share its log.
    pub fn has_peers(&self) -> bool {
        agreement::has_peers(&self.app)
    }

    /// Prepares the switch from `old` to `new`.
    pub fn prepare(&self, old: &Config, new: &Config) -> Result<Prepared, Rejection> {
        let app = &self.app;
        let broker = app.broker.prepare(&new.broker());
        let reject = |key, failure| Rejection::of_key(&new.source.to_string(), key, failure);
        let broker =
            broker.map_err(|it| reject("mqtt", Failure::new(Exit::CONFIG, it.to_string())))?;
        let kafka = kafka_config(new, &app.site, &app.users).map_err(|it| reject("route", it))?;
        let kafka = app.kafka.prepare(kafka);
        let devices = app.devices.prepare(&new.device, new.acknowledges_central());
        let unbound = broker.failures().chain(kafka.failures());
        let unbound = unbound.chain(devices.failures());
        let mut failures: Vec<_> = unbound.map(|it| cannot_open(new, it.0, it.1)).collect();
        let admin = self.admin.prepare(&new.admin);
        let admin = admin.map_err(|it| failures.push(reject("admin", it)));
        let (bytes, _) = machine::filesystem(&new.storage.dir).unwrap_or_default();
        let medium = machine::medium(&new.storage.dir);
        let wear_budget = wear_budget(&new.storage, &medium).description;
        let mut store = site_config(new, &Disk { bytes, medium });
        let changes_referee =
            self.has_peers() && store.referee != app.site.current_config().referee;
        store.selections = Some(selections(new, TrialPhase::Off));
        // Keep the running referee setting until the next restart.
        store.referee ^= changes_referee;
        let changes_mqtt = new.mqtt != old.mqtt;
        Ok(Prepared {
            users: changes_mqtt.then(|| PreparedUsers::read(&new.account_settings())),
            admin: admin.ok(),
            broker,
            kafka,
            devices,
            store,
            wear_budget,
            changes_referee,
            topics: TopicChanges::default(),
            applies_edits: false,
            failures,
        })
    }

    /// Switches from `old` to `new`. `prepared` must come from the most recent call to `prepare`.
    pub async fn commit(&mut self, prepared: Prepared, old: &Config, new: &Config) {
        let app = self.app.clone();
        // An MQTT uplink tells its broker the size of the largest packet when it connects.
        let has_same_size = old.mqtt.packet_bytes_max == new.mqtt.packet_bytes_max;
        let stays =
            |it: &UplinkConfig| new.uplinks.contains(it) && (has_same_size || it.mqtt().is_none());
        app.uplinks.retire(stays).await;
        if !prepared.changes_referee {
            app.membership.set_central(&new.central);
        }
        app.report_peer_central();
        if let Err(error) = app.site.reload(&prepared.store).await {
            log::error!("the log keeps its settings: {error}");
        }
        // This comes first, or the new routes would keep their messages out of these topics.
        await_topics(topics::keep_local(app.clone(), prepared.topics.local)).await;
        app.kafka.commit(prepared.kafka);
        switch_mqtt(app.clone(), prepared.users, prepared.broker).await;
        app.devices.commit(prepared.devices).await;
        if let Some(admin) = prepared.admin {
            self.admin.commit(admin).await;
        }
        self.forward_rules = agreement::follow(
            app.clone(),
            self.edits.clone(),
            old,
            new,
            prepared.applies_edits,
        );
        await_topics(topics::reset(app.clone(), prepared.topics.resets)).await;
        prepared
            .topics
            .notes
            .iter()
            .for_each(|note| log::info!("{note}"));
        app.uplinks.start_missing(&new.uplinks, &app.broker);
        app.rules.set(&new.rules, &new.site.time_zone);
        self.publish(new, prepared.wear_budget);
        app.announce_reload().await;
    }

    /// Notifies the log that the configuration on trial has been confirmed.
    pub async fn keep_trial(&self, config: &Config) {
        let mut store = SiteConfig::clone(&self.app.site.current_config());
        store.selections = Some(selections(config, TrialPhase::Kept));
        if let Err(error) = self.app.site.reload(&store).await {
            log::error!("the log keeps its settings: {error}");
        }
    }

    /// Publishes the details of the running configuration to the admin server.
    pub fn publish(&self, config: &Config, wear_budget: String) {
        let app = &self.app;
        let (mqtt, kafka) = (app.broker.addresses(), app.kafka.listeners());
        let devices = app.devices.addresses();
        let mut routes = config.routes.iter();
        let site_ack_filter = routes.find(|route| route.ack == AckLevel::Site);
        let volatile = machine::Mounts::read().why_volatile(&config.storage.dir);
        app.set_current(Current {
            settings: config.settings(),
            digests: config.digests(app.membership.has_central_referee()),
            fleet_digest: config.fleet_digest(),
            wear_budget,
            volatile: volatile.filter(|_| !config.storage.allow_volatile),
            site_ack_filter: site_ack_filter.map(|route| route.filter.clone()),
            doors: Doors {
                mqtt: mqtt.iter().map(|(at, _)| at.to_string()).collect(),
                kafka: kafka.iter().map(|one| one.address.to_string()).collect(),
                device: devices.iter().map(ToString::to_string).collect(),
                http: self.admin.http(),
                ..self.admin.doors.clone()
            },
        });
    }
}

/// Switches the users and the MQTT door on the thread that serves the connections, so that no
/// connection sees the new password and ACL files together with the old listeners.
async fn switch_mqtt(app: Arc<App>, users: Option<PreparedUsers>, broker: PreparedBroker) {
    let switch = async move {
        users.into_iter().for_each(|users| app.users.commit(users));
        within(TOPICS_TIMEOUT, app.broker.commit(broker)).await;
    };
    background::spawn(switch).await;
}

/// Builds the rejection for a listener that cannot be opened, located at the line that sets its
/// address.
pub fn cannot_open(config: &Config, endpoint: &Endpoint, error: &BindError) -> Rejection {
    let (door, settings) = (error.key.split('.').next(), config.settings());
    let sets_address = |it: &&admin::api::Setting| {
        let value = it.value.as_str().map(|it| it.trim_start_matches('@'));
        it.key.split('.').next() == door && value == Some(&error.address)
    };
    let setting = settings.iter().rfind(sets_address);
    let key = setting.map_or(error.key, |it| &it.key);
    let failure = match endpoint {
        Endpoint::Tcp(_) => cannot_listen_by_key(error, key),
        _ => {
            let text = format!("cannot listen at {}: {}", error.address, error.error);
            let fix = format!("set {key} to a free name in a folder that the gateway may write to");
            Failure::new(Exit::UNAVAILABLE, text).fix(fix)
        }
    };
    let location = setting.map_or_else(|| config.source.to_string(), |it| it.source.to_string());
    Rejection::of_key(&location, key, failure)
}

/// Waits a moment for a change of topics, which goes on in the background after that.
async fn await_topics(change: impl Future<Output = ()> + Send + 'static) {
    let mut task = background::spawn(change);
    if within(TOPICS_TIMEOUT, &mut task).await.is_none() {
        log::warn!("the topics get their new settings once the site has a leader");
        task.detach();
    }
}
