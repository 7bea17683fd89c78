//! A press of a button does not wait for a relaxed commit, and other QoS 0 messages still do.
//!
//! Relaxed commits take a minute here, so no test depends on a short time.

use std::thread::sleep;
use std::time::Duration;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello};
use test_support::scratch;

use super::recipes::recipe;
use super::stored;

const RELAXED: &str = "[storage]\ncommit_interval_ms_relaxed = 60000\n";
const BUTTON: &str = "zigbee2mqtt/button";
const PRESS: &[u8] = br#"{"action":"single"}"#;

fn start(setup: Setup) -> (Gateway, Client, Client) {
    let gateway = setup.config(recipe("A button")[0]).start();
    let mut lamp = gateway.subscriber(&Hello::v3("lamp"), "cmnd/#", 1);
    let mut zigbee = gateway.connect(&Hello::v3("zigbee2mqtt"));
    zigbee.publish_acked(BUTTON, PRESS);
    lamp.receive();
    (gateway, zigbee, lamp)
}

#[test]
fn a_press_at_qos_0_switches_at_once_beside_a_chatty_sensor() {
    let (_gateway, mut zigbee, mut lamp) = start(Setup::fresh().config(RELAXED));
    for retain in [false, true, false] {
        for _ in 0..20 {
            zigbee.publish(BUTTON, br#"{"battery":90}"#, 0, false);
        }
        assert!(zigbee.is_alive());
        zigbee.publish(BUTTON, PRESS, 0, retain);
        lamp.expect_message("cmnd/lamp/POWER", b"TOGGLE", false);
    }
}

#[test]
fn a_step_that_only_moves_the_cursor_delays_no_press() {
    let (_gateway, mut zigbee, mut lamp) = start(Setup::fresh().config(RELAXED));
    // In some rounds, the rule's step for the other message just misses the commit of the press.
    for round in 0..20 {
        sleep(Duration::from_millis(120));
        zigbee.publish("other", b"1", 1, false);
        sleep(Duration::from_micros(200 * round));
        zigbee.publish(BUTTON, PRESS, 1, false);
        lamp.expect_message("cmnd/lamp/POWER", b"TOGGLE", false);
    }
}

#[test]
fn a_spent_write_budget_leaves_a_press_to_the_relaxed_commit() {
    let folder = scratch();
    std::fs::write(folder.path().join("wear"), "-1000000000").unwrap();
    let config = format!("{RELAXED}wear_gb_per_day = 20");
    let (gateway, mut zigbee, _lamp) = start(Setup::on(folder.path()).config(&config));
    // The gateway looks at its budget once a second.
    sleep(Duration::from_secs(2));
    zigbee.publish(BUTTON, PRESS, 0, false);
    assert!(zigbee.is_alive());
    sleep(Duration::from_millis(500));
    assert_eq!(stored(&gateway, "cmnd/").len(), 1);
    assert!(
        gateway.status()["disk"]["wear_left_bytes"]
            .as_i64()
            .unwrap()
            < 0
    );
}
