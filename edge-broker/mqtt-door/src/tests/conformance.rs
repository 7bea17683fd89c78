//! The standard, statement by statement, as Eclipse Paho's conformance tests check it.
//!
//! `conformance.md` lists each of those tests with its twin here or in a module beside this
//! one. The numbers are those of the standard, which numbers its two versions differently.

use std::time::Duration;

use super::client::{Client, Door, connect, connect_v5, frame, text};

/// Two user properties, of which the order counts.
const USER: &[u8] = b"\x26\0\x01a\0\x012\x26\0\x01c\0\x013";

/// A PUBLISH as a client gets it.
#[derive(Clone, Debug, PartialEq)]
struct Message {
    /// DUP, QoS and RETAIN, as in the first byte.
    flags: u8,
    pkid: [u8; 2],
    properties: Vec<u8>,
    payload: String,
}

impl Message {
    fn read(version: u8, packet: &[u8]) -> Message {
        assert_eq!(packet[0] >> 4, 3, "{packet:02x?} is no PUBLISH");
        let mut at = 4 + usize::from(packet[3]);
        let mut pkid = [0; 2];
        if packet[0] & 6 != 0 {
            pkid.copy_from_slice(&packet[at..at + 2]);
            at += 2;
        }
        let mut properties = Vec::new();
        if version == 5 {
            let end = at + 1 + usize::from(packet[at]);
            properties.extend(&packet[at + 1..end]);
            at = end;
        }
        Message {
            flags: packet[0] & 0x0f,
            pkid,
            properties,
            payload: String::from_utf8_lossy(&packet[at..]).into_owned(),
        }
    }
}

impl Door {
    fn client_of(&self, version: u8, id: &str) -> Client {
        match version {
            5 => self.client_v5(id),
            _ => self.client(id),
        }
    }

    /// A client with a persistent session, and whether it was there.
    fn kept(&self, version: u8, id: &str) -> (Client, bool) {
        match version {
            5 => self.returning_v5(id, false, 60),
            _ => self.returning(id),
        }
    }
}

impl Client {
    /// Answers as a client has to until so many messages are here, and sees that no more come.
    fn messages(&mut self, count: usize) -> Vec<Message> {
        let mut messages = Vec::new();
        while messages.len() < count || self.hears_within(100) {
            let packet = self.packet();
            let (answer, [high, low]) = match packet[0] >> 4 {
                3 => {
                    let message = Message::read(self.version, &packet);
                    let pkid = message.pkid;
                    messages.push(message);
                    ([0, 0x40, 0x50][usize::from(packet[0] >> 1 & 3)], pkid)
                }
                5 => (0x62, [packet[2], packet[3]]),
                6 => (0x70, [packet[2], packet[3]]),
                _ => continue,
            };
            if answer != 0 {
                self.send(&[answer, 2, high, low]);
            }
        }
        assert_eq!(messages.len(), count, "{messages:?}");
        messages
    }

    fn payloads(&mut self, count: usize) -> Vec<String> {
        let messages = self.messages(count).into_iter();
        messages.map(|message| message.payload).collect()
    }

    /// Publishes with properties, where its version has them. `messages` reads the answers.
    fn say(&mut self, first: u8, topic: &str, properties: &[u8], payload: &str) {
        let mut body = text(topic.as_bytes());
        if first & 6 != 0 {
            body.extend(self.next_pkid().to_be_bytes());
        }
        if self.version == 5 {
            body.push(properties.len() as u8);
            body.extend(properties);
        }
        body.extend(payload.as_bytes());
        self.send(&frame(first, &body));
    }

    /// Subscribes with these options and gives the code in the answer.
    fn ask_for(&mut self, filter: &str, options: u8) -> u8 {
        let pkid = self.next_pkid();
        self.send(&super::client::subscribe(
            self.version,
            pkid,
            filter,
            options,
        ));
        *self.packet().last().unwrap()
    }

    /// MQTT 5 names the reason before the end, 3.1.1 cannot.
    fn expect_end(&mut self, reason: u8) {
        if self.version == 5 {
            self.expect(&[0xe0, 2, reason, 0]);
        }
        self.expect_closed();
    }
}

