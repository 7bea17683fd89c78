//! History and last values at a follower, at an island, and after a spool or a join.

use rustix::process::Signal;
use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, found};
use test_support::mqtt::Hello;
use test_support::wait_until;

/// The last value of each topic, as `TOPIC PAYLOAD`.
fn last_values(gateway: &Gateway) -> Vec<String> {
    let printed = gateway.command("last p/#");
    let values = printed.lines().map(|line| line.split_once(' ').unwrap().1);
    values.map(str::to_owned).collect()
}

fn publish(gateway: &Gateway, topic: &str, payload: &str) {
    let mut device = gateway.connect(&Hello::v3(&format!("device-{payload}")));
    device.publish_acked(topic, payload.as_bytes());
}

fn await_count(gateway: &Gateway, count: usize) {
    wait_until("the log has all", AGREED, || {
        gateway
            .log_now("mqtt")
            .is_some_and(|log| log.len() == count)
    });
}

#[test]
fn a_message_from_a_spool_is_history_and_replaces_no_newer_value() {
    let network = Network::new();
    let (first, second) = network.pair("");
    publish(&first, "p/gate", "ajar");
    await_count(&second, 1);
    first.kill9();
    publish(&second, "p/gate", "open");
    publish(&second, "p/horn", "off");
    // A gateway without a leader answers from its log and its spool.
    assert_eq!(last_values(&second), ["p/gate open", "p/horn off"]);
    let mut panel = second.subscriber(&Hello::v3("panel"), "$last/p/#", 0);
    let mut chart = second.subscriber(&Hello::v3("chart"), "$history/1h/p/gate", 0);
    panel.expect_message("$last/p/gate", b"open", false);
    panel.expect_message("$last/p/horn", b"off", false);
    second.signal(Signal::STOP);
    let first = network.start(1, "");
    publish(&first, "p/gate", "closed");
    await_count(&first, 2);
    second.signal(Signal::CONT);

    for gateway in [&first, &second] {
        await_count(gateway, 4);
        assert_eq!(last_values(gateway), ["p/gate closed", "p/horn off"]);
    }
    publish(&first, "p/gate", "end");
    for payload in ["closed", "end"] {
        panel.expect_message("$last/p/gate", payload.as_bytes(), false);
    }
    for payload in ["ajar", "closed", "open", "end"] {
        chart.expect_message("$history/1h/p/gate", payload.as_bytes(), false);
    }
}

#[test]
fn what_a_gateway_brings_to_a_site_counts_by_its_time() {
    let network = Network::new();
    let [first, second] = network.singles("");
    publish(&second, "p/gate", "older");
    publish(&first, "p/horn", "older");
    std::thread::sleep(std::time::Duration::from_millis(200));
    publish(&first, "p/gate", "newer");
    publish(&second, "p/horn", "newer");
    found([&first, &second]);
    await_count(&first, 4);
    assert_eq!(last_values(&first), ["p/gate newer", "p/horn newer"]);
}
