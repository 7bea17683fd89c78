//! Messages for subscribers: committed messages once, QoS 0 at once, slow ones everything.

use std::time::{Duration, Instant};

use edge_site::LossCause;

use super::backpressure::soon;
use super::client::{Client, Door, frame, publish, route, subscribe, text};

#[test]
fn a_subscriber_gets_what_matches_at_the_lower_quality() {
    let door = Door::open();
    let mut zero = door.subscriber("zero", "a/+", 0);
    let mut one = door.subscriber("one", "a/#", 1);
    let mut device = door.client("dev7");
    device.publish("a/b", "x");
    device.publish("b/b", "not for them");
    device.throw(0x30, "a/c", "y");
    assert_eq!(zero.message(), (0, "a/b".to_owned(), "x".to_owned()));
    assert_eq!(zero.message(), (0, "a/c".to_owned(), "y".to_owned()));
    assert_eq!(one.message(), (2, "a/b".to_owned(), "x".to_owned()));
    assert_eq!(one.message(), (0, "a/c".to_owned(), "y".to_owned()));
    zero.expect_alive();
    one.expect_alive();
}

#[test]
fn qos_0_comes_at_once_and_not_again_when_it_is_committed() {
    // By the log it would come later than a client waits here.
    let site_config = edge_site::SiteConfig {
        commit_interval_ms_relaxed: 60_000,
        ..Default::default()
    };
    let door = Door::on_site(tempfile::tempdir().unwrap(), site_config, Door::config());
    let mut light = door.subscriber("light", "switch", 1);
    let mut switch = door.client("switch");
    switch.throw(0x30, "switch", "on");
    assert_eq!(light.message().2, "on");
    // Something urgent brings the relaxed record along.
    switch.publish("else", "1");
    assert_eq!(door.records("mqtt").len(), 2);
    light.expect_silence(300);
}

/// MQTT 3.1.1: MQTT-3.3.5-1. MQTT 5: MQTT-3.3.4-2.
#[test]
fn overlapping_subscriptions_get_one_copy_at_the_best_quality() {
    let door = Door::open();
    for mut client in [door.client("four"), door.client_v5("five")] {
        client.subscribe("a/#", 0);
        client.subscribe("a/+", 1);
        client.publish("a/b", "x");
        assert_eq!(client.message().0, 2);
        client.expect_silence(100);
    }
}

/// MQTT 5: MQTT-3.3.1-13, MQTT-3.3.4-3, MQTT-3.3.4-4, MQTT-3.8.3-3.
#[test]
fn subscription_identifiers_no_local_and_retain_as_published_are_kept() {
    let door = Door::open();
    let mut client = door.client_v5("dev7");
    // Identifier 300, No Local.
    let body = [&[0, 1, 3, 11, 0xac, 0x02][..], &text(b"a/#"), &[0b101]].concat();
    client.send(&frame(0x82, &body));
    client.packet();
    // Identifier 5, Retain As Published.
    let body = [&[0, 2, 2, 11, 5][..], &text(b"a/b"), &[0b1001]].concat();
    client.send(&frame(0x82, &body));
    client.packet();
    let mut other = door.client("other");
    other.throw(0x33, "a/b", "x");
    let packet = client.packet();
    assert_eq!(packet[0], 0x33);
    let properties = [5, 11, 0xac, 0x02, 11, 5];
    assert!(packet.windows(6).any(|w| w == properties), "{packet:02x?}");
    client.send(&publish(5, 0x32, "a/c", 9, b"own"));
    assert_eq!(client.packet()[0], 0x40);
    client.expect_silence(100);
}

/// MQTT 5: MQTT-3.3.2-4, MQTT-3.3.2-15 to MQTT-3.3.2-18, MQTT-3.3.2-20.
#[test]
fn properties_reach_subscribers_of_both_versions() {
    let door = Door::open();
    let mut five = door.client_v5("five");
    five.subscribe("a", 1);
    let mut four = door.subscriber("four", "a", 1);
    let mut device = door.client_v5("dev7");
    let mut properties = vec![1, 1];
    for (id, value) in [(3, "text/plain"), (8, "answers"), (9, "42")] {
        properties.push(id);
        properties.extend(text(value.as_bytes()));
    }
    for (name, value) in [("k", "1"), ("k", "2")] {
        properties.push(38);
        properties.extend([text(name.as_bytes()), text(value.as_bytes())].concat());
    }
    let head = [&text(b"a")[..], &[0, 1, properties.len() as u8]].concat();
    for first in [0x32, 0x30] {
        let head = if first == 0x30 {
            [&text(b"a")[..], &[properties.len() as u8]].concat()
        } else {
            head.clone()
        };
        device.send(&frame(first, &[&head[..], &properties, b"hi"].concat()));
        let packet = five.packet();
        assert!(
            packet.windows(properties.len()).any(|w| w == properties),
            "{packet:02x?}"
        );
        if first == 0x32 {
            five.send(&[0x40, 2, 0, 1]);
        }
        assert_eq!(four.message().2, "hi");
    }
}

