//! A session expires when the site has run for long enough without its client, over restarts.

use std::time::Duration;

use test_support::clock::{Clocks, DAY, HOUR};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{AGREED, Network, both_vote, found};
use test_support::mqtt::{Client, Hello, SOON, frame};
use test_support::{needs_uptime, scratch, wait_until};

fn expiry(time: Duration) -> Vec<u8> {
    [&[0x11][..], &(time.as_secs() as u32).to_be_bytes()].concat()
}

fn kept_for(time: Duration) -> Hello {
    let mut hello = Hello::v5("historian").persistent();
    hello.properties = expiry(time);
    hello
}

fn sessions(gateway: &Gateway) -> u64 {
    gateway.status()["devices"]["sessions"].as_u64().unwrap()
}

/// Stores a message, and with it the time that has passed. The gateway then has a turn or two.
fn work(gateway: &Gateway) {
    std::thread::sleep(Duration::from_millis(1500));
    let mut sensor = gateway.connect(&Hello::v3("sensor"));
    sensor.publish_acked("other", b"1");
    sensor.leave();
}

#[test]
fn a_session_that_a_power_cut_has_left_behind_expires_although_more_follow() {
    needs_uptime!();
    let dir = scratch();
    let clocks = Clocks::up_for(&dir.path().join("clocks"), 30 * DAY);
    let setup = Setup::fresh().clock(&clocks);
    let mut gateway = setup.start();
    let _historian = gateway.subscriber(&kept_for(3 * HOUR), "data", 1);
    for is_kept in [true, false] {
        gateway.kill9();
        clocks.reboot_after(DAY);
        gateway = setup.start();
        work(&gateway);
        assert_eq!(sessions(&gateway), 1);
        clocks.pass(2 * HOUR);
        work(&gateway);
        wait_until("the session's time", SOON, || {
            sessions(&gateway) == u64::from(is_kept)
        });
    }
}

#[test]
fn such_a_session_expires_at_a_follower_too() {
    needs_uptime!();
    let (network, dir) = (Network::new(), scratch());
    let clocks = Clocks::up_for(&dir.path().join("clocks"), DAY);
    // The leader is not to take the session when the follower's silence jumps with the clocks.
    let patient = "[mqtt]\nwill_after_s = 3600";
    let start = |at| network.setup(at, patient).clock(&clocks).start();
    let [first, mut second] = [1, 2].map(start);
    found([&first, &second]);
    both_vote(&first);
    let _historian = second.subscriber(&kept_for(HOUR * 3 / 4), "data", 1);
    for is_kept in [true, false] {
        second.kill9();
        second = start(2);
        both_vote(&second);
        work(&second);
        work(&second);
        assert_eq!(sessions(&second), 1);
        clocks.pass(HOUR / 2);
        work(&second);
        wait_until("the session's time", AGREED, || {
            sessions(&first) + sessions(&second) == u64::from(is_kept)
        });
    }
}

#[test]
fn the_expiry_of_a_disconnect_holds_after_a_restart() {
    needs_uptime!();
    for (at_connect, at_disconnect) in [(HOUR, DAY), (DAY, HOUR)] {
        let dir = scratch();
        let clocks = Clocks::up_for(&dir.path().join("clocks"), DAY);
        let setup = Setup::fresh().clock(&clocks);
        let gateway = setup.start();
        let mut historian = gateway.subscriber(&kept_for(at_connect), "data", 1);
        historian.send(&frame(
            0xe0,
            &[&[0, 5][..], &expiry(at_disconnect)].concat(),
        ));
        historian.until_closed(SOON).unwrap();
        gateway.stop();
        let gateway = setup.start();
        clocks.pass(2 * HOUR);
        work(&gateway);
        let is_kept = at_disconnect == DAY;
        wait_until("the session's time", SOON, || {
            sessions(&gateway) == u64::from(is_kept)
        });
        assert_eq!(Client::resume(gateway.mqtt(), &kept_for(HOUR)).1, is_kept);
    }
}
