//! Starts the parts of a gateway in order, and connects them with each other.
//!
//! ```text
//!  admin server ─▶ log ─▶ membership ─▶ users ─▶ MQTT door ─▶ device door ─▶ uplinks ─▶ Kafka door
//! ```
//! Each part is added to [`Parts`] as soon as it runs, so a start that fails stops what it began.

use std::sync::Arc;

use admin::uplinks::{UplinkConfig, Uplinks};
use admin::{Admin, App, Facts, Handles, Parts, RulesPart, Stage};
use edge_site::resend::{Selection, Selections, TrialPhase};
use edge_site::{Site, SiteConfig, node_id};
use host::bind_failure::cannot_listen;
use host::failure::{Exit, Failure};
use host::signals::Signals;
use kafka_door::{ForwardRules, KafkaConfig};
use membership::{Membership, swap};
use mqtt_door::{Broker, BrokerConfig};
use routes::Routes;
use rules::Rules;
use users::Users;

use super::banner::{self, row};
use super::folder::Folder;
use super::progress::Note;
use super::reload::StatusPart;
use super::switch::Gateway;
use crate::config::{Config, Source};

/// Starts all parts of the gateway, and then makes them available to the admin server.
pub async fn start(
    status: &Arc<StatusPart>,
    signals: &Signals,
    parts: &mut Parts,
) -> Result<Gateway, Failure> {
    let config = &*status.running();
    let mut folder = Folder::lock(config)?;
    status.close_trial();
    crate::private::restrict_data_folder(config);
    let admin = Admin::start(&config.storage.dir, &config.admin)?;
    let admin = parts.add(Stage::Admin, Arc::new(admin));
    let (store, wear_budget) = (folder.site.clone(), folder.wear_budget.clone());
    folder.site.selections = Some(selections(config, TrialPhase::Off));
    let budgets = budget_lines(&folder);
    let (site, opened) = folder.open()?;
    parts.add(Stage::Log, Arc::new(site.clone()));
    signals.enable_graceful_stop();
    let node = node_id(opened.store_id);
    banner::print_head(config);
    banner::print_damage(&opened, &site.status().await);
    if status.args.verbose {
        row("site", &format!("{}   node {node}", site.name()));
        banner::print_log(&opened);
        budgets.iter().for_each(|(name, text)| row(name, text));
    }
    let facts = facts(config, &status.source(), &store, node);
    let handles = start_on_log(config, site, store, parts).await?;
    let app = Arc::new(App::new(handles, parts.clone(), facts));
    let gateway = Gateway::new(app.clone(), admin.clone(), status.edits.clone(), config);
    gateway.publish(config, wear_budget);
    admin.set_program(status.clone());
    admin.enter(&app);
    Ok(gateway)
}

/// Describes which records each uplink sends, so that the log can find the records that a change of
/// the configuration abandons.
pub fn selections(config: &Config, trial: TrialPhase) -> Selections {
    let uplinks = config.uplinks.iter().map(|uplink| Selection {
        cursor: uplink.cursor(),
        filters: uplink.filters(),
    });
    Selections {
        uplinks: uplinks.collect(),
        trial,
    }
}

