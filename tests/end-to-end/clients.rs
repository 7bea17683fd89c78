//! Commands about MQTT clients: who is connected, what is kept for them, and sending them away.

use serde_json::Value;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, Packet, SOON};
use test_support::{assert_contains_all, eventually};

/// The items of a list.
fn items(gateway: &Gateway, command: &str) -> Vec<Value> {
    let list = gateway.json(command);
    let items = list["items"].as_array().unwrap().clone();
    assert_eq!(list["total"], items.len(), "{list}");
    items
}

/// Connects a 3.1.1 client with a session; says whether it was there.
fn returning(gateway: &Gateway, id: &str) -> (Client, bool) {
    Client::resume(gateway.mqtt(), &Hello::v3(id).persistent())
}

#[test]
fn people_see_who_is_connected_who_is_away_and_what_waits() {
    let gateway = Setup::fresh().local_anonymous().start();
    let (mut hmi, _) = returning(&gateway, "hmi");
    hmi.subscribe(&[("plant/#", 1), ("$share/w/jobs/+", 1)]);
    hmi.disconnect();
    let password = gateway.add_user("anna", "");
    let hello = |password| Hello::v5("press-7").login("anna", password);
    let _ = Client::try_connect(gateway.mqtt(), &hello("wrong"));
    let refused = "client press-7 (user anna) from 127.0.0.1:";
    gateway.wait_for_line(refused, SOON);
    let mut device = gateway.connect(&hello(&password));
    device.publish_acked("plant/temp", b"71.3");
    let waits = |items: &[Value]| items[0]["waiting"] == 1 && items[0]["state"] == "away";
    let sessions = eventually("it waits for hmi", SOON, || {
        Some(items(&gateway, "sessions")).filter(|items| waits(items))
    });
    assert_eq!(sessions[0]["client"], "hmi");
    assert_eq!(
        (&sessions[1]["client"], &sessions[1]["state"]),
        (&"$share/w/jobs/+".into(), &"shared".into())
    );
    let clients = items(&gateway, "clients press-*");
    let figures = ["client", "user", "mqtt_version", "messages_in"];
    let figures = figures.map(|name| clients[0][name].to_string());
    assert_eq!(figures, ["\"press-7\"", "\"anna\"", "\"5\"", "1"]);
    assert_eq!(items(&gateway, "clients hmi"), [] as [Value; 0]);
    for topic in ["plant/temp", "jobs/1"] {
        let receivers = items(&gateway, &format!("subscriptions --topic {topic}"));
        assert_eq!(
            (receivers.len(), &receivers[0]["client"]),
            (1, &"hmi".into())
        );
    }
    assert_eq!(gateway.status()["devices"]["sessions_away"], 1);
}

#[test]
fn retained_messages_are_shown_and_cleared() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v5("d"));
    for topic in ["plant/a", "plant/b", "other"] {
        device.retain_acked(topic, b"on");
    }
    let shown = gateway.ask(&["retained", "plant/+", "-n", "1"]);
    assert_contains_all(&shown, &["plant/a", "2 B"]);
    assert!(
        shown.ends_with("… and 1 more: -n COUNT shows more\n"),
        "{shown}"
    );
    let unsure = gateway.run(&["retained", "plant/+", "--clear"]);
    let said = String::from_utf8_lossy(&unsure.stderr);
    assert_contains_all(&said, &["clear 2 retained", "--yes"]);
    device.subscribe(&[("plant/a", 1)]);
    device.expect_message("plant/a", b"on", true);
    let cleared = gateway.ask(&["retained", "plant/+", "--clear", "--yes"]);
    assert_eq!(cleared, "cleared 2 retained messages\n");
    device.expect_message("plant/a", b"", false);
    let left = items(&gateway, "retained");
    assert_eq!((left.len(), &left[0]["topic"]), (1, &"other".into()));
}

#[test]
fn a_client_is_sent_away_and_forgotten() {
    let gateway = Gateway::fresh();
    let mut new = gateway.connect(&Hello::v5("new"));
    gateway.ask(&["kick", "new"]);
    assert_eq!(new.next(SOON), Ok(Packet::Disconnect { reason: 0x98 }));
    assert_eq!(gateway.run(&["kick", "new"]).status.code(), Some(1));
    let (mut old, _) = returning(&gateway, "old");
    gateway.ask(&["kick", "old"]);
    old.until_closed(SOON).expect("closed");
    let (_old, was_there) = returning(&gateway, "old");
    assert!(was_there, "only its connection ended");
    gateway.ask(&["kick", "old", "--forget"]);
    let (old, was_there) = returning(&gateway, "old");
    assert!(!was_there, "the session of a connected client ended");
    old.disconnect();
    gateway.ask(&["kick", "o*", "--forget", "--yes"]);
    let (_, was_there) = returning(&gateway, "old");
    assert!(!was_there, "the session of a client that was away ended");
}
