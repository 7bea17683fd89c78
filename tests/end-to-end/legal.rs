//! Input that is unusual and legal: accepted, byte for byte.

use crate::escaping::publish_with;
use test_support::gateway::Gateway;
use test_support::mqtt::{Hello, Packet, SOON, frame, publish, string};
use test_support::proved;

#[test]
fn unusual_topics_are_all_right() {
    let gateway = Gateway::fresh();
    let longest = "l".repeat(65_535);
    let topics = [
        "ä/temp",
        "日本/温度",
        "💡",
        "/",
        "//",
        "a//b",
        "/a/",
        " ",
        "$device/x",
        "$own",
        "a b/c~",
        longest.as_str(),
    ];
    for version in [4, 5] {
        let hello = |id| Hello::in_version(version, id);
        let mut device = gateway.connect(&hello("device"));
        for topic in topics {
            let mut reader = gateway.connect(&hello("reader"));
            assert_eq!(reader.subscribe(&[(topic, 1)]), [1], "{topic:.40}");
            device.publish_acked(topic, b"x");
            assert_eq!(reader.receive().0, topic);
        }
    }
    let log = gateway.log("mqtt");
    assert!(
        log.iter().any(|r| r.key == longest),
        "the longest topic is its record's key"
    );
    proved!("{} unusual topics in both versions", topics.len());
}

#[test]
fn hash_does_not_match_dollar_topics() {
    let gateway = Gateway::fresh();
    let mut reader = gateway.connect(&Hello::v3("reader"));
    reader.subscribe(&[("#", 1), ("+/x", 1)]);
    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish_acked("$own/x", b"hidden");
    device.publish_acked("a/x", b"seen");
    assert_eq!(reader.receive().1, b"seen");
}

#[test]
fn unusual_clients_are_all_right() {
    let gateway = Gateway::fresh();
    let long = "i".repeat(300);
    for id in ["#", "+", "$", "a/b", "ä", long.as_str(), ""] {
        for version in [4, 5] {
            let mut client = gateway.connect(&Hello::in_version(version, id));
            assert!(client.is_alive(), "{id}");
            let mut second = gateway.connect(&Hello::in_version(version, id));
            assert!(second.is_alive(), "{id} again");
        }
    }
    let mut patient = gateway.connect(&Hello {
        keep_alive_s: 0,
        ..Hello::v3("patient")
    });
    assert!(patient.is_alive(), "keep-alive 0 is no time limit");
}

#[test]
fn unusual_packets_are_all_right() {
    let gateway = Gateway::fresh();
    let mut client = gateway.connect(&Hello::v3("c"));
    client.publish_acked("empty", b"");
    client.send(&frame(
        0xa2,
        &[&[0, 9][..], &string("never/subscribed")].concat(),
    ));
    client.wait(|p| *p == Packet::Unsuback { id: 9 });
    client.send(&publish(4, "last/id", b"x", 1, false, 65_535));
    client.wait(|p| matches!(p, Packet::Puback { id: 65_535, .. }));
    // One byte at a time.
    for byte in publish(4, "slow", b"x", 1, false, 77) {
        client.send(&[byte]);
    }
    client.wait(|p| matches!(p, Packet::Puback { id: 77, .. }));
    // Many packets in one write.
    let many: Vec<u8> = (100..150)
        .flat_map(|id| publish(4, "many", b"x", 1, false, id))
        .collect();
    client.send(&many);
    for id in 100..150 {
        let next = client.next(SOON);
        assert!(
            matches!(next, Ok(Packet::Puback { id: i, .. }) if i == id),
            "{id}: {next:?}"
        );
    }
}

#[test]
fn properties_of_version_5_do_not_disturb_version_3() {
    let gateway = Gateway::fresh();
    let mut old = gateway.subscriber(&Hello::v3("old"), "mixed", 1);
    let mut new = gateway.connect(&Hello::v5("new"));
    new.send(&publish_with("mixed", &[("unit", "°C")], "21.5"));
    new.wait(|p| matches!(p, Packet::Puback { id: 1, .. }));
    assert_eq!(old.receive().1, b"21.5");
    assert!(old.is_alive());
}

#[test]
fn a_v5_disconnect_with_one_byte_keeps_or_drops_the_will() {
    let gateway = Gateway::fresh();
    let mut watcher = gateway.subscriber(&Hello::v3("watcher"), "will/#", 1);
    let mut normal = gateway.connect(&Hello::v5("n").will("will/n", "x", 1, false));
    normal.send(&[0xe0, 1, 0]);
    let mut with = gateway.connect(&Hello::v5("w").will("will/w", "x", 1, false));
    with.send(&[0xe0, 1, 4]);
    assert_eq!(
        watcher.receive().0,
        "will/w",
        "0x04 asks for the will, 0x00 does not"
    );
}