/// MQTT 3.1.1: MQTT-3.3.4-1, MQTT-4.3.3-1, MQTT-4.3.3-2.
/// MQTT 5: MQTT-3.3.4-1, MQTT-4.3.3-4, MQTT-4.3.3-8, MQTT-4.3.3-11.
#[test]
fn a_client_gets_its_own_messages_at_each_quality() {
    let door = Door::open();
    for version in [4, 5] {
        let mut client = door.client_of(version, "dev7");
        client.subscribe("a", 2);
        for (first, payload) in [(0x30, "0"), (0x32, "1"), (0x34, "2")] {
            client.throw(first, "a", payload);
        }
        let got = client.messages(3).into_iter();
        let mut got: Vec<_> = got.map(|one| (one.flags, one.payload)).collect();
        got.sort();
        let expected = [(0, "0"), (2, "1"), (4, "2")];
        assert_eq!(
            got,
            expected.map(|(flags, payload)| (flags, payload.to_owned()))
        );
    }
}

/// MQTT 3.1.1: MQTT-3.1.0-2, MQTT-3.1.2-1. MQTT 5: MQTT-3.1.0-2, MQTT-3.1.2-1.
#[test]
fn a_second_connect_and_a_wrong_protocol_name_end_the_connection() {
    let door = Door::open();
    for version in [4, 5] {
        let payload = [&[0][..usize::from(version - 4)], &text(b"dev7")].concat();
        let hello = connect(version, 2, 60, &payload);
        let mut twice = door.client_of(version, "dev7");
        twice.send(&hello);
        twice.expect_end(0x82);
        let mut misnamed = hello;
        misnamed[4..8].copy_from_slice(b"MQTX");
        let mut other = door.socket_with(&misnamed);
        other.expect_closed();
    }
}

/// MQTT 3.1.1: MQTT-3.3.1-5, MQTT-3.3.1-6, MQTT-3.3.1-8, MQTT-3.3.1-10.
/// MQTT 5: MQTT-3.3.1-5, MQTT-3.3.1-6, MQTT-3.3.1-9, MQTT-3.3.2-17, MQTT-3.3.2-18.
#[test]
fn retained_messages_come_with_their_quality_and_properties_until_they_are_cleared() {
    let door = Door::open();
    for version in [4, 5] {
        let mut device = door.client_of(version, "dev7");
        let mut late = door.client_of(version, "late");
        let topics = [(0x31, "a/0"), (0x33, "a/1"), (0x35, "a/2")];
        for (first, topic) in topics {
            device.say(first, topic, USER, "x");
        }
        // The PUBACK and the PUBREC show that all three are stored.
        assert_eq!(device.packet()[0], 0x40);
        assert!(device.hears_within(5000), "no PUBREC");
        device.messages(0);
        late.ask_for("+/+", 2);
        let mut got = late.messages(3);
        got.sort_by_key(|message| message.flags);
        assert_eq!([got[0].flags, got[1].flags, got[2].flags], [1, 3, 5]);
        let properties = if version == 5 { USER } else { &[] };
        assert!(
            got.iter().all(|one| one.properties == properties),
            "{got:02x?}"
        );
        for (first, topic) in topics {
            device.say(first, topic, &[], "");
        }
        late.messages(3);
        late.ask_for("+/+", 2);
        late.messages(0);
    }
}

/// MQTT 5: MQTT-3.1.2-8, MQTT-3.1.2-22, MQTT-3.3.2-17, MQTT-3.3.2-18.
#[test]
fn a_silent_client_of_mqtt_5_leaves_its_will_with_its_properties() {
    let door = Door::open();
    let mut watcher = door.client_v5("watcher");
    watcher.subscribe("state", 2);
    let will = [&[USER.len() as u8], USER, &text(b"state"), &text(b"gone")].concat();
    let payload = [&[0][..], &text(b"dev7"), &will].concat();
    let mut silent = door.socket();
    silent.version = 5;
    silent.send(&connect(5, 0x16, 1, &payload));
    assert_eq!(silent.packet()[3], 0);
    silent.expect_end(0x8d);
    let got = watcher.messages(1);
    let got = (got[0].flags, &*got[0].payload, &*got[0].properties);
    assert_eq!(got, (4, "gone", USER));
}

/// MQTT 5: MQTT-3.1.3-6, MQTT-3.1.3-7, MQTT-3.2.2-16.
#[test]
fn a_client_of_mqtt_5_without_an_id_is_told_its_own_and_comes_back_with_it() {
    let door = Door::open();
    let mut client = door.socket();
    let mut hello = connect_v5("", &[17, 0, 0, 0, 60]);
    // It does not ask for a clean start, which 3.1.1 would refuse.
    hello[9] = 0;
    client.send(&hello);
    let connack = client.packet();
    assert_eq!(connack[2..4], [0, 0]);
    let at = connack
        .windows(5)
        .position(|bytes| bytes == b"edge-")
        .unwrap();
    assert_eq!(connack[at - 3], 18, "{connack:02x?}");
    let id = &connack[at..at + usize::from(connack[at - 1])];
    client.leave();
    let id = String::from_utf8(id.to_vec()).unwrap();
    assert!(door.kept(5, &id).1);
}

