//! Clients whose connections follow each other closely.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, Packet, SOON, publish, subscribe};

#[test]
fn a_sensor_that_reconnects_at_once_loses_no_reading_and_sends_no_will() {
    let limited = Setup::fresh().config("[mqtt]\nmessages_per_s_max = 3\n");
    for gateway in [Gateway::fresh(), limited.start()] {
        let mut display = gateway.subscriber(&Hello::v3("display"), "room/#", 0);
        let hello = Hello::v3("sensor").will("room/status", "dead", 0, false);
        let mut sensor = gateway.connect(&hello);
        for number in 0..100 {
            // The old connection is still busy with these when the new one arrives.
            sensor.send(&publish(4, "debug", b"x", 0, false, 0).repeat(300));
            sensor.publish("room/temp", &[number], 0, false);
            sensor.disconnect();
            sensor = gateway.connect(&hello);
            display.expect_message("room/temp", &[number], false);
        }
    }
}

/// Returns the number in the first message, which stays unacknowledged.
fn first_number(client: &mut Client) -> u32 {
    let Packet::Publish { payload, .. } = client.wait(Packet::is_publish) else {
        unreachable!()
    };
    u32::from_be_bytes(payload.try_into().unwrap())
}

#[test]
fn a_new_subscription_at_qos_2_begins_with_the_same_message_after_a_crash() {
    let setup = Setup::fresh();
    let gateway = setup.start();
    let hellos: Vec<_> = (0..100)
        .map(|it| Hello::v3(&format!("hmi{it}")).persistent())
        .collect();
    let mut clients: Vec<_> = hellos.iter().map(|it| gateway.connect(it)).collect();
    let mut counter = gateway.connect(&Hello::v3("counter"));
    let is_done = Arc::new(AtomicBool::new(false));
    let stop = is_done.clone();
    let flood = std::thread::spawn(move || {
        for number in (0_u32..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            counter.publish("count", &number.to_be_bytes(), 1, false);
            if number >= 32 {
                counter.next(SOON).unwrap();
            }
            std::thread::sleep(Duration::from_micros(100));
        }
    });
    for client in &mut clients {
        client.send(&subscribe(4, 1, &[("count", 2)]));
        std::thread::sleep(Duration::from_millis(2));
    }
    let before: Vec<_> = clients.iter_mut().map(first_number).collect();
    is_done.store(true, Ordering::Relaxed);
    flood.join().unwrap();
    gateway.kill9();
    let gateway = setup.start();
    let resume = |hello| first_number(&mut Client::resume(gateway.mqtt(), hello).0);
    assert_eq!(hellos.iter().map(resume).collect::<Vec<_>>(), before);
}
