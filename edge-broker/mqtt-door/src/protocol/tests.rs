//! Tests of the state machine, with packets in and packets out.

use edge_site::{AckLevel, Appended, Refused};

use super::*;
use crate::codec::packet::{
    Connect, ConnectProperties, PublishProperties, Subscribe, SubscribeFilter, Will,
};
use crate::message::{Delivery, Message, Outcome};

const LIMITS: Limits = Limits {
    in_flight_max: 3,
    packet_bytes_max: 1000,
    subscription_bytes_max: 256 << 10,
    subscriptions_max: 0,
    topic_levels_max: 4,
    hold_ms_max: 60_000,
    keep_alive_s_max: u16::MAX,
    session_expiry_s_max: 3600,
    puback_properties: false,
    refuse_control_characters: false,
};

fn connect(version: Version) -> Connect {
    Connect {
        version,
        is_bridge: false,
        client_id: Bytes::from_static(b"dev7"),
        clean: true,
        keep_alive_s: 10,
        will: None,
        user: None,
        password: None,
        properties: ConnectProperties::default(),
    }
}

fn open(connect: Connect) -> Protocol {
    let session = Session::new(connect.client_id.clone(), LIMITS.expiry_s(&connect));
    Protocol::open(connect, Opened::new(session), false, LIMITS, 0)
}

fn protocol(version: Version) -> Protocol {
    let mut protocol = open(connect(version));
    protocol.transmit().clear();
    protocol
}

fn publish(qos: u8, pkid: u16) -> Packet {
    Packet::Publish(Publish {
        qos: QoS::from_bits(qos).unwrap(),
        pkid,
        topic: Bytes::from_static(b"a"),
        ..Default::default()
    })
}

fn queued(append: u64) -> Queued {
    Queued {
        append,
        ..Default::default()
    }
}

/// Publishes and puts it into an append.
fn store(protocol: &mut Protocol, qos: u8, pkid: u16, append: u64) {
    let step = protocol.handle_packet(0, publish(qos, pkid));
    assert!(matches!(step, Step::Append(_)), "{step:?}");
    if qos > 0 {
        protocol.handle_queued(pkid, QoS::from_bits(qos).unwrap(), queued(append));
    }
}

fn done() -> Outcome {
    Ok(Appended {
        level: AckLevel::Disk,
        offsets: vec![17],
        refused: Vec::new(),
    })
}

fn full() -> Outcome {
    Err(Refused::Full {
        limit: "storage.bytes_max".into(),
    })
}

fn said(protocol: &mut Protocol) -> Vec<u8> {
    protocol.transmit().split().to_vec()
}

#[test]
fn acknowledgements_leave_in_the_order_of_their_publishes() {
    let mut protocol = protocol(Version::V4);
    let (first, second) = (protocol.open_append(), protocol.open_append());
    store(&mut protocol, 1, 1, first);
    store(&mut protocol, 1, 2, second);
    store(&mut protocol, 1, 3, first);
    assert_eq!(protocol.handle_outcome(0, second, done()), None);
    assert!(said(&mut protocol).is_empty());
    protocol.handle_outcome(0, first, done());
    let acks = [0x40, 2, 0, 1, 0x40, 2, 0, 2, 0x40, 2, 0, 3];
    assert_eq!(said(&mut protocol), acks);
    assert_eq!((protocol.unacked(), protocol.appends_in_flight()), (0, 0));
}

#[test]
fn an_append_of_qos_0_holds_nobody_up() {
    let mut protocol = protocol(Version::V4);
    let (zero, one) = (protocol.open_append(), protocol.open_append());
    store(&mut protocol, 1, 1, one);
    protocol.handle_outcome(0, one, done());
    assert_eq!(said(&mut protocol), [0x40, 2, 0, 1]);
    protocol.handle_outcome(0, zero, done());
    assert_eq!(protocol.appends_in_flight(), 0);
}

