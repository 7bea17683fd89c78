//! Malformed and hostile input: it closes the connection that sent it, with the right reason in
//! version 5, and nobody else notices.
//!
//! The frames are the ones that killed or confused other servers, and every rule of the standard
//! that a packet can break alone.

use std::time::Duration;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, End, Hello, Packet, SOON, frame, publish, string, subscribe};
use test_support::{assert_mean_below, proved};

/// Reason codes of version 5 that the standard allows for a case.
const MALFORMED: &[u8] = &[0x81, 0x82];
const BAD_TOPIC: &[u8] = &[0x81, 0x82, 0x90];

/// A packet's name, its bytes, and the reasons that fit in version 5.
type Case = (&'static str, Vec<u8>, &'static [u8]);

/// Packets that a connected client may not send.
fn after_connect(version: u8) -> Vec<Case> {
    let v5 = version == 5;
    let p = |topic: &[u8], id: &[u8], rest: &[u8]| {
        let mut body = (topic.len() as u16).to_be_bytes().to_vec();
        body.extend(topic);
        body.extend(id);
        if v5 {
            body.push(0);
        }
        body.extend(rest);
        body
    };
    let subscription =
        |id: u16, filter: &str, options: u8| subscribe(version, id, &[(filter, options)]);
    let empty_subscription = if v5 { vec![0, 7, 0] } else { vec![0, 7] };
    let malformed = [
        ("packet type 0", frame(0x00, &[])),
        ("publish at QoS 3", frame(0x36, &p(b"a", &[0, 1], b"x"))),
        ("publish with id 0", frame(0x32, &p(b"a", &[0, 0], b"x"))),
        (
            "publish with DUP at QoS 0",
            frame(0x38, &p(b"a", &[], b"x")),
        ),
        (
            "publish with a topic past its end",
            frame(0x30, &[0, 9, b'a']),
        ),
        ("publish of one byte", frame(0x30, &[0])),
        ("publish at QoS 1 without an id", frame(0x32, &[0, 1, b'a'])),
        ("puback of one byte", frame(0x40, &[0])),
        ("puback with flags", frame(0x4f, &[0, 1])),
        ("puback with id 0", frame(0x40, &[0, 0])),
        ("pubrel without its flags", frame(0x60, &[0, 1])),
        (
            "subscribe without its flags",
            frame(0x80, &subscription(1, "a", 0)[2..]),
        ),
        ("subscribe with id 0", subscription(0, "a", 0)),
        (
            "subscribe to nothing at all",
            frame(0x82, &empty_subscription),
        ),
        ("subscribe at QoS 3", subscription(1, "a", 3)),
        ("subscribe with reserved bits", subscription(1, "a", 0xc1)),
        (
            "subscribe past its end",
            frame(0x82, &[0, 1, 0, 0, 50, b'a']),
        ),
        (
            "unsubscribe from nothing at all",
            frame(0xa2, &empty_subscription),
        ),
        (
            "unsubscribe without its flags",
            frame(0xa0, &subscription(1, "a", 0)[2..]),
        ),
        ("ping with flags", frame(0xc1, &[])),
        ("ping with a body", frame(0xc0, &[1])),
        ("disconnect with flags", frame(0xe1, &[])),
        ("connack from a client", frame(0x20, &[0, 0, 0])),
        ("suback from a client", frame(0x90, &[0, 1, 0, 0])),
        ("unsuback from a client", frame(0xb0, &[0, 1, 0, 0])),
        ("pingresp from a client", frame(0xd0, &[])),
        (
            "a length of five bytes",
            vec![0x30, 0xff, 0xff, 0xff, 0xff, 0x01],
        ),
    ];
    let bad_topics = [
        ("publish to nothing", frame(0x30, &p(b"", &[], b"x"))),
        ("publish to a/+/b", frame(0x32, &p(b"a/+/b", &[0, 1], b"x"))),
        ("publish to #", frame(0x32, &p(b"#", &[0, 1], b"x"))),
        ("publish with NUL", frame(0x32, &p(b"a\0b", &[0, 1], b"x"))),
        (
            "publish with bad UTF-8",
            frame(0x30, &p(b"a\xff\xfe", &[], b"x")),
        ),
        (
            "publish with a surrogate",
            frame(0x30, &p(b"\xed\xa0\x80", &[], b"")),
        ),
    ];
    let others: [Case; 2] = [
        (
            "a second connect",
            Hello::in_version(version, "again").packet(),
            &[0x82],
        ),
        (
            "a packet of 256 MB",
            vec![0x30, 0xff, 0xff, 0xff, 0x7f, 0, 1, b'a'],
            &[0x95],
        ),
    ];
    let malformed = malformed.map(|(name, bytes)| (name, bytes, MALFORMED));
    let bad_topics = bad_topics.map(|(name, bytes)| (name, bytes, BAD_TOPIC));
    [&malformed[..], &bad_topics, &others].concat()
}

