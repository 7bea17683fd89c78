//! Large messages on a slow link, behind a relay that takes all their bytes at once.

use std::thread::sleep;
use std::time::Duration;

use test_support::bridged::{Bridged, OUT, Subscriber, Upstream, dead_letters, publish_numbers};
use test_support::gateway::Gateway;
use test_support::relay::{Link, Relay};
use test_support::reserved_address;

/// Publishes a large and a small message, which must both arrive after the link was disturbed.
fn both_arrive(bytes: usize, bytes_per_s: u32, keys: &str, disturb: fn(&Relay)) {
    let upstream = Gateway::fresh();
    let modem = Relay::start(
        reserved_address(),
        upstream.mqtt(),
        Link::Modem(bytes_per_s),
    );
    let mut bridged = Bridged::start(Upstream::at(modem.address, "5"), &format!("{keys}{OUT}"));
    bridged.there = Subscriber::new(upstream.mqtt(), &["north/#"]);
    publish_numbers(bridged.gateway.mqtt(), "plant/count", 0..1, bytes);
    publish_numbers(bridged.gateway.mqtt(), "plant/count", 1..2, 0);
    disturb(&modem);
    bridged.there.expect_numbers("north/plant/count", 0..2);
    assert_eq!(dead_letters(&bridged.gateway, 0), []);
}

#[test]
fn a_link_that_flaps_does_not_make_a_dead_letter_of_a_large_message() {
    both_arrive(30_000, 8000, "", |modem| {
        for _ in 0..6 {
            sleep(Duration::from_millis(1500));
            modem.take_down();
            modem.bring_up();
        }
    });
}

#[test]
fn long_message_that_takes_longer_than_all_timeouts_arrives() {
    both_arrive(40_000, 2000, "keep_alive_s = 3\n", |_| {});
}
