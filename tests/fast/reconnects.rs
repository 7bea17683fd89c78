//! Clients whose connections follow each other closely.

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Hello, publish};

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
