//! A gateway joins a running one: it copies the log, brings its own messages, and both go on.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use kafka_wire::{Compression, Header};
use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, has, invite, join, publish, sees_lead, site_status};
use test_support::load::value;
use test_support::mqtt::{Client, Hello, Packet};
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::{assert_contains, eventually, proved, wait_until};

#[test]
fn two_gateways_share_one_log() {
    let network = Network::new();
    let [first, second] = network.singles("");
    publish(&first, "1");
    publish(&second, "2");
    let mut reader = first.subscriber(&Hello::v3("reader"), "#", 1);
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
    proved!("two gateways share one log; what each had before is there once");
}

#[test]
fn messages_of_before_can_be_dropped() {
    let network = Network::new();
    let [first, second] = network.singles("");
    publish(&first, "1");
    publish(&second, "2");
    join(&second, &invite(&first, "gw1"), "gw2", &["--forget"]);
    publish(&second, "3");
    has(&first, &["1", "3"]);
}

#[test]
fn a_new_card_takes_the_place_of_a_gateway() {
    let network = Network::new();
    let (first, second) = network.pair("");
    publish(&second, "1");
    // A follower acknowledges from its own spool if the leader is slow.
    has(&first, &["1"]);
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
    let mut device = gateway.connect(&Hello::v3("device"));
    device.retain_acked(topic, payload.as_bytes());
    device.disconnect();
}

#[test]
fn of_two_states_of_one_thing_that_of_the_site_stays() {
    let network = Network::new();
    let [first, second] = network.singles("");
    retain(&first, "lamp/1", "on");
    retain(&second, "lamp/1", "off");
    retain(&second, "lamp/2", "off");
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    eventually("both states", AGREED, || {
        let said = first.ask(&["retained", "lamp/#", "--json"]);
        let list: serde_json::Value = serde_json::from_str(&said).unwrap();
        (said.contains("lamp/2") && said.contains("lamp/1")).then_some(list)
    });
    let mut reader = first.subscriber(&Hello::v3("reader"), "lamp/1", 1);
    assert_eq!(reader.receive().1, b"on");
}

/// The older state came first, and then counted as the site's.
#[test]
fn of_the_states_that_a_gateway_brings_the_newest_stays() {
    let network = Network::new();
    let [first, second] = network.singles("");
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
    let mut reader = first.subscriber(&Hello::v3("reader"), "lamp/1", 1);
    assert!(reader.receive().1 == b"off", "an older state stays");
}

/// It took itself for a member, and refused every invitation.
#[test]
fn a_gateway_that_was_taken_out_comes_back_with_what_it_took_meanwhile() {
    let network = Network::new();
    let [first, second] = network.singles("");
    publish(&first, "before");
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    assert!(!first.run(&["site", "remove", "gw1"]).status.success());
    second.ask(&["site", "remove", "gw1"]);
    publish(&first, "outside");
    publish(&second, "inside");
    let token = invite(&second, "gw2");
    wait_until("it joins", AGREED, || {
        let joined = first.run(&["site", "join", &token, "--name", "gw1"]);
        joined.status.success()
    });
    has(&second, &["before", "outside", "inside"]);
}

/// One of a device's messages at a time, so that each is a request of its own.
fn publish_numbers(gateway: &Gateway, numbers: Range<u32>) {
    let values = numbers.map(|number| value(0, number, 1000));
    gateway.publish_each(&Hello::v3("meter"), "meter", values);
}

