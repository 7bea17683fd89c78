//! Refusals, for now or for ever, and how each version is told.

use std::time::{Duration, Instant};

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, End, Hello, Packet, SOON, publish};
use test_support::{assert_contains, proved, scratch, wait_until};

#[test]
fn connack_of_version_5_announces_the_limits() {
    let gateway = Gateway::fresh();
    let (_, answer) = Client::try_connect(gateway.mqtt(), &Hello::v5("c").persistent());
    let Ok(Packet::Connack {
        session_present: false,
        code: 0,
        properties,
    }) = answer
    else {
        panic!("{answer:?}")
    };
    assert_eq!(properties.number(0x24), None, "all there are");
    assert_eq!(properties.number(0x21), Some(64), "receive maximum");
    assert_eq!(
        properties.number(0x27),
        Some(2_000_000),
        "maximum packet size"
    );
}

#[test]
fn a_packet_that_is_too_large_closes_with_its_reason() {
    let gateway = Setup::fresh()
        .config("[mqtt]\npacket_bytes_max = 10000\n")
        .start();
    let large = vec![b'x'; 20_000];
    let mut new = gateway.connect(&Hello::v5("new"));
    new.publish("a", &large, 1, false);
    let last = new.until_closed(SOON).expect("closed");
    assert_eq!(last, [Packet::Disconnect { reason: 0x95 }]);
    let mut old = gateway.connect(&Hello::v3("old"));
    old.publish("a", &large, 1, false);
    let last = old.until_closed(SOON).expect("closed");
    assert_eq!(last, [], "3.1.1 has no packet for it");
}

/// Few clients tell that they were refused something: people find it in the log and in `status`.
#[test]
fn what_a_setting_refuses_is_named_with_client_and_key() {
    let config = "[mqtt]\nsubscription_bytes_max = 1024\npacket_bytes_max = 10_000\n";
    let gateway = Setup::fresh().config(config).start();
    let mut home = gateway.connect(&Hello::v3("home"));
    let (fits, too_much) = ("a".repeat(1000), "b".repeat(100));
    assert_eq!(home.subscribe(&[(&fits, 1), (&too_much, 1)]), [1, 0x80]);
    home.publish("a", &[b'x'; 20_000], 1, false);
    home.until_closed(SOON).expect("closed");
    for bytes in [&b"\x16\x03\x01\x02\0\x01"[..], b"GET / HTTP/1.1\r\n\r\n"] {
        let mut other = Client::raw(gateway.mqtt());
        other.send(bytes);
        other.until_closed(SOON).expect("closed");
    }
    let twins: Vec<_> = (0..4)
        .map(|_| gateway.connect(&Hello::v3("twin")))
        .collect();
    drop(twins);
    for words in [
        "client home: a subscription is refused, the client's filters take too many bytes: bbb",
        "bbb: 1100, mqtt.subscription_bytes_max is 1024",
        "the packet is too large: 20009, mqtt.packet_bytes_max is 10000",
        "this is TLS",
        "this is HTTP",
        "client id twin is used by two devices",
    ] {
        gateway.wait_for_line(words, SOON);
    }
    let devices = &gateway.status()["devices"];
    let limits = serde_json::json!([
        { "key": "mqtt.packet_bytes_max", "count": 1 },
        { "key": "mqtt.subscription_bytes_max", "count": 1 },
    ]);
    assert_eq!(
        (&devices["limits"], &devices["id_conflicts"]),
        (&limits, &1.into())
    );
}

#[test]
fn a_client_that_repeats_a_refused_packet_is_slowed_down() {
    let gateway = Setup::fresh()
        .config("[mqtt]\npacket_bytes_max = 10000\n")
        .start();
    let large = publish(4, "a", &[b'x'; 20_000], 1, false, 1);
    let mut took = Vec::new();
    for _ in 0..5 {
        let mut client = gateway.connect(&Hello::v3("stubborn"));
        let begun = Instant::now();
        client.send(&large);
        client
            .until_closed(Duration::from_secs(60))
            .expect("closed");
        took.push(begun.elapsed());
    }
    assert!(
        took[4] > took[0] + Duration::from_millis(100),
        "held longer each time: {took:?}"
    );
    let mut other = gateway.connect(&Hello::v3("other"));
    other.publish_acked("a", b"x");
    let lines = gateway
        .said()
        .iter()
        .filter(|l| l.contains("stubborn"))
        .count();
    assert!(
        lines <= 2,
        "said once a minute, not {lines} times: {:#?}",
        gateway.said()
    );
}

#[test]
fn more_than_the_receive_maximum_at_qos_2_is_a_protocol_error() {
    let slow = "[storage]\nwear_gb_per_day = 0\n[mqtt]\nin_flight_max = 4\n";
    let gateway = Setup::fresh().config(slow).start();
    let mut client = gateway.connect(&Hello::v5("greedy"));
    // One write, so that the gateway reads all of it before it can answer any.
    let burst: Vec<u8> = (1..=200)
        .flat_map(|id| publish(5, "a", &[b'x'; 100], 2, false, id))
        .collect();
    client.send(&burst);
    let last = client
        .until_closed(Duration::from_secs(10))
        .expect("closed");
    assert_eq!(
        last.last(),
        Some(&Packet::Disconnect { reason: 0x93 }),
        "{last:?}"
    );
    gateway.wait_for_line("mqtt.in_flight_max", SOON);
}

