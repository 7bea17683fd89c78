//! A gateway joins a running one: it copies the log, brings its own messages, and both go on.

use crate::gateways::{AGREED, Network, has, invite, join, publish, sees_lead, site_status};
use crate::support::gateway::Gateway;
use crate::support::load::value;
use crate::support::mqtt::{Client, Hello};
use crate::support::{eventually, proved};

#[test]
fn two_gateways_share_one_log() {
    let network = Network::new();
    let (first, second) = (network.start(1, ""), network.start(2, ""));
    publish(&first, "1");
    publish(&second, "2");
    let mut reader = Client::connect(first.mqtt(), &Hello::v3("reader"));
    reader.subscribe(&[("#", 1)]);
    let said = join(&second, &invite(&first, "gw1"), "gw2", &[]);
    assert!(said.ends_with("member of plant-north, 2 of 2\n"), "{said}");
    assert_eq!(site_status(&second)["before_left"], 0);
    publish(&first, "3");
    publish(&second, "4");
    for gateway in [&first, &second] {
        has(gateway, &["1", "2", "3", "4"]);
        sees_lead(gateway, "gw1");
    }
    // The message of before is in the log, and opens no door a second time.
    let received = [reader.receive().1, reader.receive().1];
    assert_eq!(received, [b"3", b"4"]);
    let meaning = site_status(&second)["acknowledged"].clone();
    assert_eq!(meaning, "on the disks of two gateways");
    proved(
        "site",
        "two gateways share one log; what each had before is there once",
    );
}

#[test]
fn messages_of_before_can_be_dropped() {
    let network = Network::new();
    let (first, second) = (network.start(1, ""), network.start(2, ""));
    publish(&first, "1");
    publish(&second, "2");
    join(&second, &invite(&first, "gw1"), "gw2", &["--forget"]);
    publish(&second, "3");
    has(&first, &["1", "3"]);
}

#[test]
fn a_new_card_takes_the_place_of_a_gateway() {
    let network = Network::new();
    let (first, second) = (network.start(1, ""), network.start(2, ""));
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    publish(&second, "1");
    second.kill9();
    let third = network.start(3, "");
    join(
        &third,
        &invite(&first, "gw1"),
        "gw2",
        &["--replaces", "gw2"],
    );
    has(&third, &["1"]);
    let status = site_status(&third);
    assert_eq!(status["members"].as_array().unwrap().len(), 2, "{status}");
}

fn retain(gateway: &Gateway, topic: &str, payload: &str) {
    let mut device = Client::connect(gateway.mqtt(), &Hello::v3("device"));
    device.retain_acked(topic, payload.as_bytes());
    device.disconnect();
}

#[test]
fn of_two_states_of_one_thing_that_of_the_site_stays() {
    let network = Network::new();
    let (first, second) = (network.start(1, ""), network.start(2, ""));
    retain(&first, "lamp/1", "on");
    retain(&second, "lamp/1", "off");
    retain(&second, "lamp/2", "off");
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    eventually("both states", AGREED, || {
        let said = first.ask(&["retained", "lamp/#", "--json"]);
        let list: serde_json::Value = serde_json::from_str(&said).unwrap();
        (said.contains("lamp/2") && said.contains("lamp/1")).then_some(list)
    });
    let mut reader = Client::connect(first.mqtt(), &Hello::v3("reader"));
    reader.subscribe(&[("lamp/1", 1)]);
    assert_eq!(reader.receive().1, b"on");
}

/// The older state came first, and then counted as the site's.
#[test]
fn of_the_states_that_a_gateway_brings_the_newest_stays() {
    let network = Network::new();
    let (first, second) = (network.start(1, ""), network.start(2, ""));
    retain(&second, "lamp/gone", "on");
    retain(&second, "lamp/gone", "");
    // More than one read of the old log takes.
    for round in 0..20 {
        retain(&second, "lamp/1", &value(1, round, 100_000));
    }
    retain(&second, "lamp/1", "off");
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    let said = eventually("the state", AGREED, || {
        let said = first.ask(&["retained", "lamp/#", "--json"]);
        said.contains("lamp/1").then_some(said)
    });
    assert!(!said.contains("lamp/gone"), "a deleted state is back");
    let mut reader = Client::connect(first.mqtt(), &Hello::v3("reader"));
    reader.subscribe(&[("lamp/1", 1)]);
    assert!(reader.receive().1 == b"off", "an older state stays");
}

/// It took itself for a member, and refused every invitation.
#[test]
fn a_gateway_that_was_taken_out_comes_back_with_what_it_took_meanwhile() {
    let network = Network::new();
    let (first, second) = (network.start(1, ""), network.start(2, ""));
    publish(&first, "before");
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    assert!(!first.run(&["site", "remove", "gw1"]).status.success());
    second.ask(&["site", "remove", "gw1"]);
    publish(&first, "outside");
    publish(&second, "inside");
    let token = invite(&second, "gw2");
    eventually("it joins", AGREED, || {
        let joined = first.run(&["site", "join", &token, "--name", "gw1"]);
        joined.status.success().then_some(())
    });
    has(&second, &["before", "outside", "inside"]);
}