/// The records of a large retained publish are more than one append takes.
#[test]
fn a_publish_of_two_appends_is_acknowledged_by_both_and_refused_by_either() {
    let ack: &[u8] = &[0x40, 2, 0, 1];
    let nack: &[u8] = &[0x40, 3, 0, 1, 0x97];
    let cases = [
        (done(), done(), ack),
        (full(), done(), nack),
        (done(), full(), nack),
        (full(), Err(Refused::UnknownTopic), nack),
    ];
    for (first_outcome, second_outcome, expected) in cases {
        for is_turned in [false, true] {
            let mut protocol = protocol(Version::V5);
            let (first, second) = (protocol.open_append(), protocol.open_append());
            protocol.handle_packet(0, publish(1, 1));
            let both = Queued {
                apart: Some(first),
                ..queued(second)
            };
            protocol.handle_queued(1, QoS::AtLeastOnce, both);
            store(&mut protocol, 1, 2, second);
            let mut outcomes = [
                (first, first_outcome.clone()),
                (second, second_outcome.clone()),
            ];
            if is_turned {
                outcomes.reverse();
            }
            let mut replies = Vec::new();
            for (append, outcome) in outcomes {
                assert_eq!(protocol.handle_outcome(0, append, outcome), None);
                replies.extend(said(&mut protocol));
            }
            assert!(replies.starts_with(expected), "{replies:02x?}");
            assert_eq!((protocol.in_line(), protocol.appends_in_flight()), (0, 0));
        }
    }
}

#[test]
fn full_is_a_code_in_mqtt_5() {
    let mut protocol = protocol(Version::V5);
    let append = protocol.open_append();
    store(&mut protocol, 1, 1, append);
    assert_eq!(protocol.handle_outcome(0, append, full()), None);
    assert_eq!(said(&mut protocol), [0x40, 3, 0, 1, 0x97]);
}

#[test]
fn full_is_silence_in_3_1_1_and_then_the_end() {
    let mut protocol = protocol(Version::V4);
    let append = protocol.open_append();
    store(&mut protocol, 1, 1, append);
    assert_eq!(protocol.handle_outcome(5000, append, full()), None);
    assert!(said(&mut protocol).is_empty());
    // Pings are answered, what comes after the held one is not taken, QoS 0 is live.
    protocol.handle_packet(9000, Packet::PingReq);
    assert_eq!(said(&mut protocol), [0xd0, 0]);
    assert_eq!(protocol.handle_packet(9000, publish(1, 2)), Step::Idle);
    assert!(matches!(
        protocol.handle_packet(9000, publish(0, 0)),
        Step::Append(_)
    ));
    for now_ms in [20_000, 30_000, 40_000, 50_000, 60_000] {
        protocol.handle_packet(now_ms, Packet::PingReq);
        assert_eq!(protocol.handle_tick(now_ms, true), None);
    }
    assert_eq!(protocol.handle_space(64_000, false), None);
    assert_eq!(protocol.deadline_ms(), Some(65_000));
    let close = protocol.handle_tick(65_000, true).unwrap();
    assert_eq!(close.cause, Cause::Gateway);
    assert!(close.why.to_string().ends_with(": see mqtt.hold_s_max"));
}

#[test]
fn space_on_the_disk_ends_only_a_hold_that_the_disk_has_caused() {
    let limit = "mqtt.retained_bytes_max".into();
    for (outcome, ends) in [
        (full(), true),
        (Err(Refused::ReadOnly), true),
        (Err(Refused::Full { limit }), false),
    ] {
        let mut protocol = protocol(Version::V4);
        let append = protocol.open_append();
        store(&mut protocol, 1, 1, append);
        assert_eq!(protocol.handle_outcome(0, append, outcome), None);
        assert_eq!(protocol.handle_space(100, true), None, "an old report");
        assert_eq!(protocol.handle_space(2000, false), None);
        assert_eq!(protocol.handle_space(4000, true).is_some(), ends);
    }
}

/// Otherwise the client sends only the held one again, and the log ends with the older value.
#[test]
fn nothing_behind_a_held_publish_is_acknowledged() {
    let mut protocol = protocol(Version::V4);
    let (first, second, third) = (
        protocol.open_append(),
        protocol.open_append(),
        protocol.open_append(),
    );
    for (pkid, append) in [(1, first), (2, second), (3, third)] {
        store(&mut protocol, 1, pkid, append);
    }
    assert_eq!(protocol.handle_outcome(0, first, done()), None);
    assert_eq!(said(&mut protocol), [0x40, 2, 0, 1]);
    assert_eq!(protocol.handle_outcome(0, second, full()), None);
    assert_eq!(protocol.handle_outcome(0, third, done()), None);
    assert!(said(&mut protocol).is_empty());
    assert_eq!((protocol.unacked(), protocol.in_line()), (0, 0));
}

