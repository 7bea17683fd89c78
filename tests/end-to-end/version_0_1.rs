//! Settings of version 0.1 that still work beside those of today.

use crate::old_data::archive::fixture;
use test_support::gateway::{Gateway, Setup, command_on};
use test_support::mqtt::{Hello, SOON};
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
