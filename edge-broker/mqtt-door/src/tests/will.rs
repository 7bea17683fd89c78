//! Wills: sent when a client vanishes, not when it says good-bye, before its successor speaks.

use std::time::Duration;

use edge_site::SiteConfig;
use test_support::assert_mean_below;

use super::client::{Client, Door, connect, frame, text};

fn with_will(door: &Door, id: &str, retain: bool) -> Client {
    let payload = [text(id.as_bytes()), text(b"state"), text(b"gone")].concat();
    let flags = 0x02 | 0x04 | 0x08 | if retain { 0x20 } else { 0 };
    let mut client = door.socket_with(&connect(4, flags, 60, &payload));
    client.expect(&[0x20, 2, 0, 0]);
    client
}

fn watcher(door: &Door) -> Client {
    door.subscriber("watcher", "state", 1)
}

/// MQTT 3.1.1: MQTT-3.1.2-8, MQTT-3.1.2-17. MQTT 5: MQTT-3.1.2-8, MQTT-3.1.2-15.
#[test]
fn a_client_that_vanishes_leaves_its_will() {
    let door = Door::open();
    let mut watcher = watcher(&door);
    drop(with_will(&door, "dev7", true));
    assert_eq!(
        watcher.message(),
        (2, "state".to_owned(), "gone".to_owned())
    );
    let mut late = door.subscriber("late", "state", 1);
    assert_eq!(late.message(), (3, "state".to_owned(), "gone".to_owned()));
}

#[test]
fn a_client_that_says_good_bye_leaves_none() {
    let door = Door::open();
    let mut watcher = watcher(&door);
    let mut client = with_will(&door, "dev7", false);
    client.send(&[0xe0, 0]);
    client.expect_closed();
    watcher.expect_silence(200);
}

#[test]
fn a_good_bye_of_mqtt_5_can_ask_for_the_will() {
    let door = Door::open();
    let mut watcher = watcher(&door);
    let payload = [
        &[0][..],
        &text(b"dev7"),
        &[0],
        &text(b"state"),
        &text(b"gone"),
    ]
    .concat();
    let mut client = door.socket_with(&connect(5, 0x0e, 60, &payload));
    client.packet();
    client.send(&[0xe0, 1, 0x04]);
    assert_eq!(watcher.message().2, "gone");
}

#[test]
fn a_successor_takes_over_and_the_will_comes_first() {
    let door = Door::open();
    let mut watcher = watcher(&door);
    let mut first = with_will(&door, "dev7", false);
    let mut second = door.client("dev7");
    second.publish("state", "back");
    assert_eq!(watcher.message().2, "gone");
    assert_eq!(watcher.message().2, "back");
    first.expect_closed();
}

/// Each would have waited for the one before it, with its socket, for seconds.
#[test]
fn of_many_connections_with_one_id_only_the_newest_waits() {
    assert_mean_below(Duration::from_secs(2), time_to_welcome_the_newest);
}

fn time_to_welcome_the_newest() -> Duration {
    let door = Door::open();
    let mut watcher = watcher(&door);
    // It does not close its side, so its end takes a moment.
    let _first = with_will(&door, "dev7", false);
    let begun = std::time::Instant::now();
    let flood = (0..50).map(|_| door.socket_with(&super::client::connect_v4("dev7", 60)));
    let mut flood: Vec<Client> = flood.collect();
    let mut welcome: Vec<&mut Client> = flood
        .iter_mut()
        .filter_map(|client| client.try_packet().map(|_| client))
        .collect();
    let took = begun.elapsed();
    assert_eq!(welcome.len(), 1, "who gave way hears nothing");
    welcome[0].publish("state", "back");
    assert_eq!(watcher.message().2, "gone");
    assert_eq!(watcher.message().2, "back");
    assert_eq!(door.broker.stats().connected, 2);
    took
}

/// On a card that was read-only nobody heard of it; a publish would have been delivered.
#[test]
fn a_will_at_qos_0_is_delivered_though_its_topic_cannot_be_had() {
    let site_config = SiteConfig {
        auto_create: false,
        ..SiteConfig::default()
    };
    let door = Door::on_site(tempfile::tempdir().unwrap(), site_config, Door::config());
    let mut watcher = watcher(&door);
    for retain in [0, 0x20] {
        let mut client = door.socket();
        let payload = [text(b"dev7"), text(b"state"), text(b"gone")].concat();
        client.send(&connect(4, 0x02 | 0x04 | retain, 60, &payload));
        client.expect(&[0x20, 2, 0, 0]);
        drop(client);
        assert_eq!(watcher.message().2, "gone");
    }
    watcher.expect_silence(50);
}

