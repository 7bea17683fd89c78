//! Commands for a device with `firmware-client` in a pair.

use test_support::gateway::Gateway;
use test_support::gateways::{Network, by_role, raises};
use test_support::mqtt::Hello;
use test_support::reserved_address;
use test_support::sensor::{KEY_HEX, Sensor};

const SET: &str = "dev/valve/set";

/// Carries out one command, and cuts the line before the gateway hears of that.
fn obey(sensor: &mut Sensor, gateway: &Gateway) -> String {
    sensor.drive_until(gateway.device(), |it| it.client.command().is_some());
    let payload = sensor.client.command().unwrap().payload.to_vec();
    sensor.client.command_done();
    sensor.cut();
    String::from_utf8(payload).unwrap()
}

#[test]
fn a_device_runs_each_command_once_over_moves_and_a_time_without_a_leader() {
    let network = Network::new();
    // A gateway that joins starts again, and has to keep its port.
    let doors = [reserved_address(), reserved_address()].map(|it| it.to_string());
    let start = |number: u8| {
        let door = &doors[usize::from(number) - 1];
        network.setup(number, "").args(&["--device", door]).start()
    };
    let [(number, leader), (_, follower)] = by_role(network.site(start).into());
    leader.ask(&["device", "add", "valve", "--key", KEY_HEX]);
    let mut sensor = Sensor::new("valve");
    sensor.client.subscribe(SET).unwrap();
    let topic = sensor.client.topic("dev/valve/flow").unwrap();
    sensor.drive_until(leader.device(), |it| it.client.is_open());
    sensor.cut();
    for command in ["1", "2", "3", "4"] {
        leader.ask(&["publish", SET, command]);
    }
    assert_eq!(obey(&mut sensor, &leader), "1");
    assert_eq!(obey(&mut sensor, &follower), "2");
    assert_eq!(obey(&mut sensor, &leader), "3");
    assert_eq!(obey(&mut sensor, &follower), "4");

    leader.kill9();
    let mut subscriber = follower.subscriber(&Hello::v5("panel"), SET, 1);
    let mut sender = follower.connect(&Hello::v5("sender"));
    sender.publish_acked(SET, b"close");
    subscriber.expect_message(SET, b"close", false);
    raises(&follower, "site.spooling");
    sensor.publish(follower.device(), topic, "21.5");
    sensor.drive_until(follower.device(), |it| it.client.is_empty());
    let _leader = start(number);
    assert_eq!(obey(&mut sensor, &follower), "close");
}