/// MQTT 3.1.1: MQTT-3.1.2-5, MQTT-3.2.2-2. MQTT 5: MQTT-3.1.2-5, MQTT-3.2.2-3, MQTT-4.5.0-1.
#[test]
fn messages_at_qos_1_and_2_wait_for_a_client_that_is_away_and_those_at_qos_0_do_not() {
    let door = Door::open();
    for version in [4, 5] {
        let id = format!("hmi{version}");
        let (mut hmi, _) = door.kept(version, &id);
        hmi.subscribe("a/#", 2);
        hmi.leave();
        let mut device = door.client("dev7");
        device.throw(0x30, "a/0", "0");
        device.publish("a/1", "1");
        device.publish_exactly("a/2", "2");
        let (mut hmi, was_there) = door.kept(version, &id);
        assert!(was_there);
        assert_eq!(hmi.payloads(2), ["1", "2"]);
    }
}

/// MQTT 3.1.1: MQTT-3.3.1-1, MQTT-4.4.0-1. MQTT 5: MQTT-3.3.1-1, MQTT-4.4.0-1.
#[test]
fn messages_without_an_acknowledgement_come_again_at_both_qualities() {
    let door = Door::open();
    for version in [4, 5] {
        let id = format!("hmi{version}");
        let (mut hmi, _) = door.kept(version, &id);
        hmi.subscribe("a", 2);
        let mut device = door.client("dev7");
        device.publish("a", "1");
        device.publish_exactly("a", "2");
        let mut first = [(); 2].map(|()| Message::read(version, &hmi.packet()));
        drop(hmi);
        let (mut hmi, _) = door.kept(version, &id);
        first.iter_mut().for_each(|message| message.flags |= 8);
        assert_eq!(hmi.messages(2), first);
    }
}

/// MQTT 3.1.1: MQTT-3.8.4-5, MQTT-3.9.3-1, MQTT-3.9.3-2.
/// MQTT 5: MQTT-3.8.4-6, MQTT-3.8.4-7, MQTT-3.9.3-1.
#[test]
fn a_forbidden_filter_is_refused_beside_one_that_is_granted() {
    let door = Door::denying(&["secret"]);
    for version in [4, 5] {
        let mut client = door.client_of(version, "dev7");
        let [secret, shared] = [text(b"secret"), text(b"$share/g/secret")];
        let filters = [&secret[..], &[2], &shared, &[1], &text(b"a"), &[1]].concat();
        let head = &[0, 9, 0][..usize::from(version - 2)];
        client.send(&frame(0x82, &[head, &filters].concat()));
        let suback = client.packet();
        assert_eq!(suback[suback.len() - 3..], [0x80, 0x80, 1], "{suback:02x?}");
        client.expect_alive();
    }
}

/// MQTT 3.1.1: MQTT-4.7.2-1. MQTT 5: MQTT-4.7.2-1.
#[test]
fn a_wildcard_at_the_first_level_is_not_for_topics_that_begin_with_a_dollar() {
    let door = Door::open();
    for version in [4, 5] {
        let mut client = door.client_of(version, "dev7");
        client.subscribe("+/+", 2);
        client.subscribe("#", 2);
        client.throw(0x32, "$own/b", "hidden");
        client.throw(0x32, "a/b", "seen");
        assert_eq!(client.payloads(1), ["seen"]);
        client.subscribe("$own/+", 2);
        client.throw(0x32, "$own/b", "asked for");
        assert_eq!(client.payloads(1), ["asked for"]);
    }
}

/// MQTT 3.1.1: MQTT-3.10.4-1, MQTT-3.10.4-2, MQTT-3.10.4-4.
/// MQTT 5: MQTT-3.10.4-1, MQTT-3.10.4-2, MQTT-3.10.4-4, MQTT-3.10.4-5.
#[test]
fn an_unsubscribed_filter_brings_nothing_and_the_others_go_on() {
    let door = Door::open();
    for version in [4, 5] {
        let mut client = door.client_of(version, "dev7");
        for filter in ["a", "a/b", "c"] {
            client.subscribe(filter, 2);
        }
        let head = &[0, 9, 0][..usize::from(version - 2)];
        client.send(&frame(0xa2, &[head, &text(b"a")].concat()));
        assert_eq!(client.packet()[..1], [0xb0]);
        for topic in ["a", "a/b", "c"] {
            client.throw(0x32, topic, topic);
        }
        assert_eq!(client.payloads(2), ["a/b", "c"]);
    }
}

