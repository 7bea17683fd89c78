//! The keep-alive and the filters of a device's session.

use std::time::Duration;

use firmware_client::Event;
use test_support::clock::{Clocks, DAY};
use test_support::gateway::Setup;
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
