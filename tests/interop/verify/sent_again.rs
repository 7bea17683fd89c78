//! Records that are sent again to a real Kafka look as they did, and `verify` counts them once.

use std::time::Duration;

use kafka_wire::{Compression, Record};
use test_support::gateway::Setup;
use test_support::kafka::Kafka;
use test_support::raw_kafka::Client;
use test_support::raw_kafka::topics::{batch_of, deleting, deleting_records, record};
use test_support::relay::Link;
use test_support::wait_until;

use super::TIMEOUT;
use super::settings::{expect, forward, forwarding_to, numbered};
use crate::shared_kafka::shared_kafka;

/// All that a consumer sees of the records but their offsets, in no order of the partition.
fn seen(kafka: &Kafka) -> Vec<test_support::kafka::Read> {
    let mut all = kafka.read("t");
    all.iter_mut().for_each(|record| record.offset = 0);
    all.sort();
    all
}

#[test]
fn what_central_lost_comes_again_with_the_same_headers_and_timestamps() {
    let kafka = shared_kafka();
    let mut client = Client::connect(kafka.door);
    let gateway = forwarding_to(&kafka, "source_headers = true").start();
    forward(&gateway, "t", &numbered(80, 0));
    let before = seen(&kafka);
    let repair = |counts| {
        let text = expect(&gateway, &["verify"], 1, &[counts]);
        let (_, command) = text.split_once("again: edge-broker ").unwrap();
        gateway.command(command.lines().next().unwrap());
        expect(&gateway, &["verify"], 0, &["once 80, missing 0, twice 0"]);
        assert_eq!(seen(&kafka), before);
    };
    client.ask(2, &deleting_records("t", 50));
    repair("once 30, missing 50");
    client.ask(5, &deleting("t"));
    wait_until("the topic is gone", TIMEOUT, || {
        !kafka.topics().contains(&"t".into())
    });
    repair("once 0, missing 80");
}

#[test]
fn dead_letters_pass_one_by_one_as_their_causes_go() {
    let kafka = shared_kafka();
    let limits = [
        ("max.message.bytes", "2000"),
        ("message.timestamp.before.max.ms", "3600000"),
    ];
    Client::connect(kafka.door).create("t", 1, &limits);
    let gateway = forwarding_to(&kafka, "").start();
    let large = record(String::from_iter(
        (0..9000).map(|_| fastrand::alphanumeric()),
    ));
    let [old, older] = [numbered(2, -7_200_000), numbered(1, -90_000_000)];
    forward(
        &gateway,
        "t",
        &[
            numbered(5, 0),
            old,
            vec![large],
            older,
            numbered(3, -7_200_000),
        ]
        .concat(),
    );
    expect(
        &gateway,
        &["verify"],
        0,
        &["once 5, missing 0, twice 0, dead letters 7"],
    );
    kafka.alter_topic("t", "message.timestamp.before.max.ms=86400000");
    expect(
        &gateway,
        &["uplink", "resend", "central", "--dead-letters"],
        1,
        &[],
    );
    expect(
        &gateway,
        &["verify"],
        0,
        &["once 10, missing 0, twice 0, dead letters 2"],
    );
    assert_eq!(kafka.read("t").len(), 10);
}

#[test]
fn a_later_value_of_another_producer_stays_in_a_compacted_topic() {
    let kafka = shared_kafka();
    let mut client = Client::connect(kafka.door);
    client.create("t", 1, &[("cleanup.policy", "compact")]);
    let gateway = forwarding_to(&kafka, "").start();
    let set = |key: &'static str, value: &'static str| Record {
        key: Some(key.into()),
        ..record(value)
    };
    forward(&gateway, "t", &[set("valve", "off"), set("pump", "idle")]);
    let later = batch_of(Compression::Gzip, &[set("valve", "ON")]);
    client.produce("t", &later).unwrap();
    assert_eq!(
        gateway.json("uplink resend central --since 1h")["superseded"],
        1
    );
    let values = Vec::from_iter(kafka.read("t").into_iter().map(|it| it.payload));
    assert_eq!(values, ["off", "idle", "ON", "idle"]);
}

/// There are more gaps than a report names, and more records than a comparison holds at a time.
#[test]
fn many_gaps_in_a_long_partition_are_filled_once() {
    let kafka = shared_kafka();
    let mut client = Client::connect(kafka.door);
    let gateway = forwarding_to(&kafka, "").start();
    let first_ms = record("").timestamp_ms - 70_000;
    let reading = |at: usize| Record {
        timestamp_ms: first_ms + at as i64,
        ..record(["on", "off"][at % 2])
    };
    let records = Vec::from_iter((0..70_000).map(reading));
    forward(&gateway, "t", &records);
    client.ask(2, &deleting_records("t", 70_000));
    for some in records.chunks(1000) {
        client
            .produce("t", &batch_of(Compression::None, &some[3..]))
            .unwrap();
    }
    assert_eq!(gateway.json("uplink resend central --missing")["sent"], 210);
    let verified = gateway.json("verify");
    assert_eq!([&verified["once"], &verified["others"]], [70_000, 0]);
}

/// The large record takes longer than a link may be silent.
#[test]
fn long_records_come_again_over_a_slow_link_and_count_towards_its_month() {
    let kafka = shared_kafka();
    let relay = kafka.relay(Link::Far(Duration::ZERO));
    let setup = Setup::fresh().central(&relay.address.to_string());
    let gateway = setup
        .config("[central]\ndrain_jitter_s = 0\ncompression = 'none'\n")
        .start();
    forward(
        &gateway,
        "t",
        &[vec![record("x".repeat(150_000))], numbered(500, 0)].concat(),
    );
    Client::connect(kafka.door).ask(2, &deleting_records("t", 501));
    kafka.relay(Link::Modem(4000));
    let done = gateway.json("uplink resend central --missing");
    assert_eq!([&done["sent"], &done["may_repeat"]], [501, 0]);
    let uplink = &gateway.json("uplink list")[0];
    assert!(
        uplink["link"]["month_bytes"].as_u64() > Some(300_000),
        "{uplink}"
    );
    assert_eq!(kafka.read("t").len(), 501);
}