/// Mistakes that only version 5 can make.
fn after_connect_v5() -> Vec<Case> {
    let p = |properties: &[u8]| {
        let mut body = string("a");
        body.extend([0, 1, properties.len() as u8]);
        body.extend(properties);
        frame(0x32, &body)
    };
    let malformed = [
        (
            "publish without a property length",
            frame(0x30, &[0, 1, b'a']),
        ),
        ("properties past the end", frame(0x30, &[0, 1, b'a', 9, 1])),
        ("an unknown property", p(&[0x7f, 0])),
        ("a property of another packet", p(&[0x11, 0, 0, 0, 9])),
        ("a property twice", p(&[0x02, 0, 0, 0, 9, 0x02, 0, 0, 0, 9])),
        ("a subscription id from a client", p(&[0x0b, 1])),
        (
            "subscription id 0",
            frame(0x82, &[0, 1, 2, 0x0b, 0, 0, 1, b'a', 0]),
        ),
        ("retain handling 3", subscribe(5, 1, &[("a", 0x30)])),
    ];
    let others: [Case; 6] = [
        ("topic alias 0", p(&[0x23, 0, 0]), &[0x94, 0x82]),
        (
            "a topic alias never allowed",
            p(&[0x23, 0xff, 0xff]),
            &[0x94],
        ),
        ("format indicator 2", p(&[0x01, 2]), &[0x81, 0x82, 0x99]),
        (
            "a response topic with #",
            p(&[0x08, 0, 3, b'a', b'/', b'#']),
            BAD_TOPIC,
        ),
        (
            "auth without a method",
            frame(0xf0, &[]),
            &[0x81, 0x82, 0x8c],
        ),
        (
            "disconnect that raises the expiry",
            frame(0xe0, &[0, 5, 0x11, 0, 0, 0, 9]),
            &[0x82],
        ),
    ];
    let malformed = malformed.map(|(name, bytes)| (name, bytes, MALFORMED));
    [&malformed[..], &others].concat()
}

