//! The memory that a burst of messages has filled comes back.

use std::time::Duration;

use test_support::clock::{Clocks, DAY};
use test_support::gateway::Setup;
use test_support::mqtt::Hello;
use test_support::{needs_uptime, proved, scratch_in_memory, wait_until};

use crate::alone;

/// They fill one slice, and three quarters of the next.
const MESSAGES: usize = 600;

fn payload(number: usize) -> Vec<u8> {
    format!("{number:05}").repeat(10_000).into_bytes()
}

#[test]
fn the_heap_shrinks_after_a_burst_and_a_session_still_gets_all_of_it() {
    needs_uptime!();
    let (_alone, dir) = (alone(), scratch_in_memory());
    let clocks = Clocks::up_for(&dir.path().join("clocks"), 30 * DAY);
    let setup = Setup::on(&dir.path().join("data")).clock(&clocks);
    let gateway = setup.config("[storage]\ncompression = \"none\"").start();
    let heap_mib = || gateway.figure("status", "RssAnon:").unwrap() >> 10;
    let reader = Hello::v3("reader").persistent();
    gateway.subscriber(&reader, "camera", 1).leave();
    let mut camera = gateway.connect(&Hello::v3("camera"));
    for number in 0..MESSAGES {
        camera.publish_acked("camera", &payload(number));
    }
    camera.leave();

    let full_mib = heap_mib();
    wait_until("the heap shrinks", Duration::from_secs(60), || {
        clocks.pass(Duration::from_secs(1));
        heap_mib() < 20
    });
    proved!("the heap went from {full_mib} to {} MiB", heap_mib());
    let mut reader = gateway.connect(&reader);
    for number in 0..MESSAGES {
        assert!(reader.receive().1 == payload(number), "message {number}");
    }
}
