//! After a cut, a subscriber ends on the newest message of each MQTT topic.

use rustix::process::Signal;
use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network};
use test_support::mqtt::{Client, Hello};
use test_support::wait_until;

/// The payloads before the next `end`.
fn until_end(client: &mut Client) -> Vec<String> {
    let payloads = std::iter::repeat_with(|| String::from_utf8(client.receive().1).unwrap());
    payloads.take_while(|it| it != "end").collect()
}

fn subscriber(gateway: &Gateway, id: &str, filter: &str) -> Client {
    gateway.subscriber(&Hello::v3(id), filter, 1)
}

#[test]
fn a_subscriber_ends_on_the_newest_message() {
    let network = Network::new();
    let (first, second) = network.pair("");
    first.kill9();
    let kept = Hello::v3("archive").persistent();
    let mut archive = second.subscriber(&kept, "plant/#", 1);
    let mut panel = subscriber(&second, "panel", "plant/#");
    // The gateways never run at the same time, so each takes messages that the other lacks.
    second.signal(Signal::STOP);
    let first = network.start(1, "");
    let mut device = first.connect(&Hello::v3("device"));
    device.publish("plant/lamp", b"on", 0, true);
    device.retain_acked("plant/valve", b"open");
    wait_until("the log has both", AGREED, || {
        first.log_now("mqtt").is_some_and(|log| log.len() == 2)
    });
    first.kill9();

    second.signal(Signal::CONT);
    let mut device = second.connect(&Hello::v3("moved"));
    device.publish("plant/lamp", b"off", 0, true);
    for reader in [&mut panel, &mut archive] {
        reader.expect_message("plant/lamp", b"off", false);
    }
    device.publish_acked("plant/valve", b"closing");
    device.retain_acked("plant/valve", b"closed");
    device.publish_acked("plant/horn", b"toggle");
    device.publish_acked("plant/mark", b"end");
    for reader in [&mut panel, &mut archive] {
        assert_eq!(until_end(reader), ["closing", "closed", "toggle"]);
    }
    archive.leave();
    let mut late = subscriber(&second, "late", "plant/valve");
    late.expect_message("plant/valve", b"closed", true);

    let _first = network.start(1, "");
    wait_until("the log has the spool", AGREED, || {
        second.log_now("mqtt").is_some_and(|log| log.len() == 7)
    });
    let mut readers = [panel, Client::resume(second.mqtt(), &kept).0, late];
    for reader in &mut readers[..2] {
        reader.expect_message("plant/valve", b"open", false);
        reader.expect_message("plant/valve", b"closed", false);
    }
    second
        .connect(&Hello::v3("last"))
        .publish_acked("plant/valve", b"end");
    for reader in &mut readers {
        assert_eq!(until_end(reader), [""; 0]);
    }
}

#[test]
fn a_retained_state_follows_the_spooled_messages_that_wait_for_a_session() {
    let network = Network::new();
    let (first, second) = network.pair("");
    let kept = Hello::v3("panel").persistent();
    second.subscriber(&kept, "line/#", 1).leave();
    let mut device = second.connect(&Hello::v3("device"));
    device.retain_acked("creates/the/topics", b"x");
    first.kill9();
    second.kill9();

    let second = network.start(2, "");
    let mut device = second.connect(&Hello::v3("device"));
    for _ in 0..2000 {
        device.publish("line/count", b"1", 1, false);
    }
    device.retain_acked("line/state", b"Offline");
    let mut witness = subscriber(&second, "witness", "line/state");
    device.publish("line/state", b"Online", 0, true);
    while witness.receive().1 != b"Online" {}
    let mut panel = second.subscriber(&kept, "line/#", 1);
    (0..2000).for_each(|_| panel.expect_message("line/count", b"1", false));
    panel.expect_message("line/state", b"Offline", false);
    panel.expect_message("line/state", b"Online", true);
}
