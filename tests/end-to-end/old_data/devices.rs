//! Devices of a fixture: their keys, the numbers of their messages, and commands that wait.

use firmware_client::{Client, Device, Event, Ram};

use test_support::gateway::Gateway;
use test_support::sensor::{KEY, KEY_HEX, Sensor};

/// The name of the device, the topic of its messages, and that of its commands.
fn names(round: &str) -> [String; 3] {
    let name = format!("{round}-valve");
    let [state, set] = ["state", "set"].map(|last| format!("dev/{name}/{last}"));
    [name, state, set]
}

/// A device that numbers its messages as at every earlier start, as one with flash does.
fn publish<'a>(gateway: &Gateway, names: &'a [String; 3], count: usize) -> Sensor<'a> {
    let [name, state, set] = names;
    let mut sensor = Sensor::new(name);
    sensor.client = Client::with_outbox(Device { name, key: KEY }, *b"its boot", Ram::new());
    sensor.client.trust_random();
    sensor.client.subscribe(set).unwrap();
    let topic = sensor.client.topic(state).unwrap();
    for number in 0..count {
        sensor.publish(gateway.device(), topic, &number.to_string());
    }
    sensor.drive_until(gateway.device(), |sensor| sensor.client.is_empty());
    sensor
}

pub fn write(gateway: &Gateway, round: &str) {
    let (names, revoked) = (names(round), format!("{round}-revoked"));
    for name in [&names[0], &revoked] {
        gateway.ask(&["device", "add", name, "--key", KEY_HEX]);
    }
    gateway.ask(&["device", "revoke", &revoked]);
    publish(gateway, &names, 3).cut();
    for command in ["open", "close"] {
        gateway.ask(&["publish", &names[2], command]);
    }
}

pub fn check(gateway: &Gateway, round: &str) {
    let names = names(round);
    let mut sensor = publish(gateway, &names, 5);
    let stored = gateway.log("mqtt").into_iter();
    let stored = stored.filter(|record| record.key == names[1]);
    let stored: Vec<String> = stored.map(|record| record.value).collect();
    assert_eq!(stored, ["0", "1", "2", "3", "4"], "three were sent again");

    let mut commands = Vec::new();
    sensor.drive_until(gateway.device(), |sensor| {
        commands.extend(sensor.client.command().map(|it| it.payload.to_vec()));
        sensor.client.command_done();
        commands.len() == 2
    });
    assert_eq!(commands, [&b"open"[..], b"close"]);

    let name = format!("{round}-revoked");
    Sensor::new(&name).drive_until(gateway.device(), |sensor| {
        let is_denied = |event: &Event| matches!(event, Event::Denied(_));
        sensor.events.iter().any(is_denied)
    });
}
