//! Parts that tests of several modules share: a Kafka door as central, a producer's transactions.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Parser;
use cloud_sync::CentralConfig;
use edge_site::coordinator::{Call, TransactionCall};
use edge_site::state::ProducerEpoch;
use edge_site::{AckLevel, AppendRequest, Record, RecordBatch, Site, SiteConfig, TopicPartition};
use kafka_wire::{BatchBuilder, Compression};

use crate::cli::{Cli, Command};
use crate::config::Config;
use crate::kafka::{self, Kafka};
use crate::users::Users;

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
        let bridge = bridge::start(config.bridge.clone(), site.clone()).await;
        let bridge = Arc::new(bridge.unwrap());
        let users = Users::open(&site, &config.bridge.mqtt).await;
        Central {
            kafka: kafka::start(&config, &site, &bridge, &users),
            site,
            _folder: folder,
        }
    }

    /// Settings of a forwarder that sends here at once.
    pub fn config(&self) -> CentralConfig {
        CentralConfig {
            bootstrap: vec![self.kafka.listeners[0].address.to_string()],
            drain_jitter_s: 0,
            linger_ms: 0,
            ..CentralConfig::default()
        }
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

/// A producer writes one record in a transaction; `commits`: none = it stays open.
pub async fn transact(site: &Site, tp: TopicPartition, value: &'static str, commits: Option<bool>) {
    let call = |call| Call::Transaction(value.to_owned(), call);
    let init = TransactionCall::Init {
        timeout_ms: 60_000,
        was: None,
        fresh_id: fastrand::i64(1..1 << 40),
    };
    let producer: ProducerEpoch = site.call(call(init)).await.unwrap();
    let add = TransactionCall::AddPartitions(producer, vec![tp]);
    site.call::<()>(call(add)).await.unwrap();
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        value: Some(value.into()),
        ..Record::default()
    });
    let batch = builder.build(0, -1).in_transaction();
    let batch = batch.with_producer(producer.id, producer.epoch, 0);
    let request = AppendRequest::batches(vec![(tp, batch)], AckLevel::Disk);
    site.append(request).await.unwrap().await.unwrap();
    if let Some(commits) = commits {
        let end = TransactionCall::End(producer, commits);
        site.call::<()>(call(end)).await.unwrap();
    }
}
