//! Commands for a device that has run more of them than the gateway's log records.

use std::path::Path;
use std::process::Command;

use test_support::gateway::Gateway;
use test_support::load::{Load, Plan};
use test_support::mqtt::SOON;
use test_support::process::run;
use test_support::scratch;
use test_support::sensor::Sensor;

use super::{add, obey, start};

fn subscribed(gateway: &Gateway) -> Sensor<'static> {
    add(gateway, "press-7");
    let mut sensor = Sensor::new("press-7");
    sensor.client.subscribe("dev/press-7/set").unwrap();
    sensor.drive_until(gateway.device(), |sensor| sensor.client.is_open());
    sensor
}

/// Publishes commands while other clients publish too.
fn order(gateway: &Gateway, commands: &[&str]) {
    let plan = Plan {
        rate: 200,
        ..Plan::default()
    };
    let others = Load::start(gateway.mqtt(), plan);
    for command in commands {
        others.wait_for(2, SOON);
        gateway.ask(&["publish", "dev/press-7/set", command]);
    }
    others.stop();
}

fn restart(gateway: Gateway, data: &Path) -> Gateway {
    gateway.kill9();
    start(data).0
}

/// Starts a gateway on a copy of its folder, since which its device has run these commands.
fn put_back(folder: &Path, since: &[&str]) -> (Gateway, Sensor<'static>) {
    let (original, copy) = (folder.join("original"), folder.join("copy"));
    let (gateway, _) = start(&original);
    let mut sensor = subscribed(&gateway);
    gateway.stop();
    run(Command::new("cp").arg("-a").args([&original, &copy]));
    let (gateway, address) = start(&original);
    order(&gateway, since);
    assert_eq!(obey(&mut sensor, address, since.len()), since);
    gateway.kill9();
    sensor.cut();
    (start(&copy).0, sensor)
}

#[test]
fn new_commands_arrive_after_an_older_copy_of_the_folder_is_put_back() {
    const NEW: [&str; 3] = ["x", "y", "z"];
    for (since, connects_first, restarts) in [
        (&["a", "b", "c"][..], false, false),
        (&["a", "b", "c"], false, true),
        (&["a"], false, false),
        (&["a"], true, true),
    ] {
        let folder = scratch();
        let (mut gateway, mut sensor) = put_back(folder.path(), since);
        if connects_first {
            sensor.drive(gateway.device());
            sensor.drive_until(gateway.device(), |sensor| sensor.client.is_open());
            sensor.cut();
        }
        order(&gateway, &NEW);
        if restarts {
            gateway = restart(gateway, &folder.path().join("copy"));
        }
        assert_eq!(obey(&mut sensor, gateway.device(), 3), NEW, "{since:?}");
        if since.len() > 1 {
            gateway.wait_for_line("has run 3 commands that this log does not record", SOON);
        }
    }
}

/// `obey` returns before GOT is sent, so the gateway never hears of it.
#[test]
fn no_command_is_repeated_by_crashes_in_a_row() {
    const COMMANDS: [&str; 4] = ["w", "x", "y", "z"];
    let folder = scratch();
    let (mut gateway, mut sensor) = put_back(folder.path(), &["a", "b"]);
    order(&gateway, &COMMANDS);
    for command in COMMANDS {
        assert_eq!(obey(&mut sensor, gateway.device(), 1), [command]);
        sensor.cut();
        gateway = restart(gateway, &folder.path().join("copy"));
    }
}

#[test]
fn the_first_command_after_a_restore_is_not_repeated_by_a_crash() {
    let folder = scratch();
    let [original, restored, backup] = ["old", "new", "b.ebk"].map(|it| folder.path().join(it));
    let (gateway, _) = start(&original);
    let mut sensor = subscribed(&gateway);
    gateway.ask(&["backup", backup.to_str().unwrap()]);
    gateway.kill9();
    sensor.cut();
    test_support::gateway::ask_on(&restored, &["restore", backup.to_str().unwrap()]);
    let (mut gateway, _) = start(&restored);
    order(&gateway, &["x", "y"]);
    for command in ["x", "y"] {
        assert_eq!(obey(&mut sensor, gateway.device(), 1), [command]);
        sensor.cut();
        gateway = restart(gateway, &restored);
    }
}
