//! A camera that fills the log does not push out the commands that wait in the same topic.

use test_support::gateways::Network;

use super::*;

const COMMANDS: usize = 30;
const PICTURES: usize = 5 * COMMANDS;

/// Sends numbered commands, each followed by a slice of pictures. That fills the log twice over.
fn send_commands_and_pictures(gateway: &Gateway, topics: &[&str]) {
    let mut app = gateway.connect(&Hello::v5("app"));
    for number in 0..COMMANDS {
        for topic in topics {
            app.publish_acked(topic, number.to_string().as_bytes());
        }
        for _ in 0..PICTURES / COMMANDS {
            app.publish_acked("bulk", &vec![7; 200_000]);
        }
    }
    assert!(gateway.log("mqtt")[0].offset > 0, "the log was not full");
}

fn expect_commands(gateway: &Gateway, id: &str, topic: &str) {
    let mut client = gateway.connect(&kept_for(id, 3600));
    for number in 0..COMMANDS {
        client.expect_message(topic, number.to_string().as_bytes(), false);
    }
}

/// Fetches the pictures that are left for the absent viewer. The ledger has to have the others.
fn expect_pictures_delivered_or_counted(gateway: &Gateway, leader: &Gateway) {
    publish(gateway, "bulk/end", 1);
    let mut viewer = gateway.connect(&kept_for("viewer", 3600));
    let left = (0..).find(|_| viewer.receive().0 == "bulk/end").unwrap();
    let lost = (PICTURES - left) as u64;
    let status = expect_ledger(leader, &[("overwritten_unread", lost)]);
    assert!(has_drop_alarm(&status));
}

/// Waits until retention has made room, so that nothing more is removed.
fn settle(gateway: &Gateway) {
    let mut before = None;
    eventually("the log stands still", SOON, || {
        std::thread::sleep(std::time::Duration::from_millis(1500));
        let waiting = Some(sessions(gateway)["viewer"]["waiting"].clone());
        (std::mem::replace(&mut before, waiting.clone()) == waiting).then_some(())
    });
}

#[test]
fn commands_outlast_a_camera_and_a_restart_and_nothing_is_counted() {
    let dir = scratch();
    let start = || Setup::on(dir.path()).config(SMALL_STORE).start();
    let gateway = start();
    absent_subscriber(&gateway, "valve", "valve/set");
    absent_subscriber(&gateway, "worker", "$share/w/jobs");
    send_commands_and_pictures(&gateway, &["valve/set", "jobs"]);
    gateway.kill9();

    let gateway = start();
    fill_store(&gateway);
    expect_commands(&gateway, "valve", "valve/set");
    expect_commands(&gateway, "worker", "jobs");
    assert!(!has_drop_alarm(&expect_ledger(&gateway, &[])));
}

#[test]
fn the_absent_subscriber_of_a_camera_costs_no_other_its_commands() {
    let setup = Setup::fresh().args(&["--device", "127.0.0.1:0"]);
    let gateway = setup.config(SMALL_STORE).start();
    absent_subscriber(&gateway, "viewer", "bulk/#");
    absent_subscriber(&gateway, "valve", "valve/set");
    sleeping_device(&gateway);
    publish(&gateway, SET, 1);
    send_commands_and_pictures(&gateway, &["valve/set"]);
    settle(&gateway);
    expect_commands(&gateway, "valve", "valve/set");
    expect_pictures_delivered_or_counted(&gateway, &gateway);
}

#[test]
fn a_command_is_not_charged_for_the_pictures_in_its_batch() {
    let gateway = Setup::fresh().config(SMALL_STORE).start();
    absent_subscriber(&gateway, "valve", "valve/set");
    let mut app = gateway.connect(&Hello::v3("app"));
    for number in 0..COMMANDS {
        // These wait for the commit of the command.
        (0..3).for_each(|_| _ = app.publish("bulk", &vec![7; 200_000], 0, false));
        app.publish_acked("valve/set", number.to_string().as_bytes());
    }
    fill_store(&gateway);
    expect_commands(&gateway, "valve", "valve/set");
    expect_ledger(&gateway, &[]);
}

#[test]
fn a_loss_just_before_a_kill_is_counted_or_is_a_gap() {
    let dir = scratch();
    let start = || Setup::on(dir.path()).config(SMALL_STORE).start();
    let gateway = start();
    absent_subscriber(&gateway, "viewer", "bulk/#");
    publish(&gateway, "bulk/first", 1);
    // By then the log has the session's own position.
    std::thread::sleep(std::time::Duration::from_secs(3));
    fill_store(&gateway);
    gateway.kill9();

    let gateway = start();
    settle(&gateway);
    let left = sessions(&gateway)["viewer"]["waiting"].as_u64().unwrap();
    eventually("the ledger has the loss", SOON, || {
        let counts = counts(&status(&gateway), |_, _| true);
        let counted = counts.get("overwritten_unread").unwrap_or(&0);
        (counted + left >= 91 || counts.contains_key("subscriber_gap")).then_some(())
    });
}

#[test]
fn each_gateway_of_a_pair_keeps_the_commands_for_the_sessions_of_the_other() {
    let network = Network::new();
    let (leader, follower) = network.pair(SMALL_STORE);
    absent_subscriber(&leader, "valve", "valve/set");
    absent_subscriber(&follower, "pump", "pump/set");
    absent_subscriber(&follower, "viewer", "bulk/#");
    send_commands_and_pictures(&leader, &["valve/set", "pump/set"]);
    settle(&follower);
    expect_pictures_delivered_or_counted(&follower, &leader);
    expect_commands(&follower, "valve", "valve/set");
    expect_commands(&leader, "pump", "pump/set");
}
