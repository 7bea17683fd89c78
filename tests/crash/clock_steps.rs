//! A wall clock that jumps by years for a moment: nothing that was acknowledged goes by it, neither
//! what was stored before nor what comes later, and nothing that a client stamped stays for ever.

use std::time::Duration;

use test_support::clock::{Clocks, wall_ms};
use test_support::gateway::{Gateway, Setup};
use test_support::load;
use test_support::mqtt::Hello;
use test_support::{eventually, proved, scratch};

const PAYLOAD_BYTES: usize = 8_000;
const YEAR_MS: i64 = 365 * 86_400_000;

/// A few slices' worth of messages, each acknowledged.
const ROUND: u32 = 400;

fn publish(gateway: &Gateway, round: u32) {
    let numbers = round * ROUND..(round + 1) * ROUND;
    let values = numbers.map(|number| load::value(1, number, PAYLOAD_BYTES));
    gateway.publish_each(&Hello::v5("press1"), "plant/press1", values);
}

/// Time for some reports of the store, which retention follows.
fn a_while() {
    std::thread::sleep(Duration::from_millis(2_500));
}

#[test]
fn a_step_of_the_clock_costs_nothing_and_keeps_nothing() {
    let scratch = scratch();
    let clock = Clocks::showing(&scratch.path().join("clock"), wall_ms());
    let setup = Setup::on(&scratch.path().join("data"))
        .central("127.0.0.1:1")
        .config("[storage]\nslice_bytes = \"1MiB\"\ncompression = \"none\"\nwear_gb_per_day = 0")
        .clock(&clock);
    let gateway = setup.start();
    publish(&gateway, 0);
    clock.step(10 * YEAR_MS);
    publish(&gateway, 1);
    a_while();
    clock.set_right();
    publish(&gateway, 2);
    a_while();
    assert_eq!(gateway.log("mqtt").len(), 3 * ROUND as usize);
    gateway.kill9();
    let gateway = setup.start();
    publish(&gateway, 3);
    a_while();
    assert_eq!(gateway.log("mqtt").len(), 4 * ROUND as usize);

    gateway.ask(&["topic", "set", "mqtt", "retention.ms=1"]);
    let left = eventually(
        "slices of the clock step expire",
        Duration::from_secs(30),
        || {
            let left = gateway.log("mqtt").len();
            (left < ROUND as usize).then_some(left)
        },
    );
    proved!(
        "ten years forth and back: 0 of {} acked records gone, {} expired when told to",
        4 * ROUND,
        4 * ROUND as usize - left
    );
}
