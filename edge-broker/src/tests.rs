//! Tests that need several parts, and a Kafka door that stands in for central in them.

mod forward_rules;

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Parser;
use cloud_sync::{CentralConfig, CloudSync};
use edge_site::{RecordBatch, Site, SiteConfig};
use kafka_door::Kafka;
use users::Users;

use crate::cli::{Cli, Command};
use crate::config::Config;
use crate::serve::start::kafka_config;

/// A site with an open Kafka door.
pub struct Central {
    site: Site,
    kafka: Kafka,
    _folder: tempfile::TempDir,
}

impl Central {
    pub async fn start() -> Central {
        let folder = tempfile::tempdir().unwrap();
        let doors = ["--mqtt", "127.0.0.1:0", "--kafka", "127.0.0.1:0"];
        let serve = ["edge-broker", "serve", "--config", "/dev/null"];
        let Command::Serve(args) = Cli::parse_from(serve.into_iter().chain(doors)).command else {
            unreachable!()
        };
        let config = Config::load(&args).unwrap();
        let (site, _) = Site::open(folder.path(), SiteConfig::default()).unwrap();
        let users = Users::start(&site, &config.account_settings()).await;
        Central {
            kafka: kafka_door::start(
                kafka_config(&config, &site, &users).unwrap(),
                &site,
                sinks::archive::History::new(&site).into(),
            ),
            site,
            _folder: folder,
        }
    }

    /// Starts a forwarder that sends here at once.
    pub fn forward(&self, site: &Site) -> Arc<CloudSync> {
        let config = CentralConfig {
            bootstrap: vec![self.kafka.listeners()[0].address.to_string()],
            drain_jitter_s: 0,
            linger_ms: 0,
            ..CentralConfig::default()
        };
        let context = cloud_sync::Context {
            site: site.clone(),
            cursor: site.cursor(edge_site::CENTRAL),
            clock: Arc::default(),
            grown_limit: Box::new(|it| it.max_message_bytes),
            routes: Arc::new(|| Arc::new(routes::Routes::compile("", &[]).unwrap())),
        };
        CloudSync::start(config, context)
    }

    /// The batches of a topic's first partition.
    pub async fn batches(&self, topic: &str) -> Vec<RecordBatch> {
        let tp = self.site.topics().get(topic).unwrap().partition(0);
        self.site.read(tp, 0, 1 << 20).await.unwrap()
    }

    /// Records in a topic's first partition.
    pub fn count(&self, topic: &str) -> i64 {
        let tp = self.site.topics().get(topic).map(|t| t.partition(0));
        let marks = tp.and_then(|tp| self.site.marks(tp));
        marks.map_or(0, |marks| marks.committed_end)
    }
}

pub async fn until(what: &str, done: impl Fn() -> bool) {
    let begun = Instant::now();
    while !done() {
        assert!(begun.elapsed() < Duration::from_secs(20), "{what}");
        smol::Timer::after(Duration::from_millis(10)).await;
    }
}
