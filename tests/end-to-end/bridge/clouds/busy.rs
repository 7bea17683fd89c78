//! Brokers that say "not now", each in its own way, and one that retains nothing.

use std::time::Duration;

use test_support::bridged::{OUT, Upstream, dead_letters, publish_numbers, publisher};
use test_support::gateway::{Gateway, Setup};
use test_support::process::TIMEOUT;
use test_support::relay::Relay;
use test_support::wait_until;

use crate::bridge::stand_in::{LENIENT, Record, Service, StandIn, Verdict};

const HUB: &str = "profile = \"azure-iot-hub\"\n";

/// A gateway whose link to a stand-in is down at first, so that it can get a backlog.
struct Trial {
    stand_in: StandIn,
    relay: Relay,
    gateway: Gateway,
}

impl Trial {
    fn start(keys: &str, judges: fn(&Record, bool) -> Verdict) -> Trial {
        let stand_in = StandIn::start(Service { judges, ..LENIENT }, None);
        let version = if keys == HUB { "3.1.1" } else { "5" };
        let (relay, uplink) = Upstream::at(stand_in.address, version).relay();
        relay.take_down();
        let gateway = Setup::fresh()
            .config(&format!("{uplink}{keys}{OUT}"))
            .start();
        Trial {
            stand_in,
            relay,
            gateway,
        }
    }

    /// Sends a backlog of so many numbers. All must arrive in their order, perhaps with repeats.
    fn drain(&self, count: usize) {
        publish_numbers(self.gateway.mqtt(), "plant/count", 0..count, 0);
        self.relay.bring_up();
        let step = |next: usize, it: &String| next + usize::from(*it == next.to_string());
        wait_until("all numbers", TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(300));
            let arrived = self.stand_in.record().payloads("count");
            assert_eq!(dead_letters(&self.gateway, 0), []);
            arrived.iter().fold(0, step) == count
        });
        assert_eq!(self.stand_in.record().broken_rules, [""; 0]);
    }
}

/// True for three seconds from the sixth message on.
fn is_overloaded(record: &Record) -> bool {
    let first = record.refusals.first();
    record.messages.len() >= 5 && first.is_none_or(|at| at.elapsed().as_secs() < 3)
}

/// The messages of the last second, with or without the retain flag.
fn lately(record: &Record, retain: bool) -> usize {
    let taken = record.taken.iter().filter(|it| it.1 == retain);
    taken.filter(|it| it.0.elapsed().as_secs() < 1).count()
}

#[test]
fn an_overloaded_vernemq_gets_every_message() {
    let trial = Trial::start("", |record, _| match is_overloaded(record) {
        true => Verdict::Refuse(0x83),
        false => Verdict::Take,
    });
    trial.drain(12);
}

/// azure-iot-sdk-python#735: the hub throttles by closing the connection.
#[test]
fn a_throttling_iot_hub_gets_every_message() {
    let trial = Trial::start(HUB, |record, _| match is_overloaded(record) {
        true => Verdict::Close,
        false => Verdict::Take,
    });
    trial.drain(12);
}

#[test]
fn the_rate_limit_of_thingsboard_costs_no_message_and_few_connections() {
    let trial = Trial::start("", |record, _| match lately(record, false) {
        0..3 => Verdict::Take,
        _ => Verdict::Refuse(0x83),
    });
    trial.drain(24);
    let connections = trial.relay.connections();
    assert!(connections < 24, "{connections} connections");
}

/// EMQX judges each message alone, so a later one can pass the one that it has refused.
#[test]
fn after_a_quota_the_newer_value_is_retained() {
    let trial = Trial::start("", |record, _| match record.refusals.len() {
        0 => Verdict::Refuse(0x97),
        _ => Verdict::Take,
    });
    let mut device = publisher(trial.gateway.mqtt());
    device.retain_acked("plant/door", b"open");
    device.retain_acked("plant/door", b"shut");
    trial.relay.bring_up();
    let has_open = |it: &Record| it.payloads("door").contains(&"open".to_owned());
    trial.stand_in.wait_for("the refused message", has_open);
    trial.drain(1);
    assert_eq!(
        trial.stand_in.record().retained["north/plant/door"],
        b"shut"
    );
}

#[test]
fn iot_hub_gets_a_retained_message_as_one_event() {
    let trial = Trial::start(HUB, |_, _| Verdict::Take);
    publisher(trial.gateway.mqtt()).retain_acked("plant/alarm", b"fire");
    for count in 1..=3 {
        trial.drain(count);
        // Retained messages would follow the backlog.
        std::thread::sleep(Duration::from_millis(500));
        wait_until("the PUBACKs", TIMEOUT, || {
            trial.gateway.status()["uplinks"][0]["waiting"] == 0
        });
        trial.relay.take_down();
    }
    assert_eq!(trial.stand_in.record().payloads("alarm"), ["fire"]);
}

/// AWS IoT Core takes one retained message a second for each topic.
#[test]
fn a_retained_backlog_does_not_slow_other_topics_at_aws() {
    let trial = Trial::start("profile = \"aws-iot\"\n", |record, retain| {
        match retain && lately(record, true) > 0 {
            true => Verdict::Refuse(0x97),
            false => Verdict::Take,
        }
    });
    let mut device = publisher(trial.gateway.mqtt());
    for level in 0..20 {
        device.retain_acked("plant/level", level.to_string().as_bytes());
    }
    trial.drain(300);
    trial.stand_in.wait_for("the newest value", |it| {
        it.retained
            .get("north/plant/level")
            .is_some_and(|it| it == b"19")
    });
    let record = trial.stand_in.record();
    let levels = record.payloads("level");
    assert!(
        (0..20).all(|it| levels.contains(&it.to_string())),
        "{levels:?}"
    );
    assert!(
        record.refusals.len() < 5,
        "{} refusals",
        record.refusals.len()
    );
}