/// First packets that are not a proper CONNECT, with the CONNACK codes that may come before the
/// end. An empty list: any, or none.
fn instead_of_connect() -> Vec<(&'static str, Vec<u8>)> {
    let connect = |name: &str, level: u8, flags: u8, tail: &[u8]| {
        let mut body = string(name);
        body.extend([level, flags, 0, 60]);
        if level == 5 {
            body.push(0);
        }
        body.extend(tail);
        frame(0x10, &body)
    };
    let id = string("h");
    let v5 = |properties: Vec<u8>| {
        Hello {
            properties,
            ..Hello::v5("h")
        }
        .packet()
    };
    let v3 = |flags, more: &[u8]| connect("MQTT", 4, flags, &[&id[..], more].concat());
    vec![
        ("HTTP", b"GET / HTTP/1.1\r\nHost: gateway\r\n\r\n".to_vec()),
        ("TLS", vec![0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3]),
        ("ping first", frame(0xc0, &[])),
        ("publish first", publish(4, "a", b"x", 1, false, 1)),
        ("empty connect", frame(0x10, &[])),
        ("truncated connect", frame(0x10, &[0, 4, b'M', b'Q'])),
        (
            "connect with flags",
            frame(0x11, &Hello::v3("h").packet()[2..]),
        ),
        ("another protocol", connect("MQTX", 4, 2, &id)),
        ("level 4 of 3.1", connect("MQIsdp", 4, 2, &id)),
        ("no id in 3.1", connect("MQIsdp", 3, 2, &[0, 0])),
        ("level 6", connect("MQTT", 6, 2, &id)),
        ("the reserved bit", v3(3, &[])),
        ("will at QoS 3", v3(0x1e, &[0, 1, b't', 0, 1, b'p'])),
        ("will QoS without a will", v3(0x0a, &[])),
        ("will retain without a will", v3(0x22, &[])),
        (
            "will to t/#",
            v3(0x06, &[string("t/#"), string("p")].concat()),
        ),
        ("will with bad UTF-8", v3(6, &[0, 1, 0xff, 0, 1, b'p'])),
        ("will missing", v3(0x06, &[])),
        ("password without a user", v3(0x42, &[0, 1, b'p'])),
        ("user missing", v3(0x82, &[])),
        ("bytes after the end", v3(2, &[1, 2, 3])),
        ("an id with bad UTF-8", connect("MQTT", 4, 2, &[0, 1, 0xff])),
        ("an id with NUL", connect("MQTT", 4, 2, &[0, 2, b'a', 0])),
        ("no id and no clean session", connect("MQTT", 4, 0, &[0, 0])),
        ("a huge connect", vec![0x10, 0xff, 0xff, 0xff, 0x7f, 0, 4]),
        (
            "a property twice",
            v5(vec![0x11, 0, 0, 0, 1, 0x11, 0, 0, 0, 1]),
        ),
        ("receive maximum 0", v5(vec![0x21, 0, 0])),
        ("maximum packet size 0", v5(vec![0x27, 0, 0, 0, 0])),
        ("problem information 2", v5(vec![0x17, 2])),
        (
            "authentication data without a method",
            v5(vec![0x16, 0, 1, 1]),
        ),
        ("an authentication method", v5(vec![0x15, 0, 1, b'k'])),
        ("an unknown property", v5(vec![0x7f])),
    ]
}

/// Fails unless the connection closes soon; gives what came before.
fn closed(client: &mut Client, what: &str) -> Vec<Packet> {
    let end = client.until_closed(SOON);
    end.unwrap_or_else(|_| panic!("{what}: the connection stays open"))
}

