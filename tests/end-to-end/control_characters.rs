//! No subscriber is sent characters that Mosquitto's client library closes its connection for.

use std::io::{Read, Write};
use std::net::TcpStream;

use firmware_client::Event;
use kafka_wire::{Compression, Header};

use crate::escaping::publish_with;
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, Packet, SOON, subscribe};
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::sensor::{KEY_HEX, Sensor};

const TOPICS: [&str; 5] = [
    "dev/a/temp\r",
    "dev/\u{7f}",
    "dev/\u{85}",
    "dev/\u{fdd0}",
    "dev/\u{1ffff}",
];

/// Publishes one message as a device of `firmware-client`, and returns its outcome.
fn publish_as_device(gateway: &Gateway, topic: &str) -> Event {
    gateway.ask(&["device", "add", "d", "--key", KEY_HEX]);
    let mut sensor = Sensor::new("d");
    let topic = sensor.client.topic(topic).unwrap();
    sensor.publish(gateway.device(), topic, "1");
    let is_outcome = |event: &&Event| matches!(event, Event::Reached(..) | Event::Refused(..));
    sensor.drive_until(gateway.device(), |sensor| {
        sensor.events.iter().any(|event| is_outcome(&event))
    });
    *sensor.events.iter().find(is_outcome).unwrap()
}

#[test]
fn such_a_topic_is_stored_and_counted_but_not_delivered_live_retained_or_later() {
    let gateway = Gateway::fresh();
    let absent = Hello::v3("absent").persistent();
    gateway.subscriber(&absent, "dev/#", 1).disconnect();
    let mut live = gateway.subscriber(&Hello::v5("live"), "dev/#", 1);
    let mut shared = gateway.subscriber(&Hello::v5("shared"), "$share/g/dev/#", 1);
    let mut device = gateway.connect(&Hello::v3("device"));
    for topic in TOPICS {
        device.retain_acked(topic, b"1");
    }
    device.retain_acked("dev/größe", b"1");
    let mut late = gateway.subscriber(&Hello::v3("late"), "dev/#", 1);
    let mut back = gateway.connect(&absent);
    for client in [&mut live, &mut shared, &mut late, &mut back] {
        assert_eq!(client.receive().0, "dev/größe");
    }
    assert_eq!(gateway.log("mqtt").len(), TOPICS.len() + 1);
    gateway.expect_counted("control_characters", 4 * TOPICS.len() as u64);
    let is_logged = |line: &String| line.contains(r"dev/a/temp\r") && line.contains("withheld");
    assert!(gateway.said().iter().any(is_logged), "{:?}", gateway.said());
}

#[test]
fn it_is_withheld_whichever_door_it_came_by() {
    let gateway = Setup::fresh().args(&["--device", "127.0.0.1:0"]).start();
    let mut reader = gateway.subscriber(&Hello::v3("reader"), "dev/#", 1);
    gateway.ask(&["publish", "dev/command\n", "1"]);
    let outcome = publish_as_device(&gateway, "dev/d/\t");
    assert!(matches!(outcome, Event::Reached(..)), "{outcome:?}");
    let mut produced = record("1");
    produced.headers.push(Header {
        key: "mqtt.topic".into(),
        value: Some("dev/kafka\u{1b}".into()),
    });
    let mut producer = gateway.kafka();
    let batch = batch_of(Compression::None, &[produced]);
    producer.produce("mqtt", &batch).unwrap();
    let dying = Hello::v3("dying").will("dev/will\r", "1", 1, false);
    drop(gateway.connect(&dying));
    let mut hasty = gateway.connect(&Hello::v3("hasty"));
    hasty.publish("dev/qos0\r", b"1", 0, false);
    gateway.expect_counted("control_characters", 5);
    hasty.publish_acked("dev/good", b"1");
    assert_eq!(reader.receive().0, "dev/good");
}

#[test]
fn a_property_with_such_characters_is_stored_but_left_out_for_subscribers() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v5("device"));
    let mut retained = publish_with("dev/a", &[("trace", "a\nb"), ("unit", "°C")], "21.5");
    retained[0] |= 1;
    device.send(&retained);
    device.puback();
    let mut reader = TcpStream::connect(gateway.mqtt()).unwrap();
    reader.set_read_timeout(Some(SOON)).unwrap();
    let said = [Hello::v5("reader").packet(), subscribe(5, 1, &[("#", 0)])];
    reader.write_all(&said.concat()).unwrap();
    let mut got = Vec::new();
    while !got.ends_with(b"21.5") {
        let mut byte = [0];
        reader.read_exact(&mut byte).unwrap();
        got.extend(byte);
    }
    let got = String::from_utf8_lossy(&got);
    assert!(got.contains("°C") && !got.contains("trace"), "{got:?}");
    let headers = gateway.ask(&["tail", "mqtt", "-e", "--format", "%h"]);
    assert!(headers.contains("trace=a\nb"), "{headers:?}");
}

#[test]
fn the_key_refuses_such_messages_and_wills_as_mosquitto_does() {
    let setup = Setup::fresh().args(&["--device", "127.0.0.1:0"]);
    let gateway = setup
        .config("[mqtt]\nrefuse_control_characters = true\n")
        .start();
    let of_topics = TOPICS.map(|topic| publish_with(topic, &[], "1"));
    let of_property = publish_with("dev/a", &[("trace", "a\nb")], "1");
    for packet in of_topics.iter().chain([&of_property]) {
        let mut client = gateway.connect(&Hello::v5("device"));
        client.send(packet);
        let last = client.until_closed(SOON).unwrap();
        assert_eq!(last, [Packet::Disconnect { reason: 0x81 }]);
    }
    for hello in [Hello::v3("old"), Hello::v5("new")] {
        let hello = hello.will(TOPICS[0], "1", 1, true);
        assert!(Client::try_resume(gateway.mqtt(), &hello).is_err());
    }
    assert!(!gateway.run(&["publish", TOPICS[0], "1"]).status.success());
    let outcome = publish_as_device(&gateway, "dev/d/\t");
    assert!(matches!(outcome, Event::Refused(..)), "{outcome:?}");
    Client::connect(gateway.mqtt(), &Hello::v3("device")).publish_acked("dev/größe", b"1");
    assert_eq!(gateway.log("mqtt").len(), 1);
}
