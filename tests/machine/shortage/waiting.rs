//! Messages that wait for absent clients stay, and the history behind them in their topic goes.

use test_support::gateway::ask_on;
use test_support::scratch;
use test_support::sensor::{KEY_HEX, Sensor};

use super::*;

fn command(gateway: &Gateway, topic: &str, payload: &[u8]) {
    (gateway.connect(&Hello::v3("app"))).publish_acked(topic, payload);
}

fn expect_commands(gateway: &Gateway, session: &Hello) {
    let mut valve = gateway.connect(session);
    valve.expect_message("valve", b"OPEN", false);
    valve.expect_message("valve", b"CLOSE", false);
}

#[test]
fn commands_for_absent_clients_hold_only_their_own_space() {
    let disk = SmallDisk::card(192);
    let setup = setup(&disk, "").args(&["--device", "127.0.0.1:0"]);
    let mut gateway = setup.start();
    let (valve, worker) = (
        Hello::v3("valve").persistent(),
        Hello::v3("worker").persistent(),
    );
    gateway.subscriber(&valve, "valve", 1).disconnect();
    gateway.subscriber(&worker, "$share/w/jobs", 1).disconnect();
    gateway.ask(&["device", "add", "press", "--key", KEY_HEX]);
    let mut press = Sensor::new("press");
    press.client.subscribe("dev/press/set").unwrap();
    press.drive_until(gateway.device(), |it| it.client.is_open());
    press.cut();
    command(&gateway, "valve", b"OPEN");
    command(&gateway, "jobs", b"paint");
    store(&gateway, 0..HISTORY / 2);
    command(&gateway, "valve", b"CLOSE");
    command(&gateway, "dev/press/set", b"stop");
    store(&gateway, HISTORY / 2..HISTORY);
    disk.fill_up_to(30 << 20);

    let mut end = HISTORY;
    for _ in 0..2 {
        store(&gateway, end..end + HISTORY);
        end += HISTORY;
        assert!(oldest(&gateway, end) > end - HISTORY);
        wait_until("the alarm names the session", SOON, || {
            let alarm = gateway.alarm("storage.shortage");
            alarm.is_some_and(|it| it.to_string().contains("wait for the client valve"))
        });
        gateway.kill9();
        gateway = setup.start();
    }

    let folder = scratch();
    let (file, copy) = (folder.path().join("backup"), folder.path().join("data"));
    gateway.ask(&["backup", file.to_str().unwrap()]);
    ask_on(&copy, &["restore", file.to_str().unwrap()]);
    expect_commands(&Gateway::start(&copy), &valve);

    expect_commands(&gateway, &valve);
    (gateway.connect(&worker)).expect_message("jobs", b"paint", false);
    let mut got = Vec::new();
    press.drive_until(gateway.device(), |it| {
        got.extend(it.client.command().map(|it| it.payload.to_vec()));
        !got.is_empty()
    });
    assert_eq!(got, [b"stop"]);
    assert_only_history_was_dropped(&gateway);
}

#[test]
fn a_command_that_central_has_still_waits_for_its_client() {
    let (disk, central) = (SmallDisk::card(192), Gateway::fresh());
    let setup = setup(&disk, "").central(&central.kafka_address().to_string());
    let gateway = setup.start();
    let valve = Hello::v3("valve").persistent();
    gateway.subscriber(&valve, "valve", 1).disconnect();
    command(&gateway, "valve", b"OPEN");
    command(&gateway, "valve", b"CLOSE");
    store(&gateway, 0..HISTORY / 2);
    gateway.command("uplink flush central");
    disk.fill_up_to(30 << 20);
    wait_until("history goes", SOON, || gateway.log("mqtt")[0].offset > 2);
    expect_commands(&gateway, &valve);
    assert_eq!(gateway.status()["ledger"]["entries"], serde_json::json!([]));
}