/// It was stored, got no answer, and was stored again when it came again.
#[test]
fn a_message_at_qos_2_behind_a_held_one_is_known_when_it_comes_again() {
    let mut protocol = protocol(Version::V4);
    let (first, second) = (protocol.open_append(), protocol.open_append());
    store(&mut protocol, 2, 1, first);
    store(&mut protocol, 2, 2, second);
    protocol.handle_outcome(0, first, full());
    protocol.handle_outcome(0, second, done());
    assert!(said(&mut protocol).is_empty());
    let marks = &protocol.session().marks;
    assert_eq!((marks.get(&1), marks.get(&2)), (None, Some(&Mark::Stored)));
}

#[test]
fn an_acknowledgement_is_not_larger_than_the_client_takes() {
    for (bytes_max, tells_position) in [(40, false), (4000, true)] {
        let mut connect = connect(Version::V5);
        connect.properties.packet_bytes_max = Some(bytes_max);
        let mut protocol = open(connect);
        protocol.transmit().clear();
        let append = protocol.open_append();
        protocol.handle_packet(0, publish(1, 1));
        let told = Queued {
            destination: Some(("mqtt".into(), 0)),
            ..queued(append)
        };
        protocol.handle_queued(1, QoS::AtLeastOnce, told);
        assert_eq!(protocol.handle_outcome(0, append, done()), None);
        assert_eq!(said(&mut protocol).len() > 4, tells_position);
    }
}

#[test]
fn filters_of_one_client_are_bounded_by_their_bytes_and_what_is_refused_is_told() {
    let mut protocol = protocol(Version::V5);
    let mut subscribe = |letter: u8| {
        let filter = SubscribeFilter {
            filter: Bytes::from(vec![letter; 65_535]),
            qos: QoS::AtMostOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: crate::codec::packet::RetainHandling::Always,
        };
        let packet = Packet::Subscribe(Subscribe {
            pkid: 1,
            filters: vec![filter],
            subscription_id: None,
        });
        protocol.handle_packet(0, packet);
        said(&mut protocol).last().copied()
    };
    let reasons: Vec<_> = b"abcdea".iter().map(|letter| subscribe(*letter)).collect();
    assert_eq!(reasons, [0, 0, 0, 0, 0x97, 0].map(Some));
    let refusals: Vec<_> = protocol.take_refusals().into_iter().collect();
    let limit = Limit::passed("mqtt.subscription_bytes_max", 5 * 65_535, 256 << 10);
    assert_eq!(refusals.len(), 1);
    assert_eq!((refusals[0].limit, refusals[0].count), (Some(limit), 1));
    assert_eq!(protocol.take_refusals().len(), 0);
}

#[test]
fn too_large_for_its_topic_ends_the_connection_in_both_versions() {
    for version in [Version::V4, Version::V5] {
        let mut protocol = protocol(version);
        let append = protocol.open_append();
        store(&mut protocol, 1, 1, append);
        let refused = Err(Refused::TooLarge {
            bytes: 2,
            bytes_max: 1,
        });
        let close = protocol.handle_outcome(0, append, refused).unwrap();
        assert_eq!(
            (close.cause, close.why.reason),
            (Cause::Refused, Reason::PACKET_TOO_LARGE)
        );
    }
}

#[test]
fn not_permitted_is_a_code_in_mqtt_5_and_the_end_in_3_1_1() {
    let mut five = protocol(Version::V5);
    let append = five.open_append();
    store(&mut five, 1, 1, append);
    assert_eq!(
        five.handle_outcome(0, append, Err(Refused::UnknownTopic)),
        None
    );
    assert_eq!(said(&mut five), [0x40, 3, 0, 1, 0x87]);
    let mut four = protocol(Version::V4);
    let append = four.open_append();
    store(&mut four, 1, 1, append);
    let close = four
        .handle_outcome(0, append, Err(Refused::UnknownTopic))
        .unwrap();
    assert_eq!(close.cause, Cause::Refused);
}

#[test]
fn an_unknown_outcome_is_never_acknowledged() {
    for refused in [Refused::Unknown, Refused::NoLeader, Refused::Stopping] {
        let mut protocol = protocol(Version::V5);
        let append = protocol.open_append();
        store(&mut protocol, 1, 1, append);
        let close = protocol.handle_outcome(0, append, Err(refused)).unwrap();
        assert_eq!(close.cause, Cause::Gateway);
        assert!(said(&mut protocol).is_empty());
    }
}

