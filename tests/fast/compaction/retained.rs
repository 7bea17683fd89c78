//! The index of retained messages: expired ones free their place, and a full one says so.

use super::share::{PATIENCE, has_alarm, publish};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, Packet, frame, string};
use test_support::{eventually, scratch};

/// Room for some 400 topics.
const SMALL: &str = "[mqtt]\nretained_index_bytes_max = '64KiB'";

/// Retains a message with an expiry interval under each topic. Gives how many were accepted.
fn retain_expiring(gateway: &Gateway, prefix: &str, count: u16, expiry_s: u8) -> usize {
    let mut device = Client::connect(gateway.mqtt(), &Hello::v5("jobs"));
    let is_accepted = |id: &u16| {
        let properties = [5, 0x02, 0, 0, 0, expiry_s];
        let topic = string(&format!("{prefix}/{id}"));
        device.send(&frame(
            0x33,
            &[&topic[..], &id.to_be_bytes(), &properties, b"done"].concat(),
        ));
        let ack = device.wait(|packet| matches!(packet, Packet::Puback { .. }));
        matches!(ack, Packet::Puback { reason: ..0x80, .. })
    };
    (1..=count).filter(is_accepted).count()
}

fn retained_count(gateway: &Gateway, filter: &str) -> u64 {
    let list = gateway.ask(&["retained", filter, "--json"]);
    let list: serde_json::Value = serde_json::from_str(&list).unwrap();
    list["total"].as_u64().expect("a total")
}

fn await_count(gateway: &Gateway, count: u64) {
    eventually("the expiry", PATIENCE, || {
        (retained_count(gateway, "#") == count).then_some(())
    });
}

#[test]
fn expired_messages_free_their_place_also_over_a_restart() {
    let dir = scratch();
    let setup = Setup::on(dir.path()).config(SMALL);
    let gateway = setup.start();
    assert_eq!(retain_expiring(&gateway, "lasting", 1, 255), 1);
    assert_eq!(retain_expiring(&gateway, "first", 300, 1), 300);
    await_count(&gateway, 1);
    assert_eq!(retain_expiring(&gateway, "second", 300, 1), 300);
    gateway.kill9();
    std::thread::sleep(std::time::Duration::from_secs(1));

    let gateway = setup.start();
    assert_eq!(retain_expiring(&gateway, "third", 300, 255), 300);
    await_count(&gateway, 301);
    let mut reader = Client::connect(gateway.mqtt(), &Hello::v3("reader"));
    reader.subscribe(&[("third/300", 1)]);
    assert_eq!(
        reader.receive(),
        ("third/300".into(), b"done".to_vec(), true)
    );
    assert_eq!(gateway.status()["alarms"], serde_json::json!([]));
    eventually("their place on disk is free, too", PATIENCE, || {
        let log = gateway.log("_retained").into_iter();
        let newest = std::collections::BTreeMap::from_iter(log.map(|one| (one.key, one.value)));
        (newest.values().filter(|value| *value == "done").count() == 301).then_some(())
    });
}

#[test]
fn a_full_index_refuses_mqtt_5_counts_the_others_and_raises_an_alarm() {
    let dir = scratch();
    let setup = Setup::on(dir.path()).config(SMALL);
    let gateway = setup.start();
    let kept = retain_expiring(&gateway, "state", 500, 255);
    assert!((300..500).contains(&kept), "{kept} were acknowledged");
    assert_eq!(retained_count(&gateway, "#"), kept as u64);
    assert_eq!(
        gateway.log("mqtt").len(),
        kept,
        "what is refused is not stored"
    );
    gateway.kill9();

    let gateway = setup.start();
    assert!(has_alarm(&gateway, "retained.full"));
    let mut device = Client::connect(gateway.mqtt(), &Hello::v5("new"));
    assert_eq!(publish(&mut device, "state/new", b"on", true), 0x97);
    device.retain_acked("state/1", b"replaced");
    assert!(
        !gateway
            .run(&["publish", "--mqtt", "--retain", "state/new", "on"])
            .status
            .success()
    );
    // MQTT 3.1.1 has no way to refuse one.
    Client::connect(gateway.mqtt(), &Hello::v3("old")).retain_acked("state/old", b"on");
    eventually("the count in the ledger", PATIENCE, || {
        let entries = gateway.status()["ledger"]["entries"].take();
        (entries[0]["cause"] == "retained_full" && entries[0]["count"] == 1).then_some(())
    });
    device.retain_acked("state/1", b"");
    device.retain_acked("state/2", b"");
    eventually("the end of the alarm", PATIENCE, || {
        (!has_alarm(&gateway, "retained.full")).then_some(())
    });
    device.retain_acked("state/new", b"on");
    assert_eq!(retained_count(&gateway, "state/new"), 1);
}