#[test]
fn each_broken_packet_closes_its_own_connection_only() {
    let mut gateway = Gateway::fresh();
    let mut witness = gateway.subscriber(&Hello::v5("witness"), "witness/#", 1);
    let mut wrong = Vec::new();
    let mut cases = 0;
    for version in [4, 5] {
        let mut all = after_connect(version);
        if version == 5 {
            all.extend(after_connect_v5());
        }
        for (what, bytes, reasons) in all {
            cases += 1;
            let mut client = gateway.connect(&Hello::in_version(version, "bad"));
            client.send(&bytes);
            let last = client.until_closed(SOON);
            let fine = match (&last, version) {
                (Ok(packets), 4) => packets.is_empty(),
                (Ok(packets), _) => matches!(
                    packets[..], [Packet::Disconnect { reason }] if reasons.contains(&reason)
                ),
                (Err(_), _) => false,
            };
            if !fine {
                wrong.push(format!(
                    "version {version}: {what}: {last:?}, not {reasons:x?}"
                ));
            }
            assert!(witness.is_alive(), "{what} reached the witness");
        }
    }
    assert!(
        wrong.is_empty(),
        "{} of {cases} wrong:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    still_serves(&mut gateway, &mut witness);
    proved!("{cases} broken packets closed their own connection only");
}

#[test]
fn what_is_not_a_connect_is_closed() {
    // No connection is to be closed for its silence.
    let setup = Setup::fresh().config("[mqtt]\nconnect_timeout_s = 300\n");
    let mut gateway = setup.start();
    let mut witness = gateway.subscriber(&Hello::v3("witness"), "witness/#", 1);
    let cases = instead_of_connect();
    for (what, bytes) in &cases {
        let version = if bytes.get(8) == Some(&5) { 5 } else { 4 };
        let mut client = Client::raw(gateway.mqtt()).speaking(version);
        client.send(bytes);
        for packet in closed(&mut client, what) {
            let refused = match packet {
                Packet::Connack {
                    code,
                    session_present,
                    ..
                } => code != 0 && !session_present,
                Packet::Disconnect { .. } => version == 5,
                _ => false,
            };
            assert!(refused, "{what}: {packet:?}");
        }
    }
    still_serves(&mut gateway, &mut witness);
    proved!(
        "{} first packets that are no CONNECT were refused",
        cases.len()
    );
}

#[test]
fn refused_connects_carry_the_right_code() {
    let gateway = Gateway::fresh();
    for (version, codes) in [(3, &[1, 0x84][..]), (6, &[1, 0x84])] {
        let mut client = Client::raw(gateway.mqtt());
        client.send(&Hello::in_version(version, "x").packet());
        match client.next(SOON) {
            Ok(Packet::Connack { code, .. }) => assert!(codes.contains(&code), "{code:#x}"),
            other => panic!("level {version}: {other:?}"),
        }
    }
    let nameless = Hello::v3("").persistent();
    let code = Client::connack_code(gateway.mqtt(), &nameless);
    assert_eq!(code, 2);
}

#[test]
fn a_connect_that_never_ends_is_closed_in_time() {
    let gateway = Gateway::fresh();
    let packet = Hello::v3("slow").packet();
    assert_mean_below(Duration::from_secs(8), || {
        let mut slow = Client::raw(gateway.mqtt());
        let begun = std::time::Instant::now();
        slow.send(&packet[..packet.len() - 1]);
        slow.until_closed(SOON)
            .expect("closed after connect_timeout_s = 5");
        begun.elapsed()
    });
}

#[test]
fn random_bytes_and_mutated_packets_stop_nobody() {
    let mut gateway = Gateway::fresh();
    let mut witness = gateway.subscriber(&Hello::v3("witness"), "witness/#", 1);
    let seed = test_support::seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut seeds: Vec<Vec<u8>> = after_connect(5).into_iter().map(|c| c.1).collect();
    seeds.extend(after_connect_v5().into_iter().map(|c| c.1));
    seeds.extend(instead_of_connect().into_iter().map(|c| c.1));
    for n in 0..1500 {
        let version = if rng.bool() { 4 } else { 5 };
        let mut client = if rng.u8(..4) == 0 {
            Client::raw(gateway.mqtt())
        } else {
            gateway.connect(&Hello::in_version(version, "fuzz"))
        };
        let mut bytes = seeds[rng.usize(..seeds.len())].clone();
        for _ in 0..rng.usize(1..4) {
            let at = rng.usize(..bytes.len());
            bytes[at] = rng.u8(..);
        }
        bytes.truncate(rng.usize(1..=bytes.len()).max(bytes.len() / 2));
        client.send(&bytes);
        if n % 100 == 0 {
            assert!(witness.is_alive(), "after {n} mutated packets");
        }
    }
    still_serves(&mut gateway, &mut witness);
    proved!("1,500 mutated packets stopped nobody");
}

/// The gateway takes and delivers a message, and has not said that anything panicked.
fn still_serves(gateway: &mut Gateway, witness: &mut Client) {
    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish_acked("witness/ä", b"still here");
    assert_eq!(witness.receive().1, b"still here");
    let stray = witness.next(Duration::from_millis(50));
    assert_eq!(stray, Err(End::Silent), "the witness saw something else");
    gateway.assert_no_panic();
    assert!(gateway.is_running());
}