#[test]
fn mqtt_5_is_told_that_it_was_taken_over() {
    let door = Door::open();
    let mut first = door.client_v5("dev7");
    let mut second = door.client_v5("dev7");
    first.expect(&[0xe0, 2, 0x8e, 0]);
    first.expect_closed();
    second.expect_alive();
    assert_eq!(door.broker.stats().connected, 2 - 1);
}

/// MQTT 3.1.1: MQTT-3.1.2-8, MQTT-3.1.2-24. MQTT 5: MQTT-3.1.2-8, MQTT-3.1.2-22.
#[test]
fn a_silent_client_is_closed_after_one_and_a_half_keep_alives() {
    let door = super::order::quick_door(1);
    let mut watcher = watcher(&door);
    let payload = [text(b"dev7"), text(b"state"), text(b"gone")].concat();
    assert_mean_below(Duration::from_millis(2500), || {
        // The keep-alive begins at some moment between these two.
        let asked = std::time::Instant::now();
        let mut client = door.socket_with(&connect(4, 0x0e, 1, &payload));
        client.expect(&[0x20, 2, 0, 0]);
        let welcomed = std::time::Instant::now();
        client.expect_closed();
        let [most, least] = [asked, welcomed].map(|since| since.elapsed());
        assert!(most.as_millis() >= 1400, "{most:?}");
        assert_eq!(watcher.message().2, "gone");
        least
    });
}

#[test]
fn a_keep_alive_of_0_is_none() {
    let door = Door::open();
    let mut client = door.socket_with(&super::client::connect_v4("dev7", 0));
    client.expect(&[0x20, 2, 0, 0]);
    client.expect_silence(1800);
    client.expect_alive();
}

#[test]
fn a_will_that_is_no_topic_is_refused() {
    let door = Door::open();
    let payload = [text(b"dev7"), text(b"a/#"), text(b"gone")].concat();
    let mut client = door.socket_with(&connect(4, 0x0e, 60, &payload));
    client.expect_closed();
    assert_eq!(frame(0xe0, &[]), [0xe0, 0]);
}

/// Both are larger than what a connection may have in flight, so the good-bye has to wait.
#[test]
fn a_good_bye_behind_much_that_is_not_stored_yet_is_heard() {
    let door = Door::open();
    let mut watcher = watcher(&door);
    let mut client = with_will(&door, "dev7", false);
    let large = "x".repeat(900_000);
    client.throw(0x32, "large", &large);
    client.throw(0x32, "large", &large);
    client.throw(0x32, "state", "on");
    client.send(&[0xe0, 0]);
    client.stream.shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(watcher.message().2, "on");
    watcher.expect_silence(300);
}

#[test]
fn a_gateway_that_stops_leaves_the_wills_of_its_clients() {
    let door = Door::open();
    let _client = with_will(&door, "dev7", true);
    smol::block_on(door.broker.stop());
    let records = door.records("mqtt");
    assert_eq!(records[0].value.as_deref(), Some(&b"gone"[..]));
    assert_eq!(door.records("_retained").len(), 1);
}

/// The old connection waited three seconds for room, then for its last words, and the successor
/// three seconds for all of that: the will came last and said that the client is gone.
#[test]
fn the_will_comes_before_what_a_successor_says_also_where_there_is_no_room() {
    let site_config = SiteConfig {
        queue_count_max: 1,
        commit_interval_ms_relaxed: 4500,
        ..Default::default()
    };
    let door = Door::on_site(tempfile::tempdir().unwrap(), site_config, Door::config());
    let mut talker = door.client("talker");
    talker.publish("a", "the topic is there");
    let mut first = with_will(&door, "dev7", false);
    talker.throw(0x30, "b", "has all the room");
    talker.expect_alive();
    first.throw(0x32, "a", "waits for room");
    first.expect_alive();
    let mut second = door.client("dev7");
    second.publish("state", "back");
    let records = door.records("mqtt");
    let said = records
        .iter()
        .rev()
        .take(2)
        .map(|r| r.value.clone().unwrap());
    assert_eq!(said.collect::<Vec<_>>(), ["back", "gone"]);
}
