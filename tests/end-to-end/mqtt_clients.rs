//! MQTT clients that are old or careless, and that Mosquitto serves.

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, Packet, SOON, frame, publish, string, subscribe};

/// Sends a CONNECT of MQTT 3.1 with this first byte, level and flags. Returns the two bytes of its
/// CONNACK.
fn connect_3_1(gateway: &Gateway, head: [u8; 3], payload: &[u8]) -> (Client, (bool, u8)) {
    let [first, level, flags] = head;
    let body = [&string("MQIsdp")[..], &[level, flags, 0, 60], payload].concat();
    let mut client = Client::raw(gateway.mqtt()).speaking(4);
    client.send(&frame(first, &body));
    match client.next(SOON) {
        Ok(Packet::Connack {
            session_present,
            code,
            ..
        }) => (client, (session_present, code)),
        other => panic!("{head:02x?}: {other:?}"),
    }
}

#[test]
fn mqtt_3_1_keeps_its_session_and_sets_dup_on_whatever_it_repeats() {
    let gateway = Gateway::fresh();
    let connect = || connect_3_1(&gateway, [0x10, 3, 0], &string("old"));
    let (mut old, answer) = connect();
    assert_eq!(answer, (false, 0));
    let mut repeated = subscribe(4, 1, &[("a", 1)]);
    repeated[0] |= 8;
    old.send(&repeated);
    old.wait(|packet| matches!(packet, Packet::Suback { .. }));
    assert_eq!(gateway.json("clients")["items"][0]["mqtt_version"], "3.1");
    old.leave();
    gateway.connect(&Hello::v5("new")).publish_acked("a", b"1");
    let (mut old, answer) = connect();
    assert_eq!(answer, (false, 0), "3.1 has no Session Present");
    old.expect_message("a", b"1", false);
    let id = old.publish("b", b"2", 2, false);
    old.wait(|packet| matches!(packet, Packet::Pubrec { .. }));
    old.ack(0x6a, id);
    old.wait(|packet| matches!(packet, Packet::Pubcomp { .. }));
    let mut repeated = publish(4, "a", b"3", 0, false, 0);
    repeated[0] |= 8;
    old.send(&repeated);
    old.expect_message("a", b"3", false);
}

#[test]
fn a_connect_of_mqtt_3_1_has_fewer_rules_for_its_flags() {
    let gateway = Gateway::fresh();
    let (id, with_user) = (string("old"), [string("old"), string("anna")].concat());
    let cases = [
        ("flags in the first byte", [0x12, 3, 0x02], &id, 0),
        ("a bridge", [0x10, 0x83, 0x02], &id, 0),
        ("the reserved bit", [0x10, 3, 0x03], &id, 0),
        ("will flags without a will", [0x10, 3, 0x2a], &id, 0),
        ("no user behind its flag", [0x10, 3, 0xc2], &id, 0),
        ("no password behind it", [0x10, 3, 0xc2], &with_user, 0),
        ("no client id", [0x10, 3, 0x02], &string(""), 2),
    ];
    for (name, head, payload, code) in cases {
        let (_, answer) = connect_3_1(&gateway, head, payload);
        assert_eq!(answer, (false, code), "{name}");
    }
}

#[test]
fn an_empty_user_name_is_none() {
    let listener = "[[mqtt.listener]]\naddress = \"127.0.0.1:0\"\n";
    let listeners = format!("{listener}{listener}allow_anonymous = \"no\"\n");
    let gateway = Setup::fresh()
        .local_anonymous()
        .listeners(&listeners)
        .start();
    gateway.add_user("anna", "");
    gateway.command("group set anonymous --subscribe public");
    for (version, not_authorized) in [(4, 5), (5, 0x87)] {
        for password in ["", "left over"] {
            let hello = Hello::in_version(version, "plug").login("", password);
            let granted = gateway
                .connect(&hello)
                .subscribe(&[("public", 1), ("secret", 1)]);
            assert_eq!(granted, [1, 0x80]);
            let closed = gateway.listener("mqtt", 1);
            assert_eq!(Client::connack_code(closed, &hello), not_authorized);
        }
    }
}

