//! The index of retained messages: expired ones free their place, and a full one says so.

use super::share::{TIMEOUT, publish};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, frame, string};
use test_support::wait_until;

/// Room for some 400 topics.
const SMALL: &str = "[mqtt]\nretained_index_bytes_max = '64KiB'";

/// Retains a message with an expiry interval under each topic. Gives how many were accepted.
fn retain_expiring(gateway: &Gateway, prefix: &str, count: u16, expiry_s: u8) -> usize {
    let mut device = gateway.connect(&Hello::v5("jobs"));
    let is_accepted = |id: &u16| {
        let properties = [5, 0x02, 0, 0, 0, expiry_s];
        let topic = string(&format!("{prefix}/{id}"));
        device.send(&frame(
            0x33,
            &[&topic[..], &id.to_be_bytes(), &properties, b"done"].concat(),
        ));
        device.puback().1 < 0x80
    };
    (1..=count).filter(is_accepted).count()
}

fn retained_count(gateway: &Gateway, filter: &str) -> u64 {
    let list = gateway.json(&format!("retained {filter}"));
    list["total"].as_u64().expect("a total")
}

fn await_count(gateway: &Gateway, count: u64) {
    wait_until("the expiry", TIMEOUT, || {
        retained_count(gateway, "#") == count
    });
}

#[test]
fn expired_messages_free_their_place_also_over_a_restart() {
    let setup = Setup::fresh().config(SMALL);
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
    let mut reader = gateway.subscriber(&Hello::v3("reader"), "third/300", 1);
    reader.expect_message("third/300", b"done", true);
    assert_eq!(gateway.status()["alarms"], serde_json::json!([]));
    wait_until("their place on disk is free, too", TIMEOUT, || {
        let log = gateway.log("_retained").into_iter();
        let newest = std::collections::BTreeMap::from_iter(log.map(|one| (one.key, one.value)));
        newest.values().filter(|value| *value == "done").count() == 301
    });
}

#[test]
fn a_full_index_refuses_mqtt_5_counts_the_others_and_raises_an_alarm() {
    let setup = Setup::fresh().config(SMALL);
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
    assert!(gateway.alarm("retained.full").is_some());
    let mut device = gateway.connect(&Hello::v5("new"));
    assert_eq!(publish(&mut device, "state/new", b"on", true), 0x97);
    device.retain_acked("state/1", b"replaced");
    gateway.refusal(&["publish", "--mqtt", "--retain", "state/new", "on"]);
    // MQTT 3.1.1 has no way to refuse one.
    Client::connect(gateway.mqtt(), &Hello::v3("old")).retain_acked("state/old", b"on");
    wait_until("the count in the ledger", TIMEOUT, || {
        let entries = gateway.status()["ledger"]["entries"].take();
        entries[0]["cause"] == "retained_full" && entries[0]["count"] == 1
    });
    device.retain_acked("state/1", b"");
    device.retain_acked("state/2", b"");
    wait_until("the end of the alarm", TIMEOUT, || {
        gateway.alarm("retained.full").is_none()
    });
    device.retain_acked("state/new", b"on");
    assert_eq!(retained_count(&gateway, "state/new"), 1);
}