/// Lets a gateway join, and publishes the next numbers there as soon as it has started again.
fn join_and_go_on(joins: &Gateway, member: &Gateway, numbers: Range<u32>) {
    let mut witness = joins.connect(&Hello::v3("witness"));
    let token = invite(member, "gw1");
    thread::scope(|scope| {
        scope.spawn(|| {
            wait_until("it joins", AGREED, || {
                let joined = joins.run(&["site", "join", &token, "--name", "gw2"]);
                joined.status.success()
            });
        });
        witness.until_closed(AGREED).unwrap();
        // The old listener can outlive its clients for a moment, so a dial proves nothing.
        eventually("it is back", AGREED, || {
            let mut client = Client::dial(joins.mqtt()).ok()?;
            client.greet(&Hello::v3("witness")).ok()
        });
        publish_numbers(joins, numbers.clone());
    });
    let stored = eventually("all messages", AGREED, || {
        Some(member.log("mqtt")).filter(|stored| stored.len() >= numbers.end as usize)
    });
    let is_misplaced = |number: &u32| stored[*number as usize].value != value(0, *number, 1000);
    assert_eq!((0..numbers.end).find(is_misplaced), None);
    assert_eq!(stored.len(), numbers.end as usize);
}

#[test]
fn a_join_keeps_the_order_of_each_key() {
    let network = Network::new();
    let [first, second] = network.singles("");
    let mut device = second.connect(&Hello::v3("meter"));
    for number in 0..3000 {
        let payload = value(0, number, 1000);
        match number % 100 {
            99 => _ = device.publish_acked("meter", payload.as_bytes()),
            _ => _ = device.publish("meter", payload.as_bytes(), 1, false),
        }
    }
    join_and_go_on(&second, &first, 3000..3020);
}

/// Its spool went one message at a time, behind newer ones.
#[test]
fn a_gateway_that_is_invited_again_submits_its_spool_first() {
    let network = Network::new();
    let (first, second) = network.pair("");
    publish_numbers(&second, 0..1);
    first.ask(&["site", "remove", "gw2"]);
    publish_numbers(&second, 1..200);
    let commits = || first.status()["log"]["committed"].as_u64().unwrap();
    let before = commits();
    join_and_go_on(&second, &first, 200..220);
    let commits = commits() - before;
    assert!(commits < 100, "{commits} commits");
}

/// The site lacks the topic of the old messages, and has no leader that could create it.
#[test]
fn messages_of_before_that_cannot_be_added_raise_an_alarm_and_hold_nobody_up_for_long() {
    let network = Network::new();
    let [first, second] = network.singles("");
    publish(&first, "1");
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    let former = network.start(3, "[[route]]\nfilter = \"#\"\ntopic = \"old\"\n");
    publish(&former, "old");
    former.stop();
    first.kill9();
    second.kill9();
    std::fs::rename(network.data(3), network.data(2).join("before")).unwrap();

    let second = network.start(2, "");
    let is_merging = || second.alarm("site.merging").is_some();
    assert!(is_merging());
    let mut device = second.connect(&Hello::v3("device"));
    device.publish("plant/press1/temp", b"2", 1, false);
    let is_ack = |packet: &Packet| matches!(packet, Packet::Puback { .. });
    device.try_wait(Duration::from_secs(30), is_ack).unwrap();
    let first = network.start(1, "");
    wait_until("the alarm ends", AGREED, || !is_merging());
    has(&first, &["1", "2"]);
    eventually("the old message", AGREED, || first.log_now("old")?.pop());
}

#[test]
fn a_withheld_copy_that_a_join_brings_says_so_to_the_uplinks() {
    let network = Network::new();
    let [first, second] = network.singles("");
    publish(&second, "1");
    let mut copy = record("70.7");
    copy.key = Some("hall/fahrenheit".into());
    for (key, value) in [("mqtt.topic", "hall/celsius"), ("mqtt.client_id", "probe")] {
        let (key, value) = (key.into(), Some(value.into()));
        copy.headers.push(Header { key, value });
    }
    let batch = batch_of(Compression::None, &[copy]);
    second.kafka().produce("mqtt", &batch).unwrap();
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    wait_until("the copy is in the site", AGREED, || {
        first.log_now("mqtt").is_some_and(|it| it.len() == 2)
    });
    let stored = first.command("tail mqtt --from-beginning -e --json");
    assert_contains(&stored, r#"["edge-withheld","hall/fahrenheit"]"#);
}
