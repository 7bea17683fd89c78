//! A gateway stands still while a device sends ON to it. Later, OFF is sent at its partner.

use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;
use test_support::gateways::AGREED;
use test_support::lan::Lan;
use test_support::mqtt::{Client, Hello};
use test_support::proved;

use crate::slow_cards::{Pair, client};

/// The device's topics. A state is retained, and a command is not.
const TOPICS: [(&str, bool); 2] = [("state/pump", true), ("command/pump", false)];

/// The frozen gateway `leads` or follows. `give_up` gets the device's connection and the partner's
/// place, and returns the connection that sends OFF, and the first one if it stays open.
fn ends_on(newest: &str, leads: bool, give_up: impl Fn(Client, u8) -> (Client, Option<Client>)) {
    let mut pair = Pair::start("");
    let frozen = if leads { pair.leader } else { pair.follower };
    let recorders = TOPICS.map(|(topic, _)| pair.record(topic));
    let mut device = Client::connect(Lan::door(frozen), &Hello::v3("pump").persistent());
    device.publish_acked("readings", b"1");
    pair.plant.gateway(frozen).signal(Signal::STOP);
    sleep(Duration::from_millis(200));
    let ids = TOPICS.map(|(topic, retain)| device.publish(topic, b"ON", 1, retain));
    sleep(Duration::from_secs(2));
    let (mut other, mut first) = give_up(device, 3 - frozen);
    for (topic, retain) in TOPICS {
        let id = other.publish(topic, b"OFF", 1, retain);
        assert_eq!(other.reason_of(id, AGREED), Ok(0));
    }
    sleep(Duration::from_secs(2));
    pair.plant.gateway(frozen).signal(Signal::CONT);
    if newest == "ON" {
        let device = first.as_mut().unwrap();
        assert_eq!(ids.map(|id| device.reason_of(id, AGREED)), [Ok(0), Ok(0)]);
    }
    sleep(Duration::from_secs(3));
    for ((topic, _), recorders) in TOPICS.iter().zip(&recorders) {
        pair.all_end_on(topic, newest, recorders);
    }
}

#[test]
fn the_input_of_a_closed_connection_counts_from_the_start_of_the_stall() {
    ends_on("OFF", false, |device, partner| {
        drop(device);
        (client(partner), None)
    });
    proved!("what a frozen gateway reads from a client that has given up undoes no newer message");
}

fn replace(device: Client, partner: u8) -> (Client, Option<Client>) {
    let hello = Hello::v3("pump").persistent();
    (Client::connect(Lan::door(partner), &hello), Some(device))
}

#[test]
fn the_input_of_a_replaced_connection_does_so_too() {
    ends_on("OFF", false, replace);
}

#[test]
fn also_at_a_gateway_that_has_led_before_its_stall() {
    ends_on("OFF", true, replace);
}

#[test]
fn the_message_of_a_client_that_still_waits_counts_from_when_it_is_read() {
    ends_on("ON", false, |device, partner| {
        (client(partner), Some(device))
    });
}
