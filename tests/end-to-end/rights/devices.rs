//! A device has no right that an MQTT client with its filters would lack.

use firmware_client::wire::down::Refusal;
use firmware_client::{Event, Level};

use super::*;
use test_support::gateway::Setup;
use test_support::sensor::{KEY_HEX, Sensor};

pub(super) const DEVICE_DOOR: [&str; 2] = ["--device", "127.0.0.1:0"];

/// Adds a device, and says which of these messages it may send. Each is a topic and a key.
pub(super) fn sends(
    gateway: &Gateway,
    name: &str,
    allow: &[&str],
    messages: &[(&str, &str)],
) -> Vec<bool> {
    let allow = allow.join(" --allow ");
    gateway.command(&format!(
        "device add {name} --key {KEY_HEX} --allow {allow}"
    ));
    let mut sensor = Sensor::new(name);
    let mut is_taken = Vec::new();
    for (topic, key) in messages {
        let (topic, now_ms) = (sensor.client.topic(topic).unwrap(), sensor.now_ms());
        let number = sensor
            .client
            .publish(topic, key.as_bytes(), b"x", Level::Disk, now_ms);
        sensor.drive_until(gateway.device(), |sensor| sensor.client.is_empty());
        let refused = Event::Refused(number.unwrap(), Refusal::NotPermitted);
        is_taken.push(!sensor.events.contains(&refused));
    }
    is_taken
}

#[test]
fn a_device_does_not_write_the_topics_of_the_gateway() {
    let gateway = Setup::fresh().args(&DEVICE_DOOR).start();
    let messages = [("a", ""), ("$SYS/broker/uptime", ""), ("_users", "")];
    assert_eq!(
        sends(&gateway, "press-7", &["#"], &messages),
        [true, false, true]
    );
}

#[test]
fn the_key_of_a_device_does_not_replace_the_message_of_a_foreign_topic() {
    let gateway = Setup::fresh().args(&DEVICE_DOOR).start();
    let messages = [
        ("dev/a", "plant/1/recipe"),
        ("dev/a", "dev/b"),
        ("dev/a", ""),
    ];
    assert_eq!(sends(&gateway, "first", &["dev/#"], &messages), [true; 3]);
    gateway.command("topic set mqtt cleanup.policy=compact");
    assert_eq!(
        sends(&gateway, "second", &["dev/#"], &messages),
        [false, true, true]
    );
}