#[test]
fn the_window_towards_a_client_is_what_it_takes() {
    let mut connect = connect(Version::V5);
    connect.properties.receive_maximum = 2;
    let mut protocol = open(connect);
    let delivery = Delivery {
        qos: QoS::AtLeastOnce,
        ..Delivery::default()
    };
    for _ in 0..2 {
        assert!(protocol.has_window());
        protocol.deliver(&delivery).unwrap();
    }
    assert!(!protocol.has_window() && protocol.has_capacity());
    // Out of order and twice is all right.
    protocol.handle_packet(0, Packet::PubAck(2, Reason::SUCCESS));
    protocol.handle_packet(0, Packet::PubAck(2, Reason::SUCCESS));
    assert!(protocol.has_window());
}

#[test]
fn a_client_is_still_read_while_it_downloads_a_large_message() {
    let mut protocol = protocol(Version::V5);
    let mut message = Message::default();
    message.publish.payload = vec![7; 1_900_000].into();
    let delivery = Delivery {
        message: message.into(),
        ..Delivery::default()
    };
    protocol.deliver(&delivery).unwrap();
    assert!(protocol.client_keeps_up());
    // These bytes stand for acknowledgements that the client does not read.
    protocol.transmit().resize(3_000_000, 0);
    assert!(!protocol.client_keeps_up());
}

#[test]
fn a_ping_answered_ahead_is_not_answered_again() {
    let mut protocol = protocol(Version::V4);
    protocol.handle_ping_ahead(0);
    assert_eq!(said(&mut protocol), [0xd0, 0]);
    protocol.handle_packet(0, Packet::PingReq);
    assert!(said(&mut protocol).is_empty());
    protocol.handle_packet(0, Packet::PingReq);
    assert_eq!(said(&mut protocol), [0xd0, 0]);
}

#[test]
fn silence_counts_only_while_the_socket_is_read() {
    let mut protocol = protocol(Version::V4);
    assert_eq!(protocol.deadline_ms(), Some(15_000));
    assert_eq!(protocol.handle_tick(15_000, false), None);
    assert_eq!(protocol.handle_tick(29_999, true), None);
    let close = protocol.handle_tick(30_000, true).unwrap();
    assert_eq!(close.why.reason, Reason::KEEP_ALIVE_TIMEOUT);
}

#[test]
fn changes_of_a_persistent_session_are_stored_before_the_client_is_told() {
    let mut connect = connect(Version::V4);
    connect.clean = false;
    let mut protocol = open(connect);
    protocol.transmit().clear();
    let unsubscribe = Packet::Unsubscribe {
        pkid: 3,
        filters: vec!["unknown".into()],
    };
    protocol.handle_packet(0, unsubscribe);
    assert_eq!(said(&mut protocol), [0xb0, 2, 0, 3], "nothing changes");

    let append = protocol.open_append();
    store(&mut protocol, 2, 5, append);
    protocol.handle_outcome(0, append, done());
    said(&mut protocol);
    let Step::Change(changes, pending) = protocol.handle_packet(0, Packet::PubRel(5)) else {
        panic!("not stored")
    };
    assert_eq!(changes, [ClientChange::Released(5)]);
    let append = protocol.open_append();
    protocol.handle_pending_ack(append, pending);
    assert!(said(&mut protocol).is_empty());
    protocol.handle_outcome(0, append, done());
    assert_eq!(said(&mut protocol), [0x70, 2, 0, 5]);
}

#[test]
fn a_subscription_that_cannot_be_stored_is_refused() {
    let mut connect = connect(Version::V4);
    connect.clean = false;
    let mut protocol = open(connect);
    protocol.transmit().clear();
    let filter = SubscribeFilter {
        filter: "a".into(),
        qos: QoS::ExactlyOnce,
        no_local: false,
        retain_as_published: false,
        retain_handling: crate::codec::packet::RetainHandling::Always,
    };
    let packet = Packet::Subscribe(Subscribe {
        pkid: 1,
        filters: vec![filter],
        subscription_id: None,
    });
    let Step::Change(_, pending) = protocol.handle_packet(0, packet) else {
        panic!("not stored")
    };
    let append = protocol.open_append();
    protocol.handle_pending_ack(append, pending);
    protocol.handle_outcome(0, append, full());
    assert_eq!(said(&mut protocol), [0x90, 3, 0, 1, 0x80]);
    assert_eq!(protocol.session().filters().count(), 0);
    assert_eq!(protocol.take_ready(), [Step::Unsubscribe(vec!["a".into()])]);
}

