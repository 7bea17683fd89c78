//! A press at QoS 0 is committed at once for a reader that waits, and other messages are not.
//!
//! Relaxed commits take a minute here, so no test depends on a short time.

use std::thread::sleep;
use std::time::Duration;

use test_support::bridged::{OUT, Upstream, publisher};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, SOON};
use test_support::raw_kafka::topics::{batches, fetching};
use test_support::relay::Relay;
use test_support::wait_until;

const RELAXED: &str = "[storage]\ncommit_interval_ms_relaxed = 60000\n";

/// Sends three readings of each of 100 sensors, and then pauses as a person would.
fn start_sensors(device: &mut Client) {
    for number in 0..300 {
        device.publish(&format!("plant/sensor/{}", number % 100), b"1", 0, false);
        assert!(device.is_alive());
    }
    sleep(Duration::from_millis(1100));
}

/// Asserts that messages at QoS 0 get no commit. One may happen to join that of an alarm.
#[track_caller]
fn assert_waits(gateway: &Gateway, device: &mut Client, topic: &str) {
    let waits = |number| {
        let payload = format!("{topic} {number}");
        device.publish(topic, payload.as_bytes(), 0, false);
        assert!(device.is_alive());
        sleep(Duration::from_millis(300));
        !gateway.values("mqtt").contains(&payload)
    };
    assert!(
        (0..4).any(waits),
        "each message of {topic} has got a commit"
    );
}

/// A gateway whose bridge is connected, its link, the broker there, and a subscriber to the button.
fn bridged() -> (Gateway, Relay, Gateway, Client) {
    let upstream = Gateway::fresh();
    let (relay, uplink) = Upstream::at(upstream.mqtt(), "5").relay();
    let mut there = upstream.subscriber(&Hello::v3("lamp"), "north/plant/button", 0);
    let gateway = Setup::fresh()
        .config(RELAXED)
        .config(&(uplink + OUT))
        .start();
    publisher(gateway.mqtt()).publish_acked("plant/button", b"connected");
    assert_eq!(there.receive().1, b"connected");
    (gateway, relay, upstream, there)
}

#[test]
fn a_press_crosses_a_connected_bridge_at_once_beside_sensors() {
    let (gateway, _relay, _upstream, mut there) = bridged();
    let mut device = publisher(gateway.mqtt());
    start_sensors(&mut device);
    for (press, retain) in [("1", false), ("2", false), ("3", true)] {
        device.publish("plant/button", press.as_bytes(), 0, retain);
        assert_eq!(there.receive().1, press.as_bytes());
    }
}

#[test]
fn what_a_bridge_does_not_send_or_cannot_send_now_shares_a_commit() {
    let (gateway, relay, _upstream, _) = bridged();
    let mut device = publisher(gateway.mqtt());
    assert_waits(&gateway, &mut device, "office/button");
    relay.take_down();
    wait_until("the link is down", SOON, || {
        gateway.alarm("central.unreachable").is_some()
    });
    assert_waits(&gateway, &mut device, "plant/button");
}

#[test]
fn a_press_reaches_a_reader_of_history_at_once() {
    let gateway = Setup::fresh().config(RELAXED).start();
    let mut device = publisher(gateway.mqtt());
    device.publish_acked("plant/button", b"stored");
    let mut reader = gateway.subscriber(&Hello::v3("reader"), "$last/plant/button", 0);
    assert_eq!(reader.receive().1, b"stored");
    start_sensors(&mut device);
    for press in [b"1", b"2"] {
        device.publish("plant/button", press, 0, false);
        assert_eq!(reader.receive().1, press);
    }
    assert_waits(&gateway, &mut device, "plant/other");
}

#[test]
fn a_press_reaches_a_kafka_consumer_at_once_also_between_two_fetches() {
    let gateway = Setup::fresh().config(RELAXED).start();
    let (mut device, mut consumer) = (publisher(gateway.mqtt()), gateway.kafka());
    device.publish_acked("plant/button", b"stored");
    let waiting = |offset, ms| fetching("mqtt", offset).with_max_wait_ms(ms);
    assert_eq!(batches(&consumer.fetched(&waiting(1, 50))), []);
    for offset in 1..4 {
        device.publish("plant/button", b"press", 0, false);
        let fetched = consumer.fetched(&waiting(offset, 10_000));
        assert_eq!(fetched.high_watermark, offset + 1);
    }
}