/// MQTT 5: MQTT-3.1.2-23, MQTT-3.2.2-3, MQTT-4.1.0-2, and section 3.14.2.2.2 for DISCONNECT.
#[test]
fn a_session_is_kept_as_long_as_the_good_bye_says() {
    let door = Door::open();
    let good_bye = |mut client: Client, expiry_s: u8| {
        client.send(&[0xe0, 7, 0, 5, 17, 0, 0, 0, expiry_s]);
        client.expect_closed();
    };
    door.returning_v5("without", true, 0).0.leave();
    assert!(!door.returning_v5("without", false, 0).1);
    good_bye(door.returning_v5("shorter", true, 60).0, 0);
    assert!(!door.returning_v5("shorter", false, 60).1);
    good_bye(door.returning_v5("longer", true, 1).0, 60);
    std::thread::sleep(Duration::from_millis(2500));
    assert!(door.returning_v5("longer", false, 1).1);
}

/// MQTT 5: MQTT-3.3.2-15, MQTT-3.3.2-16, MQTT-3.8.3-3.
#[test]
fn a_request_is_answered_on_its_response_topic() {
    let door = Door::open();
    let (mut asks, mut answers) = (door.client_v5("asks"), door.client_v5("answers"));
    for client in [&mut asks, &mut answers] {
        // No Local: both use one topic, and neither gets its own messages.
        assert_eq!(client.ask_for("a", 0b110), 2);
    }
    let properties = b"\x08\0\x01a\x09\0\x03334";
    asks.say(0x32, "a", properties, "request");
    let request = answers.messages(1).remove(0);
    assert_eq!(request.properties, properties);
    answers.say(0x32, "a", &request.properties, "response");
    assert_eq!(asks.payloads(1), ["response"]);
    answers.messages(0);
}

/// MQTT 5: MQTT-3.3.2-7, MQTT-3.3.2-8, MQTT-3.3.2-12.
#[test]
fn a_topic_alias_ends_with_its_connection_and_is_never_0() {
    let door = Door::open();
    let (mut client, _) = door.kept(5, "dev7");
    client.subscribe("a", 1);
    client.say(0x32, "a", &[35, 0, 1], "sets it");
    client.say(0x32, "", &[35, 0, 1], "uses it");
    assert_eq!(client.payloads(2), ["sets it", "uses it"]);
    client.leave();
    let (mut client, _) = door.kept(5, "dev7");
    client.say(0x32, "", &[35, 0, 1], "is too late");
    client.expect_end(0x82);
    let (mut client, _) = door.kept(5, "dev7");
    client.say(0x32, "a", &[35, 0, 0], "is no alias");
    client.expect_end(0x94);
}

/// MQTT 5: MQTT-3.3.4-9, MQTT-4.9.0-2.
#[test]
fn a_client_gets_no_more_at_once_than_it_takes() {
    let door = Door::open();
    let mut client = door.client_v5_with("hmi", &[33, 0, 2]);
    client.subscribe("a", 2);
    let mut device = door.client("dev7");
    for payload in ["1", "2", "3"] {
        device.publish("a", payload);
    }
    let [first, _] = [(); 2].map(|()| Message::read(5, &client.packet()));
    client.expect_silence(100);
    client.send(&[0x40, 2, first.pkid[0], first.pkid[1]]);
    assert_eq!(client.payloads(1), ["3"]);
}

/// MQTT 5: MQTT-3.1.2-8.
#[test]
fn a_delayed_will_waits_no_longer_than_its_session() {
    let door = Door::open();
    let mut watcher = door.subscriber("watcher", "state", 1);
    for (expiry_s, at_least_ms) in [(0, 0), (1, 900)] {
        let will = [&[5, 24, 0, 0, 0, 60][..], &text(b"state"), &text(b"gone")].concat();
        let payload = [&[5, 17, 0, 0, 0, expiry_s][..], &text(b"dev7"), &will].concat();
        let mut client = door.socket_with(&connect(5, 0b110, 60, &payload));
        assert_eq!(client.packet()[3], 0);
        let begun = std::time::Instant::now();
        drop(client);
        assert_eq!(watcher.payloads(1), ["gone"]);
        let waited_ms = begun.elapsed().as_millis();
        assert!(waited_ms >= at_least_ms, "{waited_ms} ms");
    }
}
