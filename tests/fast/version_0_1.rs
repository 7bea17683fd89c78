//! Settings and library items of version 0.1 that still work beside those of today.

use bridge::{Anonymous, BridgeConfig, ListenerConfig, MqttConfig, RouteConfig};
use edge_log::sim::MemDisk;
use edge_log::{Checkpoint, Store, StoreConfig, SyncTimes};
use edge_site::core::{SiteOp, TopicOp};
use edge_site::{Refused, Site, SiteConfig};
use kafka_wire::{BatchBuilder, Compression, Header};

use crate::old_data::archive::fixture;
use test_support::gateway::{Gateway, Setup, command_on};
use test_support::mqtt::{Hello, SOON};
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::{scratch, wait_until};

/// The fixture has every key of 0.1 with its default.
#[test]
fn every_key_is_read() {
    let (dir, file) = (scratch(), fixture("config-0.1.toml"));
    let out = command_on(dir.path(), &["check-config", file.to_str().unwrap()]);
    assert!(out.status.success() && out.stderr.is_empty(), "{out:?}");
}

#[test]
fn subscriptions_max_counts_where_it_is_set() {
    let setup = Setup::fresh().config("[mqtt]\nsubscriptions_max = 2");
    let gateway = setup.start();
    let mut new = gateway.connect(&Hello::v5("new"));
    let filters = [("a", 1), ("b", 1), ("c", 1), ("a", 0)];
    assert_eq!(new.subscribe(&filters), [1, 1, 0x97, 0], "a is replaced");
    let limits = serde_json::json!([{ "key": "mqtt.subscriptions_max", "count": 1 }]);
    wait_until("status names the key", SOON, || {
        gateway.status()["devices"]["limits"] == limits
    });

    // The filters of a persistent session count after a restart, too.
    let hello = Hello::v3("kept").persistent();
    gateway.connect(&hello).subscribe(&filters[..2]);
    gateway.kill9();
    let gateway = setup.start();
    let mut kept = gateway.connect(&hello);
    assert_eq!(kept.subscribe(&filters[2..]), [0x80, 0]);
}

#[test]
fn without_the_key_a_client_may_have_more_than_a_thousand_subscriptions() {
    let gateway = Gateway::fresh();
    let names: Vec<String> = (0..1500).map(|n| format!("home/{n}")).collect();
    let filters: Vec<(&str, u8)> = names.iter().map(|name| (&name[..], 1)).collect();
    let mut client = gateway.connect(&Hello::v3("home"));
    assert_eq!(client.subscribe(&filters), [1; 1500]);
}

#[test]
fn puback_properties_reach_every_client_that_does_not_decline_them() {
    // A client leaves Request Problem Information out, sets it to 1, or sets it to 0.
    let requests = [vec![], vec![0x17, 1], vec![0x17, 0]];
    for (key, expected) in [(false, [false, true, false]), (true, [true, true, false])] {
        let config = format!("[mqtt]\npuback_properties = {key}");
        let gateway = Setup::fresh().config(&config).start();
        let told = requests.clone().map(|properties| {
            let hello = Hello {
                properties,
                ..Hello::v5("press")
            };
            let ack = gateway.connect(&hello).publish_acked("a/b", b"1");
            let names = ["edge-ack", "edge-topic", "edge-partition", "edge-offset"];
            names.iter().all(|name| ack.user(name).is_some())
        });
        assert_eq!(told, expected, "{config}");
    }
}

#[test]
fn the_bridge_tells_an_address_in_use_from_other_errors() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (site, _) = Site::open_on(MemDisk::new(1), SiteConfig::default()).unwrap();
    let is_in_use = |address: String| {
        let mut config = BridgeConfig::default();
        config.mqtt.listener[0].address = address;
        config.mqtt.listener[0].allow_anonymous = Anonymous::No;
        let started = smol::block_on(Box::pin(bridge::start(config, site.clone())));
        started.err().expect("no start").is_address_in_use()
    };
    assert!(is_in_use(taken.local_addr().unwrap().to_string()));
    assert!(!is_in_use("no port".into()));
    smol::block_on(site.stop());
}

#[test]
fn the_store_tells_its_first_index_and_its_sync_times() {
    let (mut store, _) = Store::open(MemDisk::new(1), StoreConfig::default()).unwrap();
    let SyncTimes { p50_us, p99_us, .. } = store.usage().sync_times;
    assert!(p50_us <= p99_us);
    assert_eq!(store.first_index(), 1);
    // A checkpoint that is ahead of the log lets it begin anew.
    let (index, term, data) = (40, 1, "state".into());
    store
        .save_checkpoint(&Checkpoint { index, term, data })
        .unwrap();
    assert_eq!(store.first_index(), 41);
}

#[test]
fn a_record_in_parts_gives_the_same_batch_as_a_whole_one() {
    let mut whole = record("71.3");
    let headers = [(&b"unit"[..], Some(&b"C"[..])), (b"none", None)];
    whole.headers.extend(headers.map(|(key, value)| Header {
        key: key.into(),
        value: value.map(Into::into),
    }));
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push_parts(whole.timestamp_ms, Some(b"k"), Some(b"71.3"), || {
        headers.into_iter()
    });
    assert_eq!(
        builder.build(0, -1).bytes(),
        batch_of(Compression::None, &[whole]).bytes()
    );
}

/// Most of this test is that it compiles.
#[test]
fn names_and_traits_are_there() {
    fn is_eq<T: Eq>() {}
    is_eq::<(MqttConfig, ListenerConfig, RouteConfig)>();
    is_eq::<(cloud_sync::TlsConfig, cloud_sync::SaslConfig)>();
    let _: SiteOp = TopicOp::Delete { name: "old".into() };
    assert!(matches!(Refused::NoLeader, Refused::NotLeader));
    let read: Anonymous = serde_json::from_str("\"loopback\"").unwrap();
    assert_eq!(read, Anonymous::Loopback);
}