#[test]
fn qos_2_is_acked_once_stored_in_version_3() {
    let gateway = Gateway::fresh();
    let mut client = gateway.connect(&Hello::v3("two"));
    let id = client.publish("a", b"once", 2, false);
    client.wait(|p| *p == Packet::Pubrec { id, reason: 0 });
    // Repeated before PUBREL: the mark knows it, nothing is stored twice.
    let mut again = publish(4, "a", b"once", 2, false, id);
    again[0] |= 0x08;
    client.send(&again);
    client.complete(id);
    assert_eq!(gateway.log("mqtt").len(), 1);
}

#[test]
fn subscriptions_are_granted_what_they_ask_for_and_shared_ones_1() {
    let gateway = Gateway::fresh();
    for version in [4, 5] {
        let mut client = gateway.connect(&Hello::in_version(version, "s"));
        assert_eq!(
            client.subscribe(&[("a", 2), ("b", 0), ("$share/g/c", 2)]),
            [2, 0, 1]
        );
    }
}

#[test]
fn bad_filters_are_refused_one_by_one() {
    let gateway = Gateway::fresh();
    let mut new = gateway.connect(&Hello::v5("new"));
    let deep = "a/".repeat(64);
    assert_eq!(new.subscribe(&[("a", 1), (&deep, 1)]), [1, 0x8f]);
    assert!(new.is_alive());
}

/// A full store with topics that refuse: version 5 is told, 3.1.1 is held and then closed, reads go
/// on, and room that comes back is used without a restart.
#[test]
fn a_full_store_refuses_and_serves_on() {
    let config = "[storage]\nbytes_max = \"16MiB\"\nslice_bytes = \"1MiB\"\n\
                  when_full = \"refuse\"\n\
                  compression = \"none\"\nwear_gb_per_day = 0\n\
                  [mqtt]\nhold_s_max = 2\n[topics]\n\"retention.ms\" = -1\n\
                  [central]\nbootstrap = [\"127.0.0.1:9\"]\n";
    let gateway = Setup::fresh().config(config).start();
    let mut device = gateway.connect(&Hello::v5("device"));
    let (stored, reason) = fill(&mut device);
    assert_eq!(reason, 0x97, "quota exceeded");
    assert!(device.is_alive(), "version 5 stays connected");
    let mut old = gateway.connect(&Hello::v3("old"));
    old.publish("fill", b"held", 1, false);
    assert!(old.is_alive(), "3.1.1 is held, its pings are answered");
    let last = old.until_closed(SOON).expect("closed after hold_s_max");
    assert_eq!(last, [], "and never acknowledged");
    let log = gateway.log("mqtt");
    assert_eq!(
        log.len(),
        stored,
        "all that was acknowledged can be read, sealed slices too"
    );
    assert_contains(&gateway.status().to_string(), "storage.full");
    // Room comes back: what may go, goes.
    gateway.ask(&["topic", "delete", "mqtt"]);
    let begun = Instant::now();
    while !accepted(&mut device) {
        assert!(
            begun.elapsed() < Duration::from_secs(20),
            "no room after a topic was deleted"
        );
        std::thread::sleep(Duration::from_millis(200));
    }
    proved!(
        "a full store: {stored} acked and readable, then 0x97 and held, resumed without restart"
    );
}

const SMALL_LOG: &str = "[storage]\nbytes_max = '16MiB'\nslice_bytes = '1MiB'\n\
    compression = 'none'\n[central]\nbootstrap = ['127.0.0.1:9']\n\
    [[route]]\nfilter = 'fill'\ntopic = 'alarms'\nwhen_full = 'refuse'\n";

#[test]
fn a_full_log_drops_old_readings_before_it_refuses_an_alarm() {
    let gateway = Setup::fresh().config(SMALL_LOG).start();
    let mut device = gateway.connect(&Hello::v5("device"));
    for _ in 0..300 {
        device.publish_acked("reading", &[b'x'; 100_000]);
        device.publish_acked("fill", b"alarm");
    }
    assert_eq!(gateway.log("alarms").len(), 300);
    assert_contains(&gateway.command("ledger"), "the store was full");
}

#[test]
fn a_hold_ends_as_soon_as_there_is_space() {
    let setup = Setup::fresh().config(SMALL_LOG);
    let gateway = setup.config("[mqtt]\nhold_s_max = 3600").start();
    fill(&mut gateway.connect(&Hello::v5("device")));
    let mut old = gateway.connect(&Hello::v3("old"));
    old.publish("fill", b"held", 1, false);
    assert!(old.is_alive());
    gateway.command("topic delete alarms");
    assert_eq!(old.until_closed(2 * SOON).expect("the end of the hold"), []);
    let mut again = gateway.connect(&Hello::v3("old"));
    again.publish_acked("fill", b"held");
}

