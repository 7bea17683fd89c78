//! Topics of Kafka clients on a real site: which of them go to central, and after a restart.

use std::sync::Arc;

use edge_site::{FORWARD_DEFAULT, Priority, Site, SiteConfig};
use kafka_door::ForwardRules;
use mqtt_door::{Broker, BrokerConfig, RouteConfig};
use routes::Routes;
use test_support::transaction::transact;
use uplink::Client;

use crate::tests::{Central, until};

/// A gateway with a route from `plant/+` to `plant.{1}`.
struct House {
    site: Site,
    rules: ForwardRules,
    broker: Broker,
}

impl House {
    async fn start(folder: &tempfile::TempDir, include: &[&str]) -> House {
        let (site, _) = Site::open(folder.path(), SiteConfig::default()).unwrap();
        let mut config = BrokerConfig::default();
        config.mqtt.listener.clear();
        config.routes = vec![RouteConfig {
            filter: "plant/+".into(),
            topic: "plant.{1}".into(),
            priority: Some(Priority::High),
            ..RouteConfig::default()
        }];
        let routes = Arc::new(Routes::compile(&config.site_name, &config.routes).unwrap());
        let include: Vec<String> = include.iter().map(|text| text.to_string()).collect();
        let exclude = cloud_sync::CentralConfig::default().exclude;
        let rules = ForwardRules::new(&include, &exclude, &routes);
        let broker = mqtt_door::start(config, site.clone()).await.unwrap();
        rules.clone().apply(site.clone(), None).await;
        House {
            site,
            rules,
            broker,
        }
    }

    /// As the Kafka door does.
    async fn create(&self, name: &str, forward: Option<bool>) {
        let mut settings = self.rules.settings_for(name);
        settings.extend(forward.map(|given| ("edge.forward".to_owned(), given.to_string())));
        self.site.create_topic(name, None, &settings).await.unwrap();
    }

    /// The topics that go to central, except the route's own for unnamed messages; then it stops.
    async fn forwarded(self) -> Vec<String> {
        let topics = self.site.topics();
        self.broker.stop().await;
        self.site.stop().await;
        let going = topics.iter().filter(|topic| topic.config.forward);
        let names = going.map(|topic| topic.name.to_string());
        names.filter(|name| name != "plant.unnamed-1").collect()
    }
}

#[test]
fn a_topic_of_a_kafka_client_goes_to_central_by_a_route_or_by_include() {
    smol::block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let house = House::start(&folder, &["app-*", "_schemas"]).await;
        for name in ["orders", "app-1", "app-changelog", "_schemas", "plant.oven"] {
            house.create(name, None).await;
        }
        let oven = house.site.topics().get("plant.oven").unwrap().clone();
        assert_eq!(oven.config.priority, Priority::High);
        assert_eq!(house.forwarded().await, ["app-1", "mqtt", "plant.oven"]);
    });
}

#[test]
fn a_start_applies_include_to_topics_for_which_nobody_chose() {
    smol::block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let house = House::start(&folder, &["was-*"]).await;
        house.create("app-1", None).await;
        house.create("app-private", Some(false)).await;
        house.create("chosen", Some(true)).await;
        house.create("was-included", None).await;
        house.site.ensure_topic("older").await.unwrap();
        let before = ["chosen", "mqtt", "older", "was-included"];
        assert_eq!(house.forwarded().await, before);
        let house = House::start(&folder, &["app-*"]).await;
        let after = ["app-1", "chosen", "mqtt", "older"];
        assert_eq!(house.forwarded().await, after);
    });
}

#[test]
fn settings_that_are_taken_back_do_not_send_a_topic_to_central() {
    smol::block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let house = House::start(&folder, &[]).await;
        house.create("orders", Some(true)).await;
        let back = ["edge.forward", FORWARD_DEFAULT].map(|name| (name.to_owned(), None));
        let configured = house.site.configure_topic("orders", back.into()).await;
        configured.unwrap();
        assert_eq!(house.forwarded().await, ["mqtt"]);
    });
}

#[test]
fn central_gets_committed_records_only_and_an_open_transaction_waits() {
    smol::block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let house = House::start(&folder, &["orders"]).await;
        house.create("orders", None).await;
        let site = &house.site;
        let tp = site.topics().get("orders").unwrap().partition(0);
        let (yes, no) = (Some(true), Some(false));
        for (value, commits) in [("a", yes), ("b", no), ("c", yes), ("d", no), ("e", None)] {
            transact(site, tp, value, commits).await;
        }
        let central = Central::start().await;
        let sync = central.forward(site);
        let is_at_the_open_one = || site.marks(tp).unwrap().forwarded == Some(8);
        until("progress passes the last marker", is_at_the_open_one).await;
        let topics = sync.status().topics;
        let waiting: u64 = topics.iter().map(|topic| topic.waiting_records).sum();
        assert_eq!(waiting, 1, "the record of the open transaction");
        let mut values = Vec::new();
        for batch in central.batches("orders").await {
            assert!(!batch.header().is_transactional());
            let records = batch.records(1 << 20).unwrap();
            values.extend(records.map(|record| record.unwrap().1.value.unwrap()));
        }
        assert_eq!(values, ["a", "c"]);
        assert!(site.status().await.ledger.is_empty());
        sync.shell().stop().await;
        house.forwarded().await;
    });
}
