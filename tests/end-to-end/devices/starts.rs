//! Commands and retained messages for a device that loses its RAM again and again.

use test_support::scratch;
use test_support::sensor::Sensor;

use super::{add, obey, start, texts};

fn switch_on(wants_retained: bool) -> Sensor<'static> {
    let mut sensor = Sensor::new("press-7");
    sensor.client.subscribe("dev/press-7/#").unwrap();
    if wants_retained {
        sensor.client.request_retained();
    }
    sensor
}

#[test]
fn a_device_that_sleeps_runs_each_command_once() {
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    switch_on(false).drive_until(address, |sensor| sensor.client.is_open());
    for text in texts(3) {
        gateway.ask(&["publish", "dev/press-7/set", &text]);
    }
    for text in texts(3) {
        let mut sensor = switch_on(false);
        sensor.drive_until(address, |sensor| sensor.client.command().is_some());
        sensor.client.finish();
        sensor.drive(address);
        assert_eq!(obey(&mut sensor, address, 1), [text]);
        sensor.drive_until(address, |sensor| sensor.client.is_idle());
        sensor.drive_until(address, |_| {
            gateway.json("device list")[0]["connected"] == false
        });
    }
}

#[test]
fn a_device_that_asks_gets_the_retained_messages_once_at_each_start() {
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    gateway.command(&format!(
        "publish --retain dev/press-7/large {}",
        "x".repeat(300)
    ));
    gateway.command("publish --retain dev/press-7/mode eco");
    gateway.command("publish --retain dev/press-7/setpoint 21");
    gateway.command("publish --retain dev/press-8/setpoint foreign");
    let expect_no_more = |sensor: &mut Sensor| {
        sensor.drive_until(address, |sensor| sensor.client.is_open());
        gateway.command("publish dev/press-7/set live");
        assert_eq!(confirm(sensor, address), "live");
    };
    expect_no_more(&mut switch_on(false));
    for _ in 0..2 {
        let mut sensor = switch_on(true);
        sensor.client.subscribe("dev/press-8/#").unwrap();
        assert_eq!(confirm(&mut sensor, address), "eco");
        assert_eq!(confirm(&mut sensor, address), "21");
        expect_no_more(&mut sensor);
    }

    // The gateway dies before GOT of a retained message, whose id must not cost a command.
    let mut sensor = switch_on(true);
    assert_eq!(obey(&mut sensor, address, 1), ["eco"]);
    gateway.command("publish --retain dev/press-7/setpoint 22");
    gateway.command("publish --retain dev/press-7/setpoint 23");
    gateway.kill9();
    let (_gateway, address) = start(dir.path());
    assert_eq!(obey(&mut sensor, address, 3), ["22", "23", "eco"]);
}

/// Confirms the next command by a new session, and returns its payload.
fn confirm(sensor: &mut Sensor, address: std::net::SocketAddr) -> String {
    sensor.drive_until(address, |sensor| sensor.client.command().is_some());
    let payload = sensor.client.command().unwrap().payload.to_vec();
    sensor.client.confirm_command();
    sensor.drive_until(address, |sensor| sensor.client.is_confirmed());
    String::from_utf8(payload).unwrap()
}