#[test]
fn unsubscribed_filters_bring_nothing() {
    let door = Door::open();
    let mut client = door.client_v5("dev7");
    client.subscribe("a", 1);
    let body = [&[0, 9, 0][..], &text(b"a"), &text(b"never")].concat();
    client.send(&frame(0xa2, &body));
    client.expect(&[0xb0, 5, 0, 9, 0, 0x00, 0x11]);
    client.publish("a", "x");
    client.expect_silence(100);
    assert_eq!(door.broker.stats().subscriptions, 0);
}

/// MQTT 5: MQTT-3.2.2-21.
#[test]
fn a_client_is_told_what_it_gets_where_that_is_not_what_it_wants() {
    let door = Door::with(|config| {
        config.mqtt.session_expiry_s_max = 60;
        config.mqtt.keep_alive_s_max = 30;
    });
    let mut client = door.socket_with(&super::client::connect_v5("dev7", &[17, 0, 0, 1, 0]));
    let connack = client.packet();
    for property in [&[17, 0, 0, 0, 60][..], &[19, 0, 30], &[33, 0, 64]] {
        let is_told = connack.windows(property.len()).any(|w| w == property);
        assert!(is_told, "{connack:02x?}");
    }
    // In 3.1.1 it is a filter like others, in MQTT 5 no shared subscription is so short.
    let mut old = door.client("old");
    old.send(&subscribe(4, 3, "$share/x", 1));
    old.expect(&[0x90, 3, 0, 3, 0x80]);
    client.send(&subscribe(5, 2, "$share/x", 1));
    client.expect(&[0xe0, 2, 0x81, 0]);
}

/// MQTT 5: MQTT-3.1.2-26, MQTT-3.1.2-27.
#[test]
fn a_topic_comes_once_and_then_as_its_alias() {
    let door = Door::open();
    let mut client = door.client_v5_with("dev7", &[34, 0, 1]);
    client.subscribe("#", 0);
    let mut without = door.client_v5("without");
    without.subscribe("#", 0);
    let mut device = door.client("dev8");
    for topic in ["a", "a", "b"] {
        device.throw(0x30, topic, "x");
    }
    client.expect(&[0x30, 8, 0, 1, b'a', 3, 35, 0, 1, b'x']);
    client.expect(&[0x30, 7, 0, 0, 3, 35, 0, 1, b'x']);
    client.expect(&[0x30, 5, 0, 1, b'b', 0, b'x']);
    for topic in *b"aab" {
        without.expect(&[0x30, 5, 0, 1, topic, 0, b'x']);
    }
}

#[test]
fn a_slow_subscriber_gets_every_qos_1_message_once_and_in_order() {
    let door = Door::open();
    let mut slow = door.subscriber("slow", "flood", 1);
    let mut device = door.client("dev7");
    let count = 4000_u32;
    let filler = "x".repeat(500);
    for chunk in 0..count / 50 {
        let mut bytes = Vec::new();
        for n in chunk * 50..(chunk + 1) * 50 {
            let payload = format!("{n} {filler}");
            bytes.extend(publish(
                4,
                0x32,
                "flood",
                (n + 1) as u16,
                payload.as_bytes(),
            ));
        }
        device.send(&bytes);
        for _ in 0..50 {
            assert_eq!(device.packet()[0], 0x40);
        }
    }
    for n in 0..count {
        let (_, _, payload) = slow.message();
        assert_eq!(payload.split(' ').next().unwrap(), n.to_string());
    }
    device.publish("flood", "live again");
    assert_eq!(slow.message().2, "live again");
    slow.expect_silence(100);
}

