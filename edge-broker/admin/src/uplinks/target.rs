//! The kinds of uplink, and how each is checked and started.
//!
//! A new kind implements [`Kind`] and [`Client`] in a folder of its own. It also needs a variant of
//! [`Target`], one of [`edge_site::CursorKind`], which is stored, and its sections in the schema.

use std::sync::Arc;

use base::background::BoxFuture;
use bridge::{Bridge, UpstreamConfig};
use cloud_sync::{CentralConfig, CheckedTopic, Commands};
use edge_site::{Cursor, Site};
use mqtt_door::Broker;
use sinks::archive::{self, Archive, ArchiveConfig, History, Reader};
use sinks::http::{self, Http, HttpConfig};
use uplink::{Client, Kind, check::Check, clock::ServerClock};

use super::kafka;
use crate::reporter::{Outlet, Reporter, Written};

/// The server of an uplink.
#[derive(Debug, Clone, PartialEq)]
pub enum Target {
    /// A Kafka cluster.
    Kafka(Box<CentralConfig>),
    /// An MQTT broker.
    Mqtt(Box<UpstreamConfig>),
    /// A bucket or a folder.
    Archive(Box<ArchiveConfig>),
    /// A server that takes POST requests.
    Http(Box<HttpConfig>),
}

/// The parts of the gateway that an uplink works with.
pub(super) struct Context<'a> {
    pub site: &'a Site,
    pub broker: &'a Broker,
    pub history: &'a History,
    pub cursor: Cursor,
    pub clock: Arc<ServerClock>,
}

/// What some kinds of uplink run beside forwarding.
#[derive(Default)]
pub(crate) struct Extras {
    pub commands: Option<Commands>,
    pub reporter: Option<Reporter>,
    /// The reader through which Kafka consumers fetch from an archive.
    pub reader: Option<Arc<Reader>>,
}

/// The site whose uplinks are checked.
#[derive(Debug, Clone, Default)]
pub struct CheckedSite {
    /// The site's name. `None` if it is not configured, and so is stored only in the data folder.
    pub name: Option<String>,
    /// The site's topics, whether they are forwarded or not.
    pub topics: Vec<CheckedTopic>,
    /// The number of gateways, or 0 if there is no site yet.
    pub gateways: usize,
    /// Whether to test central as the site's referee.
    pub has_central_referee: bool,
}

impl Target {
    pub(super) fn kind(&self) -> &dyn Kind {
        match self {
            Target::Kafka(config) => &**config,
            Target::Mqtt(config) => &**config,
            Target::Archive(config) => &**config,
            Target::Http(config) => &**config,
        }
    }

    /// Tests each step of reaching the server, for `uplink check`. `site` lists only this uplink's
    /// topics.
    pub(crate) async fn check(&self, name: &str, site: CheckedSite) -> Check {
        let site_name = site.name.as_deref().unwrap_or("site");
        let partitions = site.topics.iter().map(|it| u64::from(it.partitions)).sum();
        match self {
            Target::Kafka(config) => Box::pin(kafka::check(config, name, site)).await,
            Target::Mqtt(config) => Box::pin(bridge::check(config, name, site_name)).await,
            Target::Archive(config) => archive::check(config, name, partitions).await,
            Target::Http(config) => http::check(config, name).await,
        }
    }

    /// Starts the uplink. An unreachable server raises an alarm, and is retried.
    pub(super) fn start(&self, context: Context<'_>, extras: &mut Extras) -> Arc<dyn Client> {
        let for_sink = sinks::Context {
            site: context.site.clone(),
            cursor: context.cursor.clone(),
            routes: context.broker.routes_now(),
        };
        match self {
            Target::Kafka(config) => kafka::start(config, context, extras),
            Target::Mqtt(config) => {
                let bridge = Bridge::start((**config).clone(), context.broker, context.cursor);
                let start = || Reporter::start(Box::new(bridge.clone()), config.status_interval_s);
                extras.reporter = (!config.status_topic.is_empty()).then(start);
                bridge
            }
            Target::Archive(config) => {
                let archive = Archive::start((**config).clone(), for_sink, context.history);
                extras.reader.clone_from(&archive.reader);
                archive
            }
            Target::Http(config) => Http::start(config, for_sink, context.clock),
        }
    }
}

impl Outlet for Arc<Bridge> {
    fn is_site_wide(&self) -> bool {
        true
    }

    fn write<'a>(&'a mut self, _name: &'a str, json: Vec<u8>) -> BoxFuture<'a, Written> {
        let written = if self.publish_status(json) {
            Written::Sent
        } else {
            Written::Unreachable
        };
        Box::pin(std::future::ready(written))
    }
}