#[test]
fn a_session_that_was_to_end_cannot_be_kept_by_disconnect() {
    let mut protocol = protocol(Version::V5);
    let packet = Packet::Disconnect {
        reason: Reason(0),
        session_expiry_s: Some(9),
    };
    let Step::Close(close) = protocol.handle_packet(0, packet) else {
        panic!("stays")
    };
    assert_eq!(close.why.reason, Reason::PROTOCOL_ERROR);
}

#[test]
fn a_repeated_qos_2_publish_waits_for_the_first() {
    let mut protocol = protocol(Version::V4);
    let append = protocol.open_append();
    store(&mut protocol, 2, 5, append);
    assert_eq!(protocol.handle_packet(0, publish(2, 5)), Step::Idle);
    assert!(said(&mut protocol).is_empty());
    protocol.handle_outcome(0, append, done());
    assert_eq!(said(&mut protocol), [0x50, 2, 0, 5]);
    let again = protocol.handle_packet(0, publish(2, 5));
    assert!(matches!(again, Step::Duplicate(_)), "{again:?}");
}

/// A byte not counted here is one that a client can take ten thousand times.
#[test]
fn all_that_a_session_remembers_of_its_client_is_counted_and_given_back() {
    let mut connect = connect(Version::V4);
    connect.client_id = Bytes::from(vec![b'c'; 1000]);
    connect.will = Some(Will {
        owner: None,
        heard: None,
        delay_s: 0,
        publish: Publish {
            topic: Bytes::from(vec![b't'; 30_000]),
            payload: Bytes::from(vec![b'p'; 20_000]),
            ..Default::default()
        },
    });
    let mut protocol = open(connect);
    let bytes = |protocol: &Protocol| protocol.session().heap_bytes();
    let empty = bytes(&protocol);
    assert!((51_000..51_200).contains(&empty), "{empty}");

    let filter = Bytes::from([&[b'f'; 40_000][..], b"/a/b"].concat());
    let subscribe = |filter: &Bytes| {
        Packet::Subscribe(Subscribe {
            pkid: 1,
            filters: vec![SubscribeFilter {
                filter: filter.clone(),
                qos: QoS::AtMostOnce,
                no_local: false,
                retain_as_published: false,
                retain_handling: crate::codec::packet::RetainHandling::Always,
            }],
            subscription_id: None,
        })
    };
    protocol.handle_packet(0, subscribe(&filter));
    let once = bytes(&protocol) - empty;
    assert!((40_000..41_000).contains(&once), "{once}");
    protocol.handle_packet(0, subscribe(&filter));
    assert_eq!(bytes(&protocol), empty + once);
    let filters = vec![filter];
    protocol.handle_packet(0, Packet::Unsubscribe { pkid: 2, filters });
    assert_eq!(bytes(&protocol), empty);

    let append = protocol.open_append();
    (1..=100).for_each(|pkid| store(&mut protocol, 2, pkid, append));
    assert!(bytes(&protocol) > empty + 500);
    protocol.handle_outcome(0, append, done());
    (1..=100).for_each(|pkid| drop(protocol.handle_packet(0, Packet::PubRel(pkid))));
    protocol.rest();
    assert_eq!(bytes(&protocol), empty);
}

#[test]
fn topic_aliases_count_with_their_topics() {
    let mut protocol = protocol(Version::V5);
    let empty = protocol.alias_bytes();
    let mut alias = |alias: u16, length: usize| {
        let properties = PublishProperties {
            topic_alias: Some(alias),
            ..Default::default()
        };
        let publish = Publish {
            topic: Bytes::from(vec![b'a'; length]),
            properties: Some(Box::new(properties)),
            ..Default::default()
        };
        let step = protocol.handle_packet(0, Packet::Publish(publish));
        assert!(matches!(step, Step::Append(_)), "{step:?}");
        protocol.alias_bytes() - empty
    };
    let held = [(1, 60_000), (10, 50_000), (1, 10), (1, 0), (10, 20)];
    let held = held.map(|(number, length)| alias(number, length));
    assert_eq!(held, [60_000, 110_000, 50_010, 50_010, 30]);
}