/// Full of messages that nobody misses, the gateway was "degraded, full in 0.0 days" for ever.
#[test]
fn a_full_store_that_drops_the_oldest_is_well() {
    let config = "[storage]\nbytes_max = \"48MiB\"\nslice_bytes = \"1MiB\"\n\
                  compression = \"none\"\nwear_gb_per_day = 0\n";
    let gateway = Setup::fresh().config(config).start();
    let mut device = gateway.connect(&Hello::v5("device"));
    for round in 0..30 {
        for _ in 0..20 {
            device.publish_acked("ring", &[b'x'; 100_000]);
        }
        let verdict = gateway.status()["verdict"].clone();
        assert_eq!(verdict["degree"], "ok", "round {round}: {verdict}");
    }
    wait_until("it says so", SOON, || {
        let text = gateway.status()["verdict"]["text"].to_string();
        text.contains("The log is full: the oldest message is")
    });
}

#[test]
fn a_full_log_shrinks_to_a_limit_that_was_lowered() {
    let dir = scratch();
    let fill_log = |mebibytes: u64| {
        let config = format!(
            "[storage]\nbytes_max = \"{mebibytes}MiB\"\nslice_bytes = \"1MiB\"\n\
             compression = \"none\"\nwear_gb_per_day = 0\n"
        );
        let gateway = Setup::on(dir.path()).config(&config).start();
        let mut device = gateway.connect(&Hello::v3("device"));
        for _ in 0..10 * mebibytes {
            device.publish_acked("ring", &[b'x'; 100_000]);
        }
        let used = gateway.status()["log"]["bytes_used"].as_u64().unwrap();
        assert!(used <= mebibytes << 20, "{used}");
        gateway.stop();
    };
    fill_log(32);
    fill_log(12);
}

/// Publishes until something is refused: how many were stored, and the reason.
fn fill(device: &mut Client) -> (usize, u8) {
    let payload: Vec<u8> = (0..8000_u32).map(|i| b'a' + (i * i % 26) as u8).collect();
    for n in 0..10_000 {
        let id = device.publish("fill", &payload, 1, false);
        match device.reason_of(id, SOON).unwrap() {
            0 | 0x10 => {}
            reason => return (n, reason),
        }
    }
    panic!("80 MB went into a store of 16 MiB");
}

/// Writes outrun retention in a small store: they wait for the room it makes.
#[test]
fn a_small_store_that_drops_the_oldest_refuses_nobody() {
    let config = "[storage]\nbytes_max = \"64MiB\"\ncompression = \"none\"\n\
                  wear_gb_per_day = 0\n[central]\nbootstrap = [\"127.0.0.1:9\"]\n";
    let gateway = Setup::fresh().config(config).start();
    let mut devices: Vec<_> = (0..4)
        .map(|n| gateway.connect(&Hello::v5(&format!("device{n}"))))
        .collect();
    let payload = [b'x'; 50_000];
    let mut longest = Duration::ZERO;
    for _ in 0..150 {
        let begun = Instant::now();
        for device in &mut devices {
            (0..5).for_each(|_| _ = device.publish("fill", &payload, 1, false));
        }
        for device in &mut devices {
            for _ in 0..5 {
                let ack = device.wait(|packet| matches!(packet, Packet::Puback { .. }));
                assert!(ack.is_taken(), "{ack:?}");
            }
        }
        longest = longest.max(begun.elapsed());
    }
    proved!(
        "150 MB at full speed into a store of 64 MiB: nothing refused, longest wait {} ms",
        longest.as_millis()
    );
}

fn accepted(device: &mut Client) -> bool {
    let id = device.publish("fill", b"again", 1, false);
    let reason = device.reason_of(id, SOON);
    assert_ne!(reason, Err(End::Closed));
    matches!(reason, Ok(0 | 0x10))
}

#[test]
fn messages_above_the_rate_of_a_connection_flow_evenly() {
    let gateway = Setup::fresh()
        .config("[mqtt]\nmessages_per_s_max = 3\n")
        .start();
    let mut sensor = gateway.connect(&Hello::v3("sensor"));
    let begun = Instant::now();
    sensor.send(&publish(4, "t", b"21.5", 1, false, 1).repeat(60));
    for count in 1..=12 {
        sensor.puback();
        assert!(
            f64::from(count) <= 5.0 + 3.0 * begun.elapsed().as_secs_f64(),
            "{count}"
        );
    }
}

#[test]
fn acknowledgements_do_not_count_towards_the_message_rate_of_a_connection() {
    let gateway = Setup::fresh()
        .config("[mqtt]\nmessages_per_s_max = 1\n")
        .start();
    let mut panel = gateway.subscriber(&Hello::v3("panel"), "t", 1);
    for number in 0..60 {
        let mut sensor = gateway.connect(&Hello::v3(&format!("sensor{number}")));
        sensor.publish_acked("t", b"21.5");
        panel.expect_message("t", b"21.5", false);
    }
    let begun = Instant::now();
    panel.publish_acked("switch", b"on");
    assert!(begun.elapsed() < Duration::from_secs(10));
}