/// Sends so many publishes at QoS 1 in one write.
fn burst(client: &mut Client, count: u16) {
    let all = (1..=count).flat_map(|id| publish(5, "a", &id.to_be_bytes(), 1, false, id));
    client.send(&all.collect::<Vec<u8>>());
}

#[test]
fn a_client_that_ignores_the_receive_maximum_gets_every_puback() {
    let gateway = Gateway::fresh();
    let mut client = gateway.connect(&Hello::v5("loop"));
    burst(&mut client, 200);
    (1..=200).for_each(|id| assert_eq!(client.puback(), (id, 0)));
}

#[test]
fn a_client_that_goes_beyond_the_receive_maximum_leaves_its_messages_and_its_will() {
    let route = "[[route]]\nfilter = \"a\"\ntopic = \"a\"\nack = \"central\"\n";
    let unreachable = test_support::reserved_address().to_string();
    let gateway = Setup::fresh().config(route).central(&unreachable).start();
    let mut watcher = gateway.subscriber(&Hello::v3("watcher"), "a", 0);
    let mut client = gateway.connect(&Hello::v5("loop").will("a", "gone", 1, false));
    burst(&mut client, 200);
    assert!(
        client.is_alive(),
        "pings are answered while the socket waits"
    );
    drop(client);
    (1..=200_u16).for_each(|id| watcher.expect_message("a", &id.to_be_bytes(), false));
    watcher.expect_message("a", b"gone", false);
}

/// As with `max_inflight_messages 1000`, for a subscriber that acknowledges in batches.
#[test]
fn a_large_in_flight_max_counts_in_both_directions() {
    let gateway = Setup::fresh()
        .config("[mqtt]\nin_flight_max = 1000")
        .start();
    let mut batches = gateway.subscriber(&Hello::v3("batches"), "a", 1);
    let mut client = gateway.connect(&Hello::v5("wide"));
    burst(&mut client, 1001);
    (1..=1001).for_each(|id| assert_eq!(client.puback(), (id, 0)));
    (0..1000).for_each(|_| drop(batches.wait(Packet::is_publish)));
    batches.send(&[0xc0, 0]);
    assert_eq!(batches.next(SOON), Ok(Packet::Pingresp));
}

/// The DUP flag and the packet id of the next message, which is not acknowledged.
fn unacknowledged(client: &mut Client) -> (bool, u16) {
    match client.wait(Packet::is_publish) {
        Packet::Publish { dup, id, .. } => (dup, id),
        other => panic!("{other:?}"),
    }
}

/// MQTT-3.3.1-1.
#[test]
fn a_message_that_is_sent_again_after_a_restart_has_dup() {
    let dir = test_support::scratch();
    let hello = Hello::v3("hmi").persistent();
    let gateway = Gateway::start(dir.path());
    let mut hmi = gateway.subscriber(&hello, "a", 1);
    gateway.connect(&Hello::v3("d")).publish_acked("a", b"sent");
    let (dup, sent) = unacknowledged(&mut hmi);
    assert!(!dup);
    gateway.stop();

    let gateway = Gateway::start(dir.path());
    gateway.connect(&Hello::v3("d")).publish_acked("a", b"new");
    gateway.stop();

    let gateway = Gateway::start(dir.path());
    let mut hmi = gateway.connect(&hello);
    assert_eq!(unacknowledged(&mut hmi), (true, sent));
    let (dup, new) = unacknowledged(&mut hmi);
    assert!(!dup, "this one came while the client was away");
    gateway.kill9();

    let gateway = Gateway::start(dir.path());
    let mut hmi = gateway.connect(&hello);
    assert_eq!(unacknowledged(&mut hmi), (true, sent));
    assert_eq!(unacknowledged(&mut hmi), (true, new));
}

