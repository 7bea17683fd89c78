//! A gateway that lacks records does not tell Kafka clients where a partition ends, unless it has
//! been cut off for a long time.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use kafka_wire::protocol::ErrorCode;
use rustix::process::Signal;
use test_support::gateways::{AGREED, all_may_fail, has, leads};
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, Hello};
use test_support::process::Process;
use test_support::raw_kafka::{self, topics};
use test_support::{eventually, wait_until};

use crate::plant::Plant;

const SETTINGS: &str = "[[kafka.listener]]\naddress = ':9092'\nallow_anonymous = 'yes'\n";

/// Kafka's special timestamps.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;

/// The records that a gateway misses.
const MISSED: i64 = 300;

const NOT_AVAILABLE: Result<i64, ErrorCode> = Err(ErrorCode::OFFSET_NOT_AVAILABLE);

fn door(place: u8) -> SocketAddr {
    SocketAddr::from((Lan::address(place), 9092))
}

fn publish(place: u8, payload: &str, count: i64) {
    let mut sender = Client::connect(Lan::door(place), &Hello::v3("sender"));
    for _ in 0..count {
        sender.publish_acked("cmd/gate", payload.as_bytes());
    }
}

fn offset_at(client: &mut raw_kafka::Client, version: i16, time: i64) -> Result<i64, ErrorCode> {
    let response = client.ask(version, &topics::offset_at("mqtt", time));
    let found = &response.topics[0].partitions[0];
    match ErrorCode(found.error_code) {
        ErrorCode::NONE => Ok(found.offset),
        code => Err(code),
    }
}

/// The latest offset, as soon as this gateway tells one.
fn await_latest(client: &mut raw_kafka::Client) -> i64 {
    eventually("the latest offset", AGREED, || {
        offset_at(client, 9, LATEST).ok()
    })
}

/// A site in which each gateway has one record. The calling thread moves to the clients' place.
fn site_with_a_record(count: u8) -> Plant {
    let plant = Plant::new(count, SETTINGS);
    plant.lan.entrance(CLIENTS)();
    publish(1, "first", 1);
    for (_, gateway) in plant.running() {
        all_may_fail(gateway, count.into());
        has(gateway, &["first"]);
    }
    plant
}

#[test]
fn a_consumer_that_starts_at_the_end_of_a_returning_gateway_gets_no_old_record() {
    let mut plant = site_with_a_record(2);
    plant.stop(2);
    publish(1, "old", MISSED);
    plant.cut_off(2);
    plant.start(2);

    let mut kcat = Command::new("kcat");
    kcat.args(["-b", &door(2).to_string()]);
    let kcat = Process::start(kcat.args("-C -t mqtt -o end -u -d topic".split(' ')));
    let mut client = raw_kafka::Client::connect(door(2));
    assert_eq!(offset_at(&mut client, 5, LATEST), NOT_AVAILABLE);
    let for_old_clients = offset_at(&mut client, 4, LATEST);
    assert_eq!(for_old_clients, Err(ErrorCode::LEADER_NOT_AVAILABLE));
    assert_eq!(offset_at(&mut client, 9, MAX_TIMESTAMP), NOT_AVAILABLE);
    assert_eq!(offset_at(&mut client, 9, i64::MAX), NOT_AVAILABLE);
    assert_eq!(offset_at(&mut client, 9, EARLIEST), Ok(0));
    assert_eq!(offset_at(&mut client, 9, 0), Ok(0));
    for offset in [LATEST, MISSED] {
        let response = client.ask(2, &topics::deleting_records("mqtt", offset));
        let code = ErrorCode(response.topics[0].partitions[0].error_code);
        assert_eq!(code, ErrorCode::LEADER_NOT_AVAILABLE, "up to {offset}");
    }
    wait_until("kcat is refused", AGREED, || {
        kcat.complaints().contains("Leader not available")
    });

    plant.rejoin(2);
    assert_eq!(await_latest(&mut client), 1 + MISSED);
    let first = eventually("kcat gets a record", AGREED, || {
        publish(1, "new", 1);
        kcat.printed().first().cloned()
    });
    assert_eq!(first, "new");
}

#[test]
fn a_leader_that_was_paused_tells_its_own_end_only_after_a_wait_as_an_island() {
    let plant = site_with_a_record(3);
    let old = plant.leader();
    let mut client = raw_kafka::Client::connect(door(old));
    assert_eq!(await_latest(&mut client), 1);
    plant.gateway(old).signal(Signal::STOP);
    plant.cut_off(old);
    let (successor, _) = eventually("a successor", AGREED, || {
        plant.running().find(|(at, it)| *at != old && leads(it))
    });
    publish(successor, "old", MISSED);

    plant.gateway(old).signal(Signal::CONT);
    let resumed = Instant::now();
    assert_eq!(offset_at(&mut client, 9, LATEST), NOT_AVAILABLE);
    assert_eq!(await_latest(&mut client), 1);
    assert!(resumed.elapsed() > Duration::from_secs(20));

    plant.rejoin(old);
    plant.wait_until_whole();
    assert_eq!(await_latest(&mut client), 1 + MISSED);
}
