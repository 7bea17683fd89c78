//! Routes whose messages are acknowledged once central has them.

use edge_site::{AckLevel, AppendRequest, LETTERS, TopicPartition};
use smol::block_on;

use super::client::{Client, Door, publish, route};
use crate::RouteConfig;

/// A door that routes `orders/#` to central, and the partition of that route.
fn open() -> (Door, TopicPartition) {
    let door = Door::with(|config| {
        let route = RouteConfig {
            ack: AckLevel::Central,
            ..route("orders/#", "orders")
        };
        config.routes.insert(0, route);
    });
    let topic = block_on(door.site.ensure_topic("orders")).unwrap();
    (door, topic.partition(0))
}

fn stored(door: &Door, tp: TopicPartition, count: i64) {
    let mut commits = door.site.watch();
    while door.site.marks(tp).unwrap().committed_end < count {
        block_on(commits.changed());
    }
}

fn forward(door: &Door, tp: TopicPartition, count: i64) {
    stored(door, tp, count);
    door.site
        .cursor(edge_site::CENTRAL)
        .record_progress(vec![(tp, count)]);
}

fn expect_level(client: &mut Client, level: &str) {
    let puback = String::from_utf8_lossy(&client.packet()).into_owned();
    assert!(puback.contains(level), "{puback:?}");
}

#[test]
fn only_acknowledgements_wait_for_central() {
    let (door, tp) = open();
    let mut device = door.client_v5("dev7");
    let three = [("temp", 1), ("orders/1", 2), ("temp", 3)];
    let three = three.map(|(topic, pkid)| publish(5, 0x32, topic, pkid, b"x"));
    device.send(&three.concat());
    expect_level(&mut device, "disk");
    device.expect_silence(300);
    device.expect_alive();
    forward(&door, tp, 1);
    expect_level(&mut device, "central");
    expect_level(&mut device, "disk");
}

#[test]
fn a_message_at_qos_2_that_comes_again_waits_again_and_is_stored_once() {
    let (door, tp) = open();
    let (mut device, _) = door.returning("dev7");
    device.throw(0x34, "orders/1", "x");
    // Its session goes on meanwhile.
    device.subscribe("commands", 1);
    drop(device);
    let (mut device, _) = door.returning("dev7");
    device.send(&publish(4, 0x3c, "orders/1", 1, b"x"));
    device.expect_silence(300);
    forward(&door, tp, 1);
    device.expect(&[0x50, 2, 0, 1]);
    assert_eq!(door.records("orders").len(), 1);
}

#[test]
fn a_message_that_goes_before_central_has_it_is_not_acknowledged() {
    let (door, tp) = open();
    let mut device = door.client("dev7");
    device.throw(0x32, "orders/1", "x");
    stored(&door, tp, 1);
    block_on(door.site.trim(tp, 1)).unwrap();
    device.expect_closed();
}

#[test]
fn a_dead_letter_is_not_said_to_be_at_central() {
    let (door, tp) = open();
    let mut device = door.client_v5("dev7");
    device.throw(0x32, "orders/1", "x");
    stored(&door, tp, 1);
    let letters = block_on(door.site.ensure_topic(LETTERS)).unwrap();
    let letter = (letters.partition(0), door.records("orders").remove(0));
    let request = AppendRequest::records(vec![letter], AckLevel::Disk);
    block_on(async { door.site.append(request).await?.await }).unwrap();
    forward(&door, tp, 1);
    expect_level(&mut device, "disk");
}