/// A client whose will says `payload` an hour after its connection, or when its session ends.
fn with_delayed_will(payload: &str, expiry_s: u8) -> Hello {
    Hello {
        properties: vec![0x11, 0, 0, 0, expiry_s],
        will_properties: vec![0x18, 0, 0, 0x0e, 0x10],
        ..Hello::v5("press").will("state", payload, 1, false)
    }
}

/// MQTT 5: MQTT-3.1.2-8, MQTT-3.1.3-9.
#[test]
fn a_delayed_will_is_sent_when_a_takeover_ends_its_session() {
    let gateway = Gateway::fresh();
    let mut watcher = gateway.subscriber(&Hello::v5("watcher"), "state", 1);
    let _resumed = gateway.connect(&with_delayed_will("resumed", 200));
    let _replaced = gateway.connect(&with_delayed_will("replaced", 200).persistent());
    let _not_kept = gateway.connect(&with_delayed_will("not kept", 0));
    let mut last = gateway.connect(&Hello::v5("press").persistent());
    last.publish_acked("state", b"back");
    for payload in ["replaced", "not kept", "back"] {
        watcher.expect_message("state", payload.as_bytes(), false);
    }
}

#[test]
fn a_delayed_will_is_sent_when_its_session_has_to_make_room() {
    let gateway = Setup::fresh().config("[mqtt]\nsessions_max = 1").start();
    let mut watcher = gateway.subscriber(&Hello::v5("watcher"), "state", 1);
    drop(gateway.connect(&with_delayed_will("evicted", 200)));
    test_support::wait_until("the client is away", SOON, || {
        gateway.status()["devices"]["sessions_away"] == 1
    });
    let _other = gateway.connect(&Hello::v3("other").persistent());
    watcher.expect_message("state", b"evicted", false);
}

#[test]
fn a_new_subscriber_gets_the_clients_that_are_connected_now() {
    const TOPIC: &str = "$SYS/broker/clients/connected";
    let gateway = Gateway::fresh();
    let _clients = ["1", "2", "3"].map(|count| {
        let mut client = gateway.subscriber(&Hello::v3(count), TOPIC, 0);
        client.expect_message(TOPIC, count.as_bytes(), true);
        client
    });
}

#[test]
fn a_topic_that_begins_with_an_underscore_is_an_ordinary_one() {
    let gateway = Setup::fresh().local_anonymous().start();
    gateway.add_user("anna", "");
    let mut client = gateway.connect(&Hello::v3("plug"));
    for topic in ["_status", "_users", "_retained"] {
        client.retain_acked(topic, b"on");
        let mut reader = gateway.subscriber(&Hello::v3("reader"), topic, 1);
        reader.expect_message(topic, b"on", true);
    }
    assert_eq!(gateway.values("mqtt"), ["on"; 3]);
    assert_eq!(gateway.json("user list").as_array().unwrap().len(), 1);
}

/// MQTT.js sends the packets of `subscribe` and `publish` without waiting for the SUBACK.
#[test]
fn a_publish_does_not_overtake_the_subscriptions_of_a_persistent_session() {
    let gateway = Gateway::fresh();
    let mut client = gateway.connect(&Hello::v3("script").persistent());
    client.subscribe(&[("end", 1)]);
    client.publish_acked("creates the topic", b"");
    let unsubscribe = frame(0xa2, &[&[0, 3][..], &string("a")].concat());
    for qos in [0, 1] {
        let wanted = publish(4, "a", b"wanted", qos, false, 2);
        client.send(&[subscribe(4, 1, &[("a", 1)]), wanted].concat());
        client.expect_message("a", b"wanted", false);
        let unwanted = publish(4, "a", b"unwanted", qos, false, 4);
        let end = publish(4, "end", b"", 1, false, 5);
        client.send(&[&unsubscribe[..], &unwanted, &end].concat());
        client.expect_message("end", b"", false);
    }
}
