//! The packets of a server as the uplink reads them: odd ones, broken ones, and noise.

use bytes::BytesMut;

use crate::codec::client::{Decoder, Flaw, ServerPacket};
use crate::codec::packet::{Reason, Version};

/// The packets in some bytes that arrive one at a time, up to the first error.
fn decode(version: Version, bytes: &[u8]) -> Vec<ServerPacket> {
    let (mut decoder, mut received) = (Decoder::new(version, 20), BytesMut::new());
    let mut packets = Vec::new();
    for byte in bytes {
        received.extend_from_slice(&[*byte]);
        match decoder.decode(&mut received) {
            Ok(packet) => packets.extend(packet),
            Err(_) => break,
        }
    }
    packets
}

#[test]
fn the_limits_of_a_connack_are_found_among_other_properties() {
    let properties = [
        &[36, 0, 37, 0, 40, 1, 34, 0, 8, 38, 0, 1, b'k', 0, 0][..],
        &[
            39, 0, 2, 0x48, 0, 33, 0, 100, 19, 0, 30, 31, 0, 2, b'a', 0x1b,
        ],
    ]
    .concat();
    let length = properties.len() as u8;
    let bytes = [&[0x20, length + 3, 1, 0, length][..], &properties].concat();
    let [ServerPacket::ConnAck(connack)] = &decode(Version::V5, &bytes)[..] else {
        panic!("no CONNACK");
    };
    let found = &connack.properties;
    assert!(connack.session_present && found.only_qos_0 && found.refuses_retain);
    assert_eq!(found.packet_bytes_max, Some(149_504));
    assert_eq!(
        (found.receive_maximum, found.keep_alive_s),
        (Some(100), Some(30))
    );
    assert_eq!(found.text.as_deref(), Some(r"a\u{1b}"));
}

#[test]
fn subscription_identifiers_are_read_among_other_properties() {
    let bytes = [
        0x33, 14, 0, 1, b't', 0, 7, 7, 11, 1, 11, 0x80, 1, 1, 1, b'x',
    ];
    let [ServerPacket::Publish(publish)] = &decode(Version::V5, &bytes)[..] else {
        panic!("no PUBLISH");
    };
    let properties = publish.properties.as_deref().unwrap();
    assert_eq!(properties.subscription_ids, [1, 128]);
    assert_eq!(properties.payload_format, Some(1));
    assert!(publish.payload == "x" && publish.pkid == 7 && publish.retain);
}

#[test]
fn a_message_that_cannot_be_used_keeps_its_packet_id_and_the_next_packet_is_read() {
    let wildcard = [0x32, 5, 0, 1, b'#', 0, 7];
    let large = [&[0x32, 35, 0, 1, b't', 0, 8][..], &[0; 30]].concat();
    // Mosquitto answers with this code, which the standard does not list for PUBACK.
    let bytes = [&wildcard[..], &large, &[0x40, 3, 0, 9, 0x95]].concat();
    let packets = decode(Version::V4, &bytes);
    assert!(matches!(&packets[0], ServerPacket::Unusable(it, Flaw::Malformed(_)) if it.pkid == 7));
    assert!(matches!(&packets[1], ServerPacket::Unusable(it, Flaw::TooLarge(37)) if it.pkid == 8));
    assert_eq!(
        packets[2],
        ServerPacket::PubAck(9, Reason::PACKET_TOO_LARGE)
    );
}

#[test]
fn noise_is_no_reason_to_panic() {
    let (mut random, mut found) = (fastrand::Rng::with_seed(1), 0);
    for _ in 0..20_000 {
        let first = random.choice([0x20, 0x30, 0x33, 0x36, 0x40, 0x90, 0xe0]);
        let mut bytes = vec![first.unwrap(), random.u8(..30)];
        bytes.extend((0..30).map(|_| random.u8(..42) * random.u8(..2)));
        let version = random.choice([Version::V4, Version::V5]).unwrap();
        found += decode(version, &bytes).len();
    }
    assert!(found > 1000, "{found}");
}
