//! An idempotent Kafka producer loses its connection to a gateway that is cut off.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use kafka_wire::protocol::{ErrorCode, ProduceRequest};
use test_support::gateways::AGREED;
use test_support::lan::Lan;
use test_support::raw_kafka::{Client, groups, topics};
use test_support::{eventually, proved};

use crate::sessions::site::flush;
use crate::slow_cards::Pair;

const SETTINGS: &str = "[[kafka.listener]]\naddress = ':9092'\nallow_anonymous = 'yes'\n";
const TOPIC: &str = "gates";

fn connect(place: u8) -> Client {
    Client::connect(SocketAddr::from((Lan::address(place), 9092)))
}

fn new_producer(place: u8) -> i64 {
    let answer = connect(place).ask_coordinator(4, &groups::initing(None), |it| it.error_code);
    answer.producer_id
}

fn producing(producer: i64, sequence: i32, value: &'static str) -> ProduceRequest {
    let batch = topics::batch(&[value]).with_producer(producer, 0, sequence);
    topics::producing(TOPIC, batch.into_bytes())
}

/// Cuts the follower off, sends these values to it without waiting, and closes the connection.
fn abandon(values: &[&'static str]) -> (Pair, i64) {
    let mut pair = Pair::start(SETTINGS);
    connect(pair.leader).create(TOPIC, 1, &[("cleanup.policy", "compact")]);
    let producer = new_producer(pair.follower);
    flush(&mut pair.plant);
    let mut client = connect(pair.follower);
    pair.plant.cut_off(pair.follower);
    for (sequence, value) in (0..).zip(values) {
        client.send(11, &producing(producer, sequence, value));
    }
    sleep(Duration::from_secs(2));
    drop(client);
    sleep(Duration::from_secs(1));
    (pair, producer)
}

fn values_after_reunion(pair: &mut Pair) -> Vec<String> {
    pair.plant.rejoin(pair.follower);
    flush(&mut pair.plant);
    pair.plant.gateway(pair.leader).values(TOPIC)
}

#[test]
fn the_batch_of_a_producer_that_has_restarted_does_not_follow_its_newer_one() {
    let (mut pair, _) = abandon(&["open"]);
    let closed = producing(new_producer(pair.leader), 0, "closed");
    eventually("the leader takes the batch", AGREED, || {
        connect(pair.leader).produced(&closed).ok()
    });
    // The first producer's request has timed out by then.
    sleep(Duration::from_secs(8));
    assert_eq!(values_after_reunion(&mut pair), ["closed"]);
    proved!("a batch that an idempotent producer has given up does not undo a newer one");
}

#[test]
fn a_pipelining_producer_that_reconnects_loses_nothing() {
    let values = ["1", "2", "3"];
    let (mut pair, producer) = abandon(&values);
    sleep(Duration::from_secs(8));
    // A batch that is sent before those that have to be repeated must not take their place.
    let mut client = connect(pair.follower);
    client.send(11, &producing(producer, 3, "4"));
    sleep(Duration::from_secs(1));
    values_after_reunion(&mut pair);
    client.receive::<ProduceRequest>(11);
    for (sequence, value) in (0..).zip(values.into_iter().chain(["4"])) {
        let stored = client.produced(&producing(producer, sequence, value));
        assert_eq!(stored, Ok::<_, ErrorCode>(sequence.into()), "{value}");
    }
    let stored = pair.plant.gateway(pair.follower).values(TOPIC);
    assert_eq!(stored, ["1", "2", "3", "4"]);
}
