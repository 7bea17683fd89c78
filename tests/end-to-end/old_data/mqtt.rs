//! MQTT state of a fixture: sessions in the middle of their exchanges, retained messages, wills.

use std::time::Duration;

use test_support::eventually;
use test_support::gateway::Gateway;
use test_support::mqtt::{Client, Hello, Packet, SOON, frame, publish, string, with_length};

const PUBREC: u8 = 0x50;
const PUBREL: u8 = 0x62;
const PUBCOMP: u8 = 0x70;

/// The packet id of a publish at QoS 2 that its sender has not released.
const UNRELEASED: u16 = 77;

fn hello(round: &str, name: &str) -> Hello {
    Hello::v3(&format!("{round}-{name}")).persistent()
}

/// A session of MQTT 5 that never expires.
fn hello_v5(round: &str, name: &str) -> Hello {
    Hello {
        version: 5,
        properties: vec![0x11, 0xff, 0xff, 0xff, 0xff],
        ..hello(round, name)
    }
}

/// Connects, and insists that the gateway has the session.
fn resume(gateway: &Gateway, hello: &Hello) -> Client {
    let (client, has_session) = Client::resume(gateway.mqtt(), hello);
    assert!(has_session, "{} has no session", hello.id);
    client
}

/// The payload, QoS and packet id of the next message, which is not acknowledged.
fn next_message(client: &mut Client) -> (String, u8, u16) {
    match client.wait(Packet::is_publish) {
        Packet::Publish {
            payload, qos, id, ..
        } => (String::from_utf8(payload).unwrap(), qos, id),
        other => panic!("not a PUBLISH: {other:?}"),
    }
}

fn publish_exactly_once(client: &mut Client, topic: &str, payload: &str) {
    let id = client.publish(topic, payload.as_bytes(), 2, false);
    client.complete(id);
}

pub fn write(gateway: &Gateway, round: &str) {
    let mut sender = gateway.connect(&hello(round, "sender"));
    write_at_qos_1(gateway, round, &mut sender);
    write_at_qos_2(gateway, round, &mut sender);
    write_retained(gateway, round);
    let topic = format!("{round}/unreleased");
    sender.send(&publish(4, &topic, b"once", 2, false, UNRELEASED));
    sender.wait(|packet| matches!(packet, Packet::Pubrec { .. }));
    sender.leave();
}

pub fn check(gateway: &Gateway, round: &str) {
    let mut sender = resume(gateway, &hello(round, "sender"));
    let topic = format!("{round}/unreleased");
    let mut again = publish(4, &topic, b"once", 2, false, UNRELEASED);
    again[0] |= 0x08;
    sender.send(&again);
    sender.wait(|packet| matches!(packet, Packet::Pubrec { .. }));
    sender.ack(PUBREL, UNRELEASED);
    sender.wait(|packet| matches!(packet, Packet::Pubcomp { .. }));
    let stored = gateway.log("mqtt").into_iter();
    assert_eq!(stored.filter(|record| record.key == topic).count(), 1);

    check_at_qos_1(gateway, round, &mut sender);
    check_at_qos_2(gateway, round, &mut sender);
    check_retained(gateway, round);
}

/// A reader that got two of five messages, and a shared subscription whose worker is away.
fn write_at_qos_1(gateway: &Gateway, round: &str, sender: &mut Client) {
    let topic = format!("{round}/jobs/1");
    let mut reader = gateway.connect(&hello(round, "reader"));
    reader.subscribe(&[(&format!("{round}/jobs/+"), 1)]);
    for payload in ["0", "1"] {
        sender.publish_acked(&topic, payload.as_bytes());
        reader.receive();
    }
    reader.leave();
    let mut worker = gateway.connect(&hello_v5(round, "worker"));
    worker.subscribe(&[(&format!("$share/workers/{round}/jobs/#"), 1)]);
    worker.leave();
    for payload in ["2", "3", "4"] {
        sender.publish_acked(&topic, payload.as_bytes());
    }
}

fn check_at_qos_1(gateway: &Gateway, round: &str, sender: &mut Client) {
    sender.publish_acked(&format!("{round}/jobs/2"), b"new");
    for hello in [hello(round, "reader"), hello_v5(round, "worker")] {
        let mut client = resume(gateway, &hello);
        let got = [(); 4].map(|()| String::from_utf8(client.receive().1).unwrap());
        assert_eq!(got, ["2", "3", "4", "new"], "{}", hello.id);
    }
}

