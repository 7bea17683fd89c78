//! An `out` line with `age_s_max` sends no old command. The tests move the gateway's clocks.

use std::time::Duration;

use kafka_wire::{Compression, Header};

use test_support::bridged::{Subscriber, Upstream, publisher, retained};
use test_support::clock::{Clocks, DAY, HOUR, wall_ms};
use test_support::gateway::{Gateway, Setup};
use test_support::process::TIMEOUT;
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::relay::Relay;
use test_support::{needs_uptime, scratch, wait_until};

/// `set/#` and `cmd/#` have commands, and all other topics have readings.
const LINES: &str = "[[uplink.out]]\nfilter = 'set/#'\nage_s_max = 600\n\
                     [[uplink.out]]\nfilter = 'cmd/#'\nqos0_age_s_max = 600\n[[uplink.out]]\n";
const DAY_MS: i64 = DAY.as_millis() as i64;

/// A gateway whose link is down, and a subscriber to everything upstream.
struct Outage {
    gateway: Gateway,
    setup: Setup,
    clock: Clocks,
    relay: Relay,
    there: Subscriber,
    upstream: Gateway,
    _dir: tempfile::TempDir,
}

impl Outage {
    /// `keys` are further keys of the uplink.
    fn begin(keys: &str) -> Outage {
        let (dir, upstream) = (scratch(), Gateway::fresh());
        let clock = Clocks::up_for(&dir.path().join("clock"), 30 * DAY);
        let (relay, uplink) = Upstream::at(upstream.mqtt(), "5").relay();
        let setup = Setup::on(&dir.path().join("data")).clock(&clock);
        let setup = setup.config(&format!("{uplink}{keys}\n{LINES}"));
        let mut outage = Outage {
            there: Subscriber::new(upstream.mqtt(), &["#"]),
            gateway: setup.start(),
            setup,
            clock,
            relay,
            upstream,
            _dir: dir,
        };
        assert_eq!(outage.end(), [""; 0]);
        outage
    }

    fn publish(&self, topic: &str, payload: &str) {
        publisher(self.gateway.mqtt()).publish_acked(topic, payload.as_bytes());
    }

    /// Waits until the uplink has seen so many messages, and lets an hour pass.
    fn pass_an_hour(&self, waiting: u64) {
        self.await_waiting(waiting);
        // The status can show a message a moment before the uplink's task has run.
        std::thread::sleep(Duration::from_millis(500));
        self.clock.pass(HOUR);
    }

    fn await_waiting(&self, count: u64) {
        wait_until(&format!("{count} messages wait"), TIMEOUT, || {
            self.gateway.status()["uplinks"][0]["waiting"] == count
        });
    }

    /// Returns what arrives once the link is back, and then takes the link down again.
    fn end(&mut self) -> Vec<String> {
        self.relay.bring_up();
        let marker = fastrand::u64(..).to_string();
        self.publish("set/marker", &marker);
        let mut arrived = self.there.until(&format!("set/marker {marker}"));
        // A kill can undo the uplink's last progress, so that it repeats an earlier marker.
        arrived.retain(|message| !message.starts_with("set/marker"));
        self.await_waiting(0);
        self.relay.take_down();
        arrived
    }

    /// Cuts the power for so long. The machine then boots with a date that is wrong by `error_ms`.
    fn cut_power(mut self, off: Duration, error_ms: i64) -> Outage {
        self.gateway.kill9();
        self.clock.reboot_after(off);
        self.clock.step(error_ms);
        self.gateway = self.setup.start();
        self
    }
}

#[test]
fn a_limit_for_qos_0_lets_older_messages_with_qos_1_pass() {
    needs_uptime!();
    let mut outage = Outage::begin("");
    let mut device = publisher(outage.gateway.mqtt());
    for topic in ["cmd/lamp", "set/power", "temp"] {
        device.publish(topic, b"0", 0, false);
    }
    device.publish_acked("cmd/lamp", b"1");
    outage.pass_an_hour(4);
    assert_eq!(outage.end(), ["temp 0", "cmd/lamp 1"]);
    outage.gateway.expect_counted("expired", 2);
}