/// The lines of the banner about disk space, wear and memory.
fn budget_lines(folder: &Folder) -> [(&'static str, String); 3] {
    [
        ("space", folder.space_budget.clone()),
        ("wear", folder.wear_budget.clone()),
        ("memory", folder.memory_budget.clone()),
    ]
}

/// Starts the parts that need the open log.
async fn start_on_log(
    config: &Config,
    site: Site,
    store: SiteConfig,
    parts: &mut Parts,
) -> Result<Handles, Failure> {
    let (data, central) = (&config.storage.dir, &config.central);
    if swap::before(data).exists() {
        // Messages from before this gateway joined must precede all new ones from the doors.
        site.hold_appends();
    }
    let routes = Routes::compile(&site.name(), &config.routes);
    let routes = routes.map_err(|error| mqtt_failure(config, &error.into()))?;
    let membership = Membership::start(data, &config.site, central, store, routes, &site).await;
    let membership = parts.add(Stage::Links, membership);
    let users = Users::start(&site, &config.account_settings()).await;
    let users = parts.add(Stage::Admin, users);
    let listed = users.clone();
    let file_users = move || listed.of_files().into_iter().map(|it| it.name).collect();
    membership.list_file_users_by(Box::new(file_users));
    let broker = parts.add(Stage::Door, start_mqtt(config, &site, &users).await?);
    let kafka = kafka_config(config, &site, &users)?;
    carry_live(&membership, &broker);
    let devices = parts.add(Stage::Door, start_devices(config, &site, &broker).await?);
    parts.add(Stage::Uplink, Arc::new(Note::of(data).start(&site).await));
    let uplinks = Uplinks::start(&config.uplinks, &site, &broker);
    let uplinks = parts.add(Stage::Uplink, Arc::new(uplinks));
    let (routes, publisher) = (broker.routes_now(), broker.rule_publisher());
    let settings = (&config.rules[..], &config.site.time_zone[..]);
    let rules = Arc::new(Rules::start(settings, broker.history(), routes, publisher));
    parts.add(
        Stage::Uplink,
        Arc::new(RulesPart(rules.clone(), site.clone())),
    );
    let kafka = kafka_door::start(kafka, &site, uplinks.history.clone());
    let kafka = parts.add(Stage::Door, Arc::new(kafka));
    let announce = membership.carry_listeners(kafka.announcement_receiver());
    kafka.announce_by(Box::new(announce));
    Ok(Handles {
        site,
        broker,
        devices,
        kafka,
        users,
        uplinks,
        rules,
        membership,
    })
}

async fn start_devices(
    config: &Config,
    site: &Site,
    broker: &Arc<Broker>,
) -> Result<Arc<device_door::Devices>, Failure> {
    let started = device_door::start(&config.device, config.acknowledges_central(), site, broker);
    let failure = |error| cannot_listen(&error, "--device", 7883);
    Ok(Arc::new(started.await.map_err(failure)?))
}

async fn start_mqtt(config: &Config, site: &Site, users: &Users) -> Result<Arc<Broker>, Failure> {
    let doors = BrokerConfig {
        site_name: site.name(),
        accounts: users.accounts.clone(),
        ..config.broker()
    };
    let started = mqtt_door::start(doors, site.clone()).await;
    started
        .map(Arc::new)
        .map_err(|error| mqtt_failure(config, &error))
}

fn mqtt_failure(config: &Config, error: &mqtt_door::StartError) -> Failure {
    match error {
        mqtt_door::StartError::Bind(error) => cannot_listen(error, "--mqtt", 1883),
        _ => Failure::new(Exit::CONFIG, format!("{}: {error}", config.source)),
    }
}

/// Relays QoS 0 messages between this gateway's clients and those of the other gateways.
fn carry_live(membership: &Membership, broker: &Arc<Broker>) {
    let receiver = Arc::downgrade(broker);
    broker.set_live_sender(membership.carry_live(Box::new(move |message| {
        if let Some(broker) = receiver.upgrade() {
            broker.handle_live_message(message);
        }
    })));
}

pub fn kafka_config(
    config: &Config,
    site: &Site,
    users: &Arc<Users>,
) -> Result<KafkaConfig, Failure> {
    let routes = Routes::compile(&site.name(), &config.routes);
    let routes = routes.map_err(|error| mqtt_failure(config, &error.into()))?;
    let routes = routes.withholding_misrouted(config.mqtt.withhold_misrouted);
    let routes = Arc::new(routes.withholding_copies(config.withholds_unjudged_copies));
    let central = &config.central;
    let clusters = config.uplinks.iter().filter_map(UplinkConfig::kafka);
    let store = users.clone();
    Ok(KafkaConfig {
        set_quota: Box::new(move |key, change| {
            let users = store.clone();
            Box::pin(async move { users.set_quota(key, change).await })
        }),
        settings: config.kafka.clone(),
        forward_rules: ForwardRules::new(&central.include, &central.exclude, &routes),
        routes,
        withholds_copies: config.mqtt.withhold_copies,
        accounts: users.accounts.clone(),
        central: clusters.flat_map(|it| it.bootstrap.clone()).collect(),
        log_repeat_s: config.log.repeat_s,
    })
}

/// Collects the facts that do not change while the gateway runs.
fn facts(config: &Config, source: &Source, site: &SiteConfig, node: String) -> Facts {
    Facts {
        data: config.storage.dir.clone(),
        config: source.to_string(),
        node,
        memory_bytes_max: site.memory_bytes_max as u64,
    }
}
