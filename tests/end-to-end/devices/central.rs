//! A device that sleeps, and keeps each reading until central has it.

use std::time::Duration;

use firmware_client::{Event, Level};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::AGREED;
use test_support::mqtt::Hello;
use test_support::relay::{Link, Relay};
use test_support::sensor::Sensor;
use test_support::{reserved_address, scratch, wait_until};

use super::add;

/// Sends a reading and hangs up. Returns the numbers of the readings that central has got.
fn wake(sensor: &mut Sensor, gateway: &Gateway, reading: &str) -> Vec<u32> {
    let topic = firmware_client::client::Topic::by_id(0);
    let now_ms = sensor.now_ms();
    let client = &mut sensor.client;
    let queued = client.publish(topic, b"", reading.as_bytes(), Level::Central, now_ms);
    queued.unwrap();
    client.finish();
    sensor.drive_until(gateway.device(), |sensor| sensor.client.is_idle());
    sensor.cut();
    let reached = sensor.events.drain(..).filter_map(|event| match event {
        Event::Reached(number, Level::Central) => Some(number),
        _ => None,
    });
    reached.collect()
}

/// At each wake, central lacks a message of another client in the same partition.
#[test]
fn a_device_that_sleeps_waits_only_for_its_own_readings() {
    let dir = scratch();
    let address = reserved_address();
    let listener = format!("[[kafka.listener]]\naddress = '127.0.0.1:0'\nadvertised = '{address}'");
    let central = Setup::fresh().config(&listener).start();
    let uplink = Relay::start(address, central.kafka_address(), Link::Far(Duration::ZERO));
    let setup = Setup::on(dir.path()).args(&["--device", "127.0.0.1:0"]);
    let setup = setup.config("[central]\nlinger_ms = 0\ndrain_jitter_s = 0");
    let setup = setup.central(&address.to_string());
    let mut gateway = setup.start();
    add(&gateway, "press-7");
    let mut sensor = Sensor::new("press-7");
    sensor.client.topic("dev/press-7/litres").unwrap();
    let forward_all_but_one = |gateway: &Gateway| {
        uplink.bring_up();
        wait_until("central has everything", AGREED, || {
            gateway.status()["forward"]["waiting"] == 0
        });
        uplink.take_down();
        let mut other = gateway.connect(&Hello::v5("other"));
        other.publish_acked("hall/temperature", b"21.5");
    };
    uplink.take_down();
    assert_eq!(wake(&mut sensor, &gateway, "0"), [0; 0]);
    assert_eq!(wake(&mut sensor, &gateway, "1"), [0; 0]);
    forward_all_but_one(&gateway);
    assert_eq!(wake(&mut sensor, &gateway, "2"), [0, 1]);
    assert_eq!(wake(&mut sensor, &gateway, "3"), [0; 0]);

    // A restart forgets the offsets, which costs one more wake.
    gateway.kill9();
    gateway = setup.start();
    assert_eq!(wake(&mut sensor, &gateway, "4"), [0; 0]);
    forward_all_but_one(&gateway);
    assert_eq!(wake(&mut sensor, &gateway, "5"), [2, 3, 4]);
}