/// A reader with a message in each step of QoS 2: complete, released, sent, and waiting.
fn write_at_qos_2(gateway: &Gateway, round: &str, sender: &mut Client) {
    let topic = format!("{round}/orders");
    let mut reader = gateway.connect(&hello_v5(round, "exact"));
    // It has the subscription identifier 9, No Local, Retain As Published and QoS 2.
    let head = [&[0, 1][..], &with_length(&[0x0b, 9])].concat();
    reader.send(&frame(0x82, &[head, string(&topic), vec![0x0e]].concat()));
    reader.wait(|packet| matches!(packet, Packet::Suback { .. }));
    for (payload, answers) in [("complete", 2), ("released", 1), ("sent", 0)] {
        publish_exactly_once(sender, &topic, payload);
        let (_, _, id) = next_message(&mut reader);
        if answers > 0 {
            reader.ack(PUBREC, id);
            reader.wait(|packet| *packet == Packet::Pubrel { id });
        }
        if answers > 1 {
            reader.ack(PUBCOMP, id);
        }
    }
    reader.leave();
    publish_exactly_once(sender, &topic, "waiting");
}

fn check_at_qos_2(gateway: &Gateway, round: &str, sender: &mut Client) {
    publish_exactly_once(sender, &format!("{round}/orders"), "new");
    let mut reader = resume(gateway, &hello_v5(round, "exact"));
    reader.wait(|packet| matches!(packet, Packet::Pubrel { .. }));
    for expected in ["sent", "waiting", "new"] {
        let (payload, qos, _) = next_message(&mut reader);
        assert_eq!((&payload[..], qos), (expected, 2), "{round}");
    }
}

fn write_retained(gateway: &Gateway, round: &str) {
    let mut lamp = gateway.connect(&Hello::v5("lamp"));
    for (name, payload) in [
        ("a", "on"),
        ("a", "off"),
        ("cleared", "on"),
        ("cleared", ""),
    ] {
        lamp.retain_acked(&format!("{round}/state/{name}"), payload.as_bytes());
    }
    // It expires in 136 years, and has a content type and a user property.
    let properties = [
        vec![0x02, 0xff, 0xff, 0xff, 0xf0, 0x03],
        string("text/plain"),
        vec![0x26],
        string("unit"),
        string("°C"),
    ];
    let (topic, id) = (string(&format!("{round}/state/b")), vec![0, 99]);
    let body = [topic, id, with_length(&properties.concat()), "71.3".into()];
    lamp.send(&frame(0x33, &body.concat()));
    lamp.wait(|packet| matches!(packet, Packet::Puback { id: 99, .. }));
}

fn check_retained(gateway: &Gateway, round: &str) {
    let mut reader = gateway.connect(&Hello::v5("display"));
    reader.subscribe(&[(&format!("{round}/state/#"), 1)]);
    let mut got = [reader.receive(), reader.receive()];
    got.sort();
    let kept = [("a", "off"), ("b", "71.3")];
    let kept = kept.map(|(name, payload)| (format!("{round}/state/{name}"), payload.into(), true));
    assert_eq!(got, kept);
}

/// A client with a retained will, which the log has when this returns.
pub fn connect_with_will(gateway: &Gateway, id: &str) -> Client {
    let hello = Hello::v3(id).will(&format!("wills/{id}"), "offline", 1, true);
    let client = gateway.connect(&hello);
    eventually("the will is stored", SOON, || {
        let wills = gateway.log_now("_wills")?;
        wills.iter().any(|will| will.key == id).then_some(())
    });
    client
}

/// Waits until the gateway sends the will of such a client.
pub fn expect_will(gateway: &Gateway, id: &str, time: Duration) {
    let mut reader = gateway.connect(&Hello {
        keep_alive_s: 0,
        ..Hello::v3("")
    });
    reader.subscribe(&[(&format!("wills/{id}"), 1)]);
    let will = reader.try_wait(time, Packet::is_publish);
    let is_right = matches!(&will, Ok(Packet::Publish { payload, .. }) if payload == b"offline");
    assert!(is_right, "the will of {id}: {will:?}");
}
