//! Readers of a log that grows too slowly to fill a slice, or to push anything out of memory.

use std::time::Duration;

use kafka_wire::{Compression, Record};
use test_support::clock::{Clocks, DAY, HOUR};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Hello, SOON};
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::{needs_uptime, scratch, wait_until};

const MINUTE: Duration = Duration::from_secs(60);
const YEAR_MS: i64 = 365 * 86_400_000;

/// A gateway with the compacted topic `states`, which is swept every five minutes.
struct Quiet {
    gateway: Gateway,
    clocks: Clocks,
    _dir: tempfile::TempDir,
}

impl Quiet {
    fn new(settings: &str) -> Quiet {
        let dir = scratch();
        let clocks = Clocks::up_for(&dir.path().join("clocks"), DAY);
        let gateway = Setup::fresh().clock(&clocks).start();
        let compacted = "cleanup.policy=compact max.compaction.lag.ms=1000 segment.ms=1000";
        gateway.command(&format!("topic create states {compacted} {settings}"));
        Quiet {
            gateway,
            clocks,
            _dir: dir,
        }
    }

    fn put(&self, key: &'static str, value: Option<&'static str>, timestamp_ms: i64) {
        let record = Record {
            timestamp_ms,
            key: Some(key.into()),
            value: value.map(Into::into),
            ..record("")
        };
        let batch = batch_of(Compression::None, &[record]);
        self.gateway.kafka().produce("states", &batch).unwrap();
    }

    /// Lets a sweep begin and end, while records of another key come.
    fn sweep_after(&self, time: Duration) {
        for time in [time, MINUTE] {
            self.clocks.pass(time);
            std::thread::sleep(Duration::from_millis(1500));
            self.put("other", Some("1"), self.clocks.true_ms());
            std::thread::sleep(Duration::from_millis(1500));
        }
    }

    /// Waits for the work of a sweep. A gateway on busy cores may miss one between two steps of its
    /// clock, and then gets another period. The simulation checks that none is missed otherwise.
    fn until(&self, what: &str, period: Duration, is_done: impl Fn() -> bool) {
        for _ in 0..3 {
            std::thread::sleep(Duration::from_millis(1500));
            if is_done() {
                return;
            }
            self.sweep_after(period);
        }
        wait_until(what, SOON, is_done);
    }

    /// Waits until a reader gets these offsets, apart from those of the other key.
    fn expect(&self, offsets: &[i64]) {
        self.until(&format!("only {offsets:?}"), 5 * MINUTE, || {
            let log = self.gateway.log("states").into_iter();
            let found = log.filter(|one| one.key != "other").map(|one| one.offset);
            found.eq(offsets.iter().copied())
        });
    }
}

#[test]
fn a_value_and_then_its_tombstone_go_within_minutes() {
    needs_uptime!();
    let quiet = Quiet::new("delete.retention.ms=1000");
    quiet.put("a", Some("1"), quiet.clocks.true_ms());
    quiet.put("a", None, quiet.clocks.true_ms());
    quiet.put("other", Some("1"), quiet.clocks.true_ms());
    quiet.sweep_after(5 * MINUTE);
    quiet.expect(&[1]);
    quiet.sweep_after(4 * MINUTE);
    quiet.expect(&[]);
}

#[test]
fn a_tombstone_stays_for_a_day_whatever_its_timestamp_and_the_date_say() {
    needs_uptime!();
    let quiet = Quiet::new("");
    let now_ms = quiet.clocks.true_ms();
    for (key, timestamp_ms) in [
        ("1970", 5000),
        ("right", now_ms),
        ("ahead", now_ms + 20 * YEAR_MS),
    ] {
        quiet.put(key, None, timestamp_ms);
    }
    quiet.put("b", Some("1"), now_ms);
    quiet.put("b", Some("2"), now_ms);
    quiet.clocks.step(10 * YEAR_MS);
    quiet.sweep_after(HOUR);
    quiet.expect(&[0, 1, 2, 4]);
    quiet.clocks.set_right();
    quiet.sweep_after(DAY);
    quiet.expect(&[4]);
}

#[test]
fn the_least_lag_counts_from_the_arrival_also_without_a_date() {
    needs_uptime!();
    let quiet = Quiet::new("min.compaction.lag.ms=7200000");
    quiet.clocks.step(-quiet.clocks.true_ms());
    quiet.put("a", Some("1"), 5000);
    quiet.put("a", Some("2"), 5000);
    quiet.sweep_after(HOUR);
    quiet.expect(&[0, 1]);
    quiet.sweep_after(2 * HOUR);
    quiet.expect(&[1]);
}

#[test]
fn a_session_gets_no_message_that_has_expired_and_left_the_disk() {
    needs_uptime!();
    let quiet = Quiet::new("");
    let gateway = &quiet.gateway;
    let hello = Hello::v3("historian").persistent();
    gateway.subscriber(&hello, "data", 1).leave();
    gateway.command("topic set mqtt retention.ms=60000");
    let send = |payload| {
        gateway
            .connect(&Hello::v3("sensor"))
            .publish_acked("data", payload)
    };
    send(b"old");
    quiet.sweep_after(HOUR);
    quiet.sweep_after(12 * HOUR);
    quiet.until("a line in the ledger", 12 * HOUR, || {
        gateway.status()["ledger"]["entries"][0].is_object()
    });
    gateway.expect_counted("removed_unread", 1);
    send(b"new");
    assert_eq!(gateway.connect(&hello).receive().1, b"new");
}