#[test]
fn a_slow_subscriber_loses_qos_0_and_it_is_counted() {
    let door = Door::open();
    let mut slow = door.subscriber("slow", "flood", 0);
    let mut device = door.client("dev7");
    let filler = "x".repeat(50_000);
    for _ in 0..400 {
        device.throw(0x30, "flood", &filler);
    }
    // A PUBACK does not show that delivery has passed the flood, but the arrival of this does.
    device.publish("flood", "last");
    soon("some are shed", || door.broker.stats().shed > 0);
    let mut got = 0;
    while slow.message().2 != "last" {
        got += 1;
    }
    let shed = door.broker.stats().shed;
    assert_eq!(got + shed, 400);
    // Stored and forwarded they are all the same: no message of the topic is lost.
    let lines = ledger(&door, &mut device, shed);
    let slow = |line: &&(LossCause, String, u64)| line.0 == LossCause::SlowSubscriber;
    assert_eq!(lines.iter().filter(slow).count(), 1, "{lines:?}");
    // Some may have found no room in the log either.
    assert_eq!(lines.iter().map(|line| line.2).sum::<u64>(), shed);
    assert!(lines.iter().all(|line| line.1 == "mqtt"), "{lines:?}");
}

/// Of 3,000 short messages that came in one go 900 were shed: all of them went into the mailbox
/// before its owner had a turn.
#[test]
fn a_fast_subscriber_at_qos_0_misses_nothing_of_a_burst() {
    for first in [0x30, 0x32] {
        let door = Door::open();
        let mut fast = door.subscriber("fast", "#", 0);
        let mut device = door.client("dev7");
        let burst: Vec<u8> = (1..=3000)
            .flat_map(|pkid| publish(4, first, "s/1/temp", pkid, b"21.5"))
            .collect();
        device.send(&burst);
        for _ in 0..3000 {
            fast.message();
        }
        assert_eq!(door.broker.stats().shed, 0);
    }
}

/// It was said in the log of the gateway and nowhere else.
#[test]
fn a_gap_that_retention_made_for_a_subscriber_is_in_the_ledger_with_its_topic() {
    let door = Door::with(|config| {
        config.routes = vec![route("apart/#", "apart")];
    });
    let mut device = door.client("dev7");
    device.publish("a", "gone");
    device.publish("apart/a", "gone, too, but not for this one");
    let gone = ["mqtt", "apart"].map(|topic| door.site.topics().get(topic).unwrap().partition(0));
    let filters = ["b/#".into()];
    assert!(door.broker.hub.router.count_gap(filters.iter(), &gone));
    let lines = ledger(&door, &mut device, 1);
    assert_eq!(lines, [(LossCause::SubscriberGap, "mqtt".to_owned(), 1)]);
    assert_eq!(door.broker.stats().shed, 0);
}

/// MQTT 5: MQTT-3.1.2-24, MQTT-3.1.2-25.
#[test]
fn a_client_that_takes_only_small_packets_gets_only_those_and_the_others_are_counted() {
    let door = Door::open();
    let mut client = door.client_v5_with("small", &[39, 0, 0, 0, 50]);
    client.subscribe("a", 1);
    let mut device = door.client("dev7");
    device.publish("a", &"x".repeat(100));
    device.publish("a", "fits");
    assert_eq!(client.message().2, "fits");
    let stats = door.broker.stats();
    assert_eq!((stats.too_large, stats.shed), (1, 0));
    let lines = ledger(&door, &mut device, 1);
    assert_eq!(lines, [(LossCause::TooLarge, "mqtt".to_owned(), 1)]);
}

#[test]
fn a_publish_at_qos_0_that_its_topic_refuses_is_counted_under_its_reason() {
    let door = Door::open();
    let settings = [("max.message.bytes".to_owned(), "1024".to_owned())].into();
    smol::block_on(door.site.alter_topic("mqtt", None, &settings)).unwrap();
    let mut device = door.client("dev7");
    device.throw(0x30, "a", &"x".repeat(1200));
    let lines = ledger(&door, &mut device, 1);
    assert_eq!(lines, [(LossCause::TooLarge, "mqtt".to_owned(), 1)]);
}

/// The lines of the loss ledger, once they count so many; it is written with the next frame.
pub(crate) fn ledger(
    door: &Door,
    device: &mut Client,
    count: u64,
) -> Vec<(LossCause, String, u64)> {
    let begun = Instant::now();
    loop {
        device.publish("else", "1");
        let ledger = smol::block_on(door.site.status()).ledger;
        if ledger.iter().map(|line| line.count).sum::<u64>() >= count {
            let lines = ledger.into_iter();
            return lines.map(|l| (l.cause, l.topic_name, l.count)).collect();
        }
        assert!(begun.elapsed() < Duration::from_secs(10), "too few counted");
        std::thread::sleep(Duration::from_millis(100));
    }
}