#[test]
fn old_commands_are_counted_but_readings_and_the_newest_retained_values_are_sent() {
    needs_uptime!();
    let mut outage = Outage::begin("");
    let mut device = publisher(outage.gateway.mqtt());
    device.retain_acked("set/limit", b"5");
    assert_eq!(outage.end(), ["set/limit 5 (retained)"]);
    outage.publish("set/power", "old");
    outage.publish("temp", "20");
    for (topic, payload) in [("mode", "a"), ("limit", "6"), ("mode", "b"), ("limit", "")] {
        device.retain_acked(&format!("set/{topic}"), payload.as_bytes());
    }
    outage.pass_an_hour(6);
    outage.publish("set/power", "new");
    let expected = [
        "temp 20",
        "set/mode b (retained)",
        "set/limit  (retained)",
        "set/power new",
    ];
    assert_eq!(outage.end(), expected);
    outage.gateway.expect_counted("expired", 3);
    assert_eq!(
        retained(outage.upstream.mqtt(), "set/#"),
        ["set/mode b (retained)"]
    );
}

#[test]
fn the_newest_retained_value_is_also_sent_without_its_flag() {
    needs_uptime!();
    let mut outage = Outage::begin("retain = false");
    let mut device = publisher(outage.gateway.mqtt());
    device.retain_acked("set/mode", b"a");
    device.retain_acked("set/mode", b"b");
    outage.pass_an_hour(2);
    assert_eq!(outage.end(), ["set/mode b"]);
}

#[test]
fn a_command_that_was_in_flight_when_the_link_failed_is_not_repeated_late() {
    needs_uptime!();
    let mut outage = Outage::begin("");
    outage.relay.bring_up();
    outage.publish("temp", "20");
    assert_eq!(outage.there.receive(), "temp 20");
    outage.await_waiting(0);
    outage.relay.cut_silently_after(1);
    outage.publish("set/power", "old");
    wait_until("the link is cut", TIMEOUT, || outage.relay.has_cut());
    outage.relay.take_down();
    outage.pass_an_hour(1);
    assert_eq!(outage.end(), [""; 0]);
    outage.gateway.expect_counted("expired", 1);
}

#[test]
fn neither_a_step_of_the_clock_nor_the_timestamp_of_a_producer_changes_an_age() {
    needs_uptime!();
    let mut outage = Outage::begin("");
    let produce = |outage: &Outage, payload: &'static str, timestamp_ms| {
        let mut record = record(payload);
        record.timestamp_ms = timestamp_ms;
        let (key, value) = ("mqtt.topic".into(), Some("set/power".into()));
        record.headers.push(Header { key, value });
        let batch = batch_of(Compression::None, &[record]);
        outage.gateway.kafka().produce("mqtt", &batch).unwrap();
    };
    outage.publish("set/power", "old");
    produce(&outage, "undated", 0);
    outage.pass_an_hour(2);
    outage.clock.step(-DAY_MS);
    assert_eq!(outage.end(), [""; 0]);

    outage.publish("set/power", "new");
    produce(&outage, "dated early", wall_ms() - 10 * DAY_MS);
    outage.clock.step(DAY_MS);
    assert_eq!(outage.end(), ["set/power new", "set/power dated early"]);
}

#[test]
fn the_time_without_power_counts_and_an_unset_clock_lets_no_earlier_command_pass() {
    needs_uptime!();
    let mut outage = Outage::begin("");
    outage.publish("set/power", "before a short cut");
    outage = outage.cut_power(Duration::from_secs(5), 0);
    assert_eq!(outage.end(), ["set/power before a short cut"]);

    // The first boot knows the date. The others begin in 1970, where the third finds the command
    // of the second only seconds old.
    for has_date in [true, false, false] {
        outage.publish("set/power", "old");
        outage.publish("temp", "20");
        let in_1970_ms = 60_000 - outage.clock.true_ms() - HOUR.as_millis() as i64;
        outage = outage.cut_power(HOUR, if has_date { 0 } else { in_1970_ms });
        outage.publish("set/power", "new");
        let mut arrived = outage.end();
        // The reading of the round before may be repeated.
        arrived.dedup();
        assert_eq!(arrived, ["temp 20", "set/power new"], "{has_date}");
    }
}

#[test]
fn a_resend_skips_old_commands() {
    needs_uptime!();
    let mut outage = Outage::begin("");
    outage.publish("set/power", "old");
    publisher(outage.gateway.mqtt()).retain_acked("set/mode", b"a");
    outage.publish("temp", "20");
    assert_eq!(outage.end().len(), 3);
    outage.pass_an_hour(0);
    outage.relay.bring_up();
    outage.publish("temp", "21");
    assert_eq!(outage.there.receive(), "temp 21");
    outage.await_waiting(0);
    let done = outage.gateway.json("uplink resend up --since 1d");
    assert_eq!(done["skipped"], 3, "{done}");
    let expected = ["set/mode a (retained)", "temp 20", "temp 21"];
    assert_eq!(outage.end(), expected);
}
