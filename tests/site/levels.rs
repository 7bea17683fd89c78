//! The level `site`: always two disks.

use std::time::Duration;

use firmware_client::{Event, Level};

use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, both_vote, has, invite, join};
use test_support::mqtt::{Client, Hello, Packet};
use test_support::sensor::{KEY_HEX, Sensor};

const ROUTE: &str = "[[route]]\nfilter = \"orders/#\"\nack = \"site\"\n";

/// The level in the next PUBACK, if one comes within this time.
fn level_within(device: &mut Client, time: Duration) -> Option<String> {
    match device.next(time) {
        Ok(Packet::Puback { properties, .. }) => properties.user("edge-ack").map(str::to_owned),
        _ => None,
    }
}

fn has_one_copy(gateway: &Gateway) -> bool {
    let (_, metrics) = gateway.get("/metrics");
    metrics.contains("edge_alarm{code=\"site.single_copy\"} 1")
}

#[test]
fn a_route_at_the_level_site_waits_for_the_second_disk() {
    let network = Network::new();
    let [first, second] = network.singles(ROUTE);
    assert!(has_one_copy(&first), "it lacks a second gateway");
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    both_vote(&first);
    let [mut till, mut sensor] = ["till", "sensor"].map(|id| first.connect(&Hello::v5(id)));
    let said = till.publish_acked("orders/1", b"1");
    assert_eq!(said.user("edge-ack"), Some("site"));

    second.kill9();
    till.publish("orders/1", b"2", 1, false);
    let said = sensor.publish_acked("temp", b"3");
    assert_eq!(said.user("edge-ack"), Some("disk"));
    has(&first, &["1", "2", "3"]);
    assert_eq!(level_within(&mut till, Duration::from_secs(1)), None);
    assert!(has_one_copy(&first));

    let second = network.start(2, ROUTE);
    assert_eq!(level_within(&mut till, AGREED).as_deref(), Some("site"));
    // A follower shows a message a moment after it has it on its disk.
    has(&second, &["1", "2", "3"]);
}

#[test]
fn a_device_hears_that_two_gateways_have_its_message() {
    let network = Network::new();
    let first = network.setup(1, "").args(&["--device", "127.0.0.1:0"]);
    let (first, second) = (first.start(), network.start(2, ""));
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    both_vote(&first);
    first.ask(&["device", "add", "press-7", "--key", KEY_HEX]);
    let mut sensor = Sensor::new("press-7");
    let topic = sensor.client.topic("dev/press-7/temp").unwrap();
    let sent = sensor.client.publish(topic, b"", b"1", Level::Site, 0);
    let reached = Event::Reached(sent.unwrap(), Level::Site);
    sensor.drive_until(first.device(), |sensor| sensor.events.contains(&reached));
}
