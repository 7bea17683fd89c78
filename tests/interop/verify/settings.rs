//! Topics of a real Kafka whose settings could mislead `verify` and `central check`.

use kafka_wire::{Compression, Record};
use test_support::clock::{Clocks, wall_ms};
use test_support::gateway::{Gateway, Setup};
use test_support::kafka::Kafka;
use test_support::raw_kafka::Client;
use test_support::raw_kafka::topics::{batch_of, deleting_records, record};
use test_support::{assert_contains_all, scratch, wait_until};

use super::{TIMEOUT, until};
use crate::shared_kafka::shared_kafka;

pub fn forwarding_to(kafka: &Kafka, more: &str) -> Setup {
    let config = format!("[central]\ndrain_jitter_s = 0\nstatus_topic = ''\n{more}");
    Setup::fresh().central(&kafka.address()).config(&config)
}

/// So many different records, whose timestamps are so far ahead.
pub fn numbered(count: usize, ahead_ms: i64) -> Vec<Record> {
    let one = |number| Record {
        timestamp_ms: wall_ms() + ahead_ms,
        ..record(format!("{number} of {count}"))
    };
    (0..count).map(one).collect()
}

pub fn forward(gateway: &Gateway, topic: &str, records: &[Record]) {
    gateway.command(&format!("topic create {topic} --partitions 1"));
    let batch = batch_of(Compression::None, records);
    gateway.kafka().produce(topic, &batch).unwrap();
    wait_until("central has the records", TIMEOUT, || {
        let described = gateway.json(&format!("topic describe {topic}"));
        described["partitions"][0]["forwarded"] == records.len()
    });
}

#[track_caller]
pub fn expect(gateway: &Gateway, command: &[&str], code: i32, words: &[&str]) -> String {
    let out = gateway.run(command);
    let text = String::from_utf8_lossy(&[out.stderr, out.stdout].concat()).into_owned();
    assert_contains_all(&text, words);
    assert_eq!(out.status.code(), Some(code), "{text}");
    text
}

#[test]
fn records_that_were_deleted_far_below_the_size_limit_are_missing() {
    let kafka = shared_kafka();
    let mut client = Client::connect(kafka.door);
    client.create("t", 1, &[("retention.bytes", "1000000000")]);
    let gateway = forwarding_to(&kafka, "").start();
    forward(&gateway, "t", &numbered(80, 0));
    client.ask(2, &deleting_records("t", 50));
    expect(&gateway, &["verify"], 1, &["once 30, missing 50"]);
}

#[test]
fn records_that_central_stamps_are_found_although_a_clock_is_ahead() {
    let (kafka, scratch) = (shared_kafka(), scratch());
    let mut client = Client::connect(kafka.door);
    for (topic, gateway_ms, client_ms) in [
        ("minutes", 120_000, 120_000),
        ("hours", 7_200_000, 7_200_000),
        ("client", 0, 1_800_000),
    ] {
        client.create(topic, 1, &[("message.timestamp.type", "LogAppendTime")]);
        let clock = Clocks::showing(&scratch.path().join(topic), wall_ms() + gateway_ms);
        let gateway = forwarding_to(&kafka, "").clock(&clock).start();
        forward(&gateway, topic, &numbered(20, client_ms));
        expect(&gateway, &["verify"], 0, &["once 20, missing 0, twice 0"]);
        let of_other_sites = batch_of(Compression::None, &numbered(3000, 0));
        client.produce(topic, &of_other_sites).unwrap();
        expect(&gateway, &["verify"], 0, &["once 20, missing 0, twice 0"]);
    }
}

#[test]
fn check_passes_a_topic_that_takes_records_with_fewer_replicas_and_names_unused_partitions() {
    let kafka = shared_kafka();
    Client::connect(kafka.door).create("t", 12, &[("min.insync.replicas", "2")]);
    let gateway = forwarding_to(&kafka, "").start();
    forward(&gateway, "t", &numbered(1, 0));
    let words = ["with fewer copies", "central has 12 partitions"];
    let text = expect(&gateway, &["central", "check"], 0, &words);
    let (_, command) = text.split_once("to use all: edge-broker ").unwrap();
    gateway.command(command.lines().next().unwrap());
    assert!(!gateway.command("central check").contains(words[1]));
}

#[test]
fn check_fails_a_topic_that_refuses_old_timestamps() {
    let kafka = shared_kafka();
    let hour = ("message.timestamp.before.max.ms", "3600000");
    let mut client = Client::connect(kafka.door);
    client.create(
        "stamped",
        1,
        &[hour, ("message.timestamp.type", "LogAppendTime")],
    );
    client.create("t", 1, &[hour]);
    let gateway = forwarding_to(&kafka, "").start();
    forward(&gateway, "stamped", &numbered(1, -7_200_000));
    forward(&gateway, "t", &numbered(1, -7_200_000));
    assert_eq!([kafka.read("stamped").len(), kafka.read("t").len()], [1, 0]);
    let text = expect(
        &gateway,
        &["central", "check"],
        1,
        &["older than 1 h", "1 step failed"],
    );
    let (_, failure) = text.split_once("FAILED").unwrap();
    let (_, setting) = failure.split_once("--add-config ").unwrap();
    kafka.alter_topic("t", setting.lines().next().unwrap());
    until(0, "guarantee: exactly-once", || {
        gateway.run(&["central", "check"])
    });
}
