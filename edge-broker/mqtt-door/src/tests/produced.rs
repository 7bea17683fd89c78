//! Records of Kafka clients on their way to MQTT subscribers.

use bytes::Bytes;
use edge_site::{AckLevel, AppendRequest, Compression, Header, Record};
use kafka_wire::BatchBuilder;

use super::client::{Client, Door, route, subscribe, text};
use crate::RouteConfig;

fn record(key: Option<&str>, value: &str, headers: &[(&str, &[u8])]) -> Record {
    let header = |(name, value): &(&str, &[u8])| Header {
        key: name.to_string().into(),
        value: Some(Bytes::copy_from_slice(value)),
    };
    Record {
        timestamp_ms: base::wall_ms(),
        key: key.map(|key| key.to_owned().into()),
        value: Some(value.to_owned().into()),
        headers: headers.iter().map(header).collect(),
    }
}

fn to(mqtt_topic: &[u8], value: &str) -> Record {
    record(None, value, &[("mqtt.topic", mqtt_topic)])
}

impl Door {
    /// Stores records as the Kafka door does.
    fn produce(&self, topic: &str, records: &[Record]) {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        records.iter().for_each(|record| builder.push(record));
        let batch = builder.build(0, -1);
        smol::block_on(async {
            let partition = self.site.ensure_topic(topic).await.unwrap().partition(0);
            let request = AppendRequest::batches(vec![(partition, batch)], AckLevel::Disk);
            self.site.append(request).await.unwrap().await.unwrap();
        });
    }
}

/// Flags, topic and payload of the next messages; then there is silence.
fn expect(client: &mut Client, messages: &[(u8, &str, &str)]) {
    for expected in messages {
        let (flags, topic, payload) = client.message();
        assert_eq!((flags, &*topic, &*payload), *expected);
    }
    client.expect_silence(50);
}

fn routes() -> Vec<RouteConfig> {
    vec![route("plant/+", "plant.{1}")]
}

#[test]
fn a_header_or_a_route_brings_a_record_to_subscribers_here_and_away() {
    let door = Door::with(|config| config.routes = routes());
    let mut live = door.subscriber("live", "#", 1);
    for id in ["away", "away over a restart"] {
        door.subscribe_and_leave(id, "#", 1);
    }
    // A message that the log has before it knows that the client left counts as a repeat.
    while door.broker.hub.sessions.counts().1 < 2 {
        std::thread::yield_now();
    }
    live.expect_alive();
    let late = record(None, "2", &[("trace", b"7"), ("mqtt.topic", b"b")]);
    let quick = record(None, "3", &[("mqtt.qos", b"0"), ("mqtt.topic", b"c")]);
    let plain = record(Some("a/b"), "only for Kafka", &[]);
    door.produce("orders", &[to(b"a", "1"), plain, late, quick]);
    let keyless = record(None, "no key, no topic", &[]);
    door.produce("mqtt", &[keyless, record(Some("d/e"), "4", &[])]);
    door.produce("plant.oven", &[record(None, "5", &[]), to(b"f", "6")]);
    let all = [
        (2, "a", "1"),
        (2, "b", "2"),
        (0, "c", "3"),
        (2, "d/e", "4"),
        (2, "plant/oven", "5"),
        (2, "f", "6"),
    ];
    expect(&mut live, &all);
    expect(&mut door.returning("away").0, &all);
    let door = Door::reopen(door.close(), |config| config.routes = routes());
    expect(&mut door.returning("away over a restart").0, &all);
}

#[test]
fn a_topic_that_no_client_may_publish_to_reaches_nobody() {
    let door = Door::open();
    let mut client = door.subscriber("hmi", "#", 1);
    client.subscribe("$SYS/forged", 1);
    let long = vec![b'a'; 65_536];
    let bad: [&[u8]; 8] = [
        b"",
        b"a/+",
        b"a/#",
        b"a\0",
        b"a\x01",
        b"a\xff",
        b"$SYS/forged",
        &long,
    ];
    for topic in bad {
        let by_key = Record {
            key: Some(Bytes::copy_from_slice(topic)),
            ..Record::default()
        };
        door.produce("mqtt", &[to(topic, "bad"), by_key]);
    }
    door.produce("mqtt", &[to(b"a", "good")]);
    expect(&mut client, &[(2, "a", "good")]);
}

#[test]
fn headers_of_the_gateway_mean_nothing_in_a_record_of_a_kafka_client() {
    let door = Door::open();
    let mut client = door.client_v5("hmi");
    // QoS 1, No Local, retain as published.
    client.send(&subscribe(5, 1, "a", 0b1101));
    assert_eq!(client.packet()[0], 0x90);
    let forged: [(&str, &[u8]); 6] = [
        ("mqtt.topic", b"a"),
        ("mqtt.retain", b"1"),
        ("mqtt.only_for", b"somebody else"),
        ("mqtt.client_id", b"hmi"),
        ("mqtt.qos", b"0"),
        ("mqtt.topic", b"b"),
    ];
    door.produce("mqtt", &[record(None, "1", &forged)]);
    client.expect(&[0x30, 5, 0, 1, b'a', 0, b'1']);
    let mut later = door.subscriber("later", "a", 1);
    later.expect_silence(50);
}

#[test]
fn headers_become_properties_where_mqtt_can_carry_them() {
    let door = Door::open();
    let mut client = door.client_v5("hmi");
    client.subscribe("a", 0);
    let headers: [(&str, &[u8]); 8] = [
        ("number", &[0, 0, 0, 7]),
        ("binary", &[0xff]),
        ("bell", b"\x07"),
        ("unit", b"K"),
        ("mqtt.response_topic", b"a/#"),
        ("mqtt.payload_format", b"7"),
        ("mqtt.content_type", b"t"),
        ("mqtt.topic", b"a"),
    ];
    let without_value = Record {
        value: None,
        timestamp_ms: i64::MIN,
        ..record(None, "", &headers)
    };
    door.produce("orders", &[without_value]);
    let properties = [&[3][..], &text(b"t"), &[38], &text(b"unit"), &text(b"K")].concat();
    client.expect(&[&[0x30, 18, 0, 1, b'a', 14], &properties[..]].concat());
}
