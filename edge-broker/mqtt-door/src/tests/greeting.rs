//! The first packet: versions, the mark of a bridge, mistakes, and what is no MQTT at all.

use super::client::{Door, connect, connect_v5, frame, text};

#[test]
fn a_level_that_is_not_spoken_is_answered_in_the_form_of_3_1_1() {
    let door = Door::open();
    let levels: [(&[u8], u8); 6] = [
        (b"MQTT", 3),
        (b"MQTT", 6),
        (b"MQTT", 0x85),
        (b"MQTT", 0xff),
        (b"MQIsdp", 2),
        (b"MQIsdp", 4),
    ];
    for (name, level) in levels {
        let mut client = door.socket();
        let body = [&text(name)[..], &[level, 2, 0, 60], &text(b"dev7")].concat();
        client.send(&frame(0x10, &body));
        client.expect(&[0x20, 2, 0, 1]);
        client.expect_closed();
    }
}

/// Mosquitto's bridge says level 0x84; two brokers would send each message to and fro for ever.
#[test]
fn a_bridge_gets_none_of_its_own_messages_and_keeps_the_retain_flag() {
    let door = Door::open();
    let mut broker = door.socket_with(&connect(0x84, 2, 60, &text(b"bridge")));
    broker.expect(&[0x20, 2, 0, 0]);
    broker.subscribe("#", 1);
    broker.publish("own", "stored");
    broker.throw(0x30, "own", "live");
    broker.throw(0x31, "own", "retained");
    let mut device = door.client("device");
    device.throw(0x31, "state/a", "on");
    assert_eq!(broker.message(), (0x01, "state/a".into(), "on".into()));
    device.throw(0x33, "state/b", "off");
    let (flags, topic, _) = broker.message();
    assert_eq!((flags & 0x01, topic.as_str()), (0x01, "state/b"));
    device.throw(0x30, "event", "x");
    assert_eq!(broker.message(), (0x00, "event".into(), "x".into()));
}

/// It used to be CONNACK 3, "try again later" (MQTT-3.1.4-1).
#[test]
fn a_malformed_connect_of_3_1_1_is_closed_without_an_answer_and_mqtt_5_is_told() {
    let door = Door::open();
    // A reserved bit, a will's quality without a will, a password without a user name.
    for flags in [0x03, 0x0a, 0x42] {
        let mut old = door.socket_with(&connect(4, flags, 60, &text(b"dev7")));
        old.expect_closed();
    }
    let mut new = door.socket();
    let mut malformed = connect_v5("dev7", &[]);
    malformed[9] |= 0x01;
    new.send(&malformed);
    assert_eq!(new.packet()[3], 0x81);
    new.expect_closed();
}

#[test]
fn what_is_no_mqtt_is_closed() {
    let door = Door::open();
    for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"\x16\x03\x01\x02\0\x01"] {
        let mut client = door.socket_with(bytes);
        client.expect_closed();
    }
}
