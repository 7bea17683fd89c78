//! The keep-alive and the filters of a device's session.

use std::path::Path;
use std::time::Duration;

use firmware_client::Event;
use test_support::clock::{Clocks, DAY};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::SOON;
use test_support::sensor::Sensor;
use test_support::{needs_uptime, scratch, wait_until};

use super::{add, obey, start};

#[test]
fn a_device_with_a_long_keep_alive_gets_its_command_after_minutes_of_silence() {
    needs_uptime!();
    let folder = scratch();
    let clocks = Clocks::up_for(&folder.path().join("clocks"), DAY);
    let setup = Setup::on(&folder.path().join("data")).clock(&clocks);
    let gateway = setup.args(&["--device", "127.0.0.1:0"]).start();
    let mut patient = Sensor::new("patient");
    patient.client.set_keep_alive(300);
    patient.client.subscribe("dev/patient/set").unwrap();
    let mut usual = Sensor::new("usual");
    for (name, sensor) in [("patient", &mut patient), ("usual", &mut usual)] {
        add(&gateway, name);
        sensor.drive_until(gateway.device(), |sensor| sensor.client.is_open());
    }
    clocks.pass(Duration::from_secs(100));
    let is_connected = |at: usize| gateway.json("device list")[at]["connected"] == true;
    wait_until("the usual session ends", SOON, || !is_connected(1));
    assert!(is_connected(0));
    gateway.command("publish dev/patient/set open");
    assert_eq!(obey(&mut patient, gateway.device(), 1), ["open"]);
    assert_eq!(patient.events, [Event::Opened { refused_filters: 0 }]);
}

#[test]
fn a_filter_takes_effect_in_the_middle_of_a_session_or_is_named_in_the_log() {
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    gateway.command("publish --retain dev/press-7/mode eco");
    let mut sensor = Sensor::new("press-7");
    sensor.client.request_retained();
    sensor.client.subscribe("dev/press-7/set").unwrap();
    sensor.drive_until(address, |sensor| sensor.client.is_open());

    sensor.client.subscribe("dev/press-7/mode").unwrap();
    sensor.client.subscribe("dev/press-8/#").unwrap();
    assert_eq!(obey(&mut sensor, address, 1), ["eco"]);
    gateway.command("publish dev/press-7/mode boost");
    assert_eq!(obey(&mut sensor, address, 1), ["boost"]);
    let opened = Event::Opened { refused_filters: 4 };
    assert_eq!(sensor.events.last(), Some(&opened));
    let warning = r#"device press-7 may not subscribe to "dev/press-8/#", only to dev/press-7/#"#;
    gateway.wait_for_line(warning, SOON);
}

const SET: &str = "dev/press-7/set";
const MODE: &str = "dev/press-7/mode";

/// The device after a reset, in a session with these filters.
fn started(gateway: &Gateway, filters: &[&'static str]) -> Sensor<'static> {
    let mut sensor = Sensor::new("press-7");
    for filter in filters {
        sensor.client.subscribe(filter).unwrap();
    }
    sensor.drive_until(gateway.device(), |sensor| sensor.client.is_open());
    sensor
}

/// A gateway at which the command `open` waits on `SET`, and behind it `eco` on `MODE`.
fn with_two_commands(dir: &Path) -> Gateway {
    let (gateway, _) = start(dir);
    add(&gateway, "press-7");
    started(&gateway, &[SET, MODE]);
    gateway.ask(&["publish", SET, "open"]);
    gateway.ask(&["publish", MODE, "eco"]);
    gateway
}

#[test]
fn commands_wait_for_firmware_that_subscribes_in_an_open_session() {
    for early in [&[][..], &[MODE]] {
        let dir = scratch();
        let gateway = with_two_commands(dir.path());
        let mut sensor = started(&gateway, early);
        gateway.ask(&["publish", SET, "shut"]);
        gateway.kill9();
        let (gateway, address) = start(dir.path());
        sensor.cut();
        sensor.drive(address);
        sensor.drive_until(address, |sensor| sensor.client.is_open());
        sensor.client.subscribe(SET).unwrap();
        sensor.client.subscribe(MODE).unwrap();
        assert_eq!(obey(&mut sensor, address, 3), ["open", "eco", "shut"]);
        gateway.expect_counted("unsubscribed", 0);
    }
}

#[test]
fn a_filter_that_new_firmware_lacks_holds_up_other_commands_for_one_wake() {
    let dir = scratch();
    let gateway = with_two_commands(dir.path());
    let mut sensor = started(&gateway, &[MODE]);
    sensor.client.finish();
    sensor.drive_until(gateway.device(), |sensor| sensor.client.is_idle());
    let is_away = || gateway.json("device list")[0]["connected"] == false;
    wait_until("the device sleeps", SOON, is_away);

    let mut sensor = started(&gateway, &[MODE]);
    gateway.expect_counted("unsubscribed", 1);
    assert_eq!(obey(&mut sensor, gateway.device(), 1), ["eco"]);
    sensor.client.subscribe(SET).unwrap();
    sensor.drive_until(gateway.device(), |sensor| sensor.client.is_open());
    gateway.ask(&["publish", SET, "shut"]);
    assert_eq!(obey(&mut sensor, gateway.device(), 1), ["shut"]);
}

#[test]
fn a_filter_that_new_firmware_lacks_is_given_up_in_a_session_that_stays_open() {
    needs_uptime!();
    let folder = scratch();
    let clocks = Clocks::up_for(&folder.path().join("clocks"), DAY);
    let setup = Setup::on(&folder.path().join("data")).clock(&clocks);
    let gateway = setup.args(&["--device", "127.0.0.1:0"]).start();
    add(&gateway, "press-7");
    started(&gateway, &[SET, MODE]);
    gateway.ask(&["publish", SET, "open"]);
    gateway.ask(&["publish", MODE, "eco"]);
    let mut sensor = Sensor::new("press-7");
    sensor.client.set_keep_alive(u16::MAX);
    sensor.client.subscribe(MODE).unwrap();
    sensor.drive_until(gateway.device(), |sensor| {
        clocks.pass(Duration::from_millis(
            u64::from(sensor.client.is_open()) * 100,
        ));
        sensor.client.command().is_some()
    });
    assert_eq!(obey(&mut sensor, gateway.device(), 1), ["eco"]);
    assert_eq!(sensor.events, [Event::Opened { refused_filters: 0 }]);
    gateway.expect_counted("unsubscribed", 1);
}

#[test]
fn retained_messages_do_not_wait_for_a_filter_that_the_firmware_lacks() {
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    gateway.ask(&["publish", "--retain", MODE, "eco"]);
    started(&gateway, &[SET, MODE]);
    gateway.ask(&["publish", SET, "open"]);
    let mut sensor = Sensor::new("press-7");
    sensor.client.request_retained();
    sensor.client.subscribe(MODE).unwrap();
    assert_eq!(obey(&mut sensor, address, 1), ["eco"]);
    sensor.client.subscribe(SET).unwrap();
    assert_eq!(obey(&mut sensor, address, 2), ["open", "eco"]);
}
