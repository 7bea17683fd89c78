//! Gateways whose clocks are wrong, and a real Kafka that has every record with the moment it was
//! taken: one boots in 1970 and gets the time before it finds central, another is three hours ahead
//! while central answers.

use std::time::Duration;

use crate::forwarding::{read_until, versions};
use crate::shared_kafka::shared_kafka;
use test_support::clock::{Clocks, wall_ms};
use test_support::gateway::{Gateway, Setup};
use test_support::kafka::Kafka;
use test_support::mqtt::Hello;
use test_support::{assert_contains, eventually, proved, scratch};

/// How far a stamp may be from the publish: this machine may be busy.
const NEAR_MS: i64 = 2_000;

/// Publishes some messages, one after the other; each payload is the moment it was sent.
fn publish(gateway: &Gateway, count: usize) {
    let mut device = gateway.connect(&Hello::v5("press1"));
    for _ in 0..count {
        device.publish_acked("plant/press1", wall_ms().to_string().as_bytes());
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn records_of_1970_are_in_kafka_with_the_time_they_were_taken() {
    let scratch = scratch();
    let mut kafka = Kafka::start(&scratch.path().join("kafka"), &versions()[0]);
    kafka.kill();
    let clock = Clocks::showing(&scratch.path().join("clock"), 1_000_000);
    let setup = Setup::on(&scratch.path().join("data"))
        .central(&kafka.address())
        .config("[central]\ndrain_jitter_s = 0\n")
        .clock(&clock);
    let gateway = setup.start();
    publish(&gateway, 10);
    gateway.kill9();
    let gateway = setup.start();
    publish(&gateway, 10);
    clock.set_right();
    publish(&gateway, 10);
    kafka.resume();
    let got = read_until(&kafka, "mqtt", 30, Duration::from_secs(60));
    let mut worst_ms = 0;
    for record in &got {
        let sent_ms: i64 = record.payload.parse().unwrap();
        worst_ms = worst_ms.max((record.timestamp_ms - sent_ms).abs());
        assert!(worst_ms < NEAR_MS, "{record:?}");
    }
    let stored = gateway.ask(&["tail", "mqtt", "-n", "1", "--from-beginning", "-e"]);
    assert!(
        stored.contains("1970-01-01"),
        "kept as it was made: {stored}"
    );
    proved!(
        "a boot in 1970, a kill -9, then the right time: {} records in Kafka at most {worst_ms} ms \
         from when they were sent",
        got.len()
    );
}

/// Kafka refuses stamps that are more than an hour ahead: all were dead letters at once.
#[test]
fn records_of_a_clock_that_is_ahead_wait_for_the_right_time() {
    const AHEAD_MS: i64 = 3 * 3_600_000;
    let scratch = scratch();
    let kafka = shared_kafka();
    let clock = Clocks::showing(&scratch.path().join("clock"), wall_ms() + AHEAD_MS);
    let setup = Setup::on(&scratch.path().join("data"))
        .central(&kafka.address())
        .config("[central]\ndrain_jitter_s = 0\nlinger_ms = 50\n")
        .clock(&clock);
    let gateway = setup.start();
    publish(&gateway, 10);
    let alarm = eventually("an alarm names the clock", Duration::from_secs(30), || {
        let alarm = gateway.alarm("clock.refused")?;
        Some(alarm["message"].as_str()?.to_owned())
    });
    assert_contains(&alarm, "central takes none after");
    assert!(gateway.status()["letters"].is_null());
    clock.set_right();
    publish(&gateway, 10);
    let got = read_until(&kafka, "mqtt", 20, Duration::from_secs(60));
    for record in &got {
        let sent_ms: i64 = record.payload.parse().unwrap();
        assert!(
            (record.timestamp_ms - sent_ms).abs() < NEAR_MS,
            "{record:?}"
        );
    }
    let status = gateway.status();
    assert!(status["letters"].is_null(), "{status}");
    proved!(
        "a clock three hours ahead: the records waited, and were in Kafka with the right time once \
         it was set"
    );
}

/// Kafka deletes by the timestamps, and had deleted all of these at its next check.
#[test]
fn a_clock_that_stays_ten_days_behind_loses_nothing_to_retention() {
    let scratch = scratch();
    let often = "log.retention.check.interval.ms=500\nlog.initial.task.delay.ms=0";
    let kafka = Kafka::start_with(&scratch.path().join("kafka"), &versions()[0], often);
    let clock = Clocks::showing(&scratch.path().join("clock"), wall_ms() - 10 * 86_400_000);
    let gateway = Setup::on(&scratch.path().join("data"))
        .central(&kafka.address())
        .config("[central]\ndrain_jitter_s = 0\nlinger_ms = 50\n")
        .clock(&clock)
        .start();
    publish(&gateway, 20);
    read_until(&kafka, "mqtt", 20, Duration::from_secs(60));
    std::thread::sleep(Duration::from_secs(2));
    let kept = kafka.read("mqtt");
    assert_eq!(kept.len(), 20);
    for record in &kept {
        let sent_ms: i64 = record.payload.parse().unwrap();
        assert!((record.timestamp_ms - sent_ms).abs() < 10_000, "{record:?}");
    }
    assert_contains(&gateway.status().to_string(), "behind that of central");
}
