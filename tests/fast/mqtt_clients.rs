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
    let gateway = Setup::fresh().listeners(&listeners).start();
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
