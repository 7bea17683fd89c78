//! The state of rules beside a full log, a change of their keys, a wrong clock and a restore.

use std::path::PathBuf;
use std::time::Duration;

use kafka_wire::{Compression, Record};
use serde_json::{Value, json};
use test_support::clock::{Clocks, DAY, HOUR, wall_ms};
use test_support::gateway::{Gateway, Setup, ask_on};
use test_support::gateways::{Network, found, raises};
use test_support::mqtt::Hello;
use test_support::raw_kafka::topics::batch_of;
use test_support::{assert_contains_all, eventually, reserved_address, scratch, wait_until};

const TIME: Duration = Duration::from_secs(60);
const DAY_MS: i64 = 86_400_000;

/// Windows are saved whenever such a log has grown by 384 KiB.
const SMALL: &str = "[storage]\nbytes_max = '12MiB'\nslice_bytes = '1MiB'\ncompression = 'none'\n";
const ROUTES: &str = "[[route]]\nfilter = 'plant/#'\ntopic = 'raw'\nforward = false\n\
                      [[route]]\nfilter = 'yard/#'\ntopic = 'yard'\nforward = false\n";
const DAYS: &str = "[[rule]]\nname = 'days'\nfrom = 'raw'\nto = 'days'\nwindow_s = 86400\n\
                    select = 'sum(payload.kwh) AS kwh'\n";
const CHANGES: &str = "[[rule]]\nname = 'changes'\nfrom = 'raw'\nto = 'changes'\n\
                       select = 'payload.kwh'\ndeadband = { 'payload.kwh' = 0.5 }\n";

/// Of readings with this much padding, 130 are more than a small log takes.
const LARGE: usize = 100_000;

/// A machine whose clock shows one o'clock in the morning, so that no day ends by itself.
struct Machine {
    dir: tempfile::TempDir,
    clocks: Clocks,
}

impl Machine {
    fn with(config: &str) -> Machine {
        let dir = scratch();
        let shown_ms = (wall_ms() / DAY_MS + 1) * DAY_MS + 3_600_000;
        let clocks = Clocks::showing(&dir.path().join("clocks"), shown_ms);
        let machine = Machine { dir, clocks };
        machine.write(config);
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, config: &str) {
        std::fs::write(
            self.path("gateway.toml"),
            format!("{SMALL}{config}{ROUTES}"),
        )
        .unwrap();
    }

    fn reload(&self, gateway: &Gateway, config: &str) {
        self.write(config);
        gateway.command("reload");
    }

    fn setup(&self, data: &str) -> Setup {
        let ports = [
            "--mqtt",
            "127.0.0.1:0",
            "--kafka",
            "127.0.0.1:0",
            "--admin",
            "",
        ];
        let setup = Setup::on(&self.path(data)).file(&self.path("gateway.toml"));
        setup.args(&ports).clock(&self.clocks)
    }

    fn start(&self) -> Gateway {
        self.setup("data").start()
    }
}

/// Whether the gateway takes a reading of 1 kWh with so much padding.
fn takes(gateway: &Gateway, topic: &str, padding: usize) -> bool {
    let mut meter = gateway.connect(&Hello::v5("meter"));
    let payload = format!(r#"{{"kwh":1,"note":"{}"}}"#, "x".repeat(padding));
    let id = meter.publish(topic, payload.as_bytes(), 1, false);
    meter.reason_of(id, TIME).unwrap() < 0x80
}

#[track_caller]
fn publish(gateway: &Gateway, topic: &str, count: usize, padding: usize) {
    for _ in 0..count {
        wait_until("a reading is taken", TIME, || {
            takes(gateway, topic, padding)
        });
    }
}

#[track_caller]
fn await_waiting(gateway: &Gateway, count_max: u64) {
    wait_until("the rules free their input", TIME, || {
        let rules = gateway.json("rule list");
        rules
            .as_array()
            .unwrap()
            .iter()
            .all(|it| it["waiting"].as_u64().unwrap() <= count_max)
    });
}

/// Publishes five readings, of which a window saves some.
#[track_caller]
fn publish_and_save(gateway: &Gateway) {
    publish(gateway, "plant/m1", 5, LARGE);
    await_waiting(gateway, 4);
}

/// The payloads in a topic, once there are at least so many.
#[track_caller]
fn rows(gateway: &Gateway, topic: &str, count: usize) -> Vec<Value> {
    let log = eventually("the rows", TIME, || {
        gateway.log_now(topic).filter(|it| it.len() >= count)
    });
    log.iter().map(|it| it.value.parse().unwrap()).collect()
}

fn kwh(sum: usize) -> Value {
    json!({ "kwh": sum })
}

/// For each row of `days`, whether it is marked as partial.
fn partial(gateway: &Gateway) -> Vec<bool> {
    let headers = gateway.ask(&[
        "tail",
        "days",
        "--from-beginning",
        "-e",
        "--format",
        r"%h\n",
    ]);
    headers
        .lines()
        .map(|it| it.contains("edge-partial"))
        .collect()
}

#[test]
fn a_log_that_refuses_takes_more_than_its_size_within_one_window() {
    let machine = Machine::with(&format!("when_full = 'refuse'\n{DAYS}"));
    let gateway = machine.start();
    publish(&gateway, "plant/m1", 150, LARGE);
    gateway.kill9();
    let gateway = machine.start();
    publish(&gateway, "plant/m1", 10, LARGE);
    machine.clocks.pass(DAY);
    assert_eq!(rows(&gateway, "days", 1), [kwh(160)]);
    assert_eq!(partial(&gateway), [false]);
    assert_eq!(gateway.status()["ledger"]["entries"], json!([]));
}

#[test]
fn rules_work_off_a_backlog_that_has_filled_the_log() {
    let rules = format!("when_full = 'refuse'\n{DAYS}{CHANGES}");
    let machine = Machine::with(&rules);
    let gateway = machine.start();
    publish(&gateway, "yard/m1", 1, 0);
    machine.reload(&gateway, "when_full = 'refuse'\n");
    let taken = (0..200)
        .take_while(|_| takes(&gateway, "plant/m1", LARGE))
        .count();
    assert!(taken < 200);
    machine.clocks.pass(DAY);
    machine.reload(&gateway, &rules);
    assert_eq!(rows(&gateway, "changes", 1), [kwh(1)]);
    assert_eq!(rows(&gateway, "days", 1), [kwh(taken)]);
    publish(&gateway, "plant/m1", 30, LARGE);
}

#[test]
fn a_daily_window_does_not_displace_the_unsent_output_of_another_rule() {
    let machine = Machine::with(&format!("{DAYS}{CHANGES}"));
    let gateway = machine
        .setup("data")
        .central(&reserved_address().to_string())
        .start();
    for _ in 0..8 {
        publish(&gateway, "plant/m1", 20, LARGE);
        await_waiting(&gateway, 20);
    }
    machine.clocks.pass(DAY);
    assert_eq!(rows(&gateway, "days", 1), [kwh(160)]);
    assert_eq!(rows(&gateway, "changes", 1), [kwh(1)]);
    assert_eq!(gateway.status()["ledger"]["entries"], json!([]));
}

#[test]
fn a_window_is_saved_before_other_topics_or_retention_displace_its_input() {
    let machine = Machine::with(DAYS);
    let gateway = machine.start();
    publish(&gateway, "plant/m1", 2, 0);
    let is_saved = || gateway.json("rule list")[0]["waiting"] == 0;
    wait_until("the log's growth saves it", TIME, || {
        takes(&gateway, "yard/m1", LARGE / 4) && is_saved()
    });
    gateway.command("topic set raw retention.ms=36000000");
    publish(&gateway, "plant/m1", 1, 0);
    wait_until("its age saves it", TIME, || {
        std::thread::sleep(Duration::from_secs(1));
        machine.clocks.pass(HOUR);
        is_saved()
    });
    assert!(gateway.values("days").is_empty());
    machine.clocks.pass(DAY);
    assert_eq!(rows(&gateway, "days", 1), [kwh(3)]);
}

#[test]
fn five_thousand_keys_get_one_row_each_also_in_a_window_of_windows() {
    let hours = DAYS.replace("days", "hours").replace("86400", "3600");
    let days = DAYS.replace("'raw'", "'hours'");
    let gateway = Setup::fresh().config(&format!("{hours}{days}")).start();
    let yesterday_ms = (wall_ms() / DAY_MS - 1) * DAY_MS;
    let reading = |at: i64| Record {
        timestamp_ms: yesterday_ms + at / 10_000 * 3_600_000,
        key: Some(format!("{:m>150}", at % 5000).into()),
        value: Some(r#"{"kwh":1}"#.into()),
        headers: Vec::new(),
    };
    let readings = Vec::from_iter((0..20_000).map(reading));
    let mut kafka = gateway.kafka();
    kafka.create("raw", 1, &[]);
    kafka
        .produce("raw", &batch_of(Compression::Lz4, &readings))
        .unwrap();
    for (topic, count, sum) in [("hours", 10_000, 2), ("days", 5000, 4)] {
        await_waiting(&gateway, 0);
        let rows = rows(&gateway, topic, count);
        assert_eq!(rows.len(), count);
        assert!(rows.iter().all(|row| *row == kwh(sum)));
    }
}

/// Starts a gateway whose rule `days` has written one row, and so is known to run.
fn after_one_day(machine: &Machine) -> Gateway {
    let gateway = machine.start();
    publish(&gateway, "plant/m1", 1, 0);
    machine.clocks.pass(DAY);
    rows(&gateway, "days", 1);
    gateway
}

#[test]
fn a_rule_with_another_input_writes_its_open_window_and_begins_as_start_says() {
    for (start, sum) in [("now", 2), ("oldest", 6)] {
        let machine = Machine::with(DAYS);
        let gateway = after_one_day(&machine);
        publish(&gateway, "yard/m1", 4, 0);
        publish(&gateway, "plant/m1", 3, 0);
        let changed = DAYS.replace("'raw'", &format!("'yard'\nstart = '{start}'"));
        machine.reload(&gateway, &changed);
        publish(&gateway, "yard/m1", 2, 0);
        machine.clocks.pass(DAY);
        assert_eq!(rows(&gateway, "days", 3), [1, 3, sum].map(kwh));
        assert_eq!(partial(&gateway), [false, true, false]);

        // A trial that goes back skips nothing.
        publish(&gateway, "plant/m1", 5, 0);
        machine.reload(&gateway, DAYS);
        machine.clocks.pass(DAY);
        assert_eq!(rows(&gateway, "days", 4)[3], kwh(5));
    }
}

#[test]
fn a_saved_window_is_written_when_its_fields_change_or_its_input_is_deleted() {
    let machine = Machine::with(DAYS);
    let gateway = machine.start();
    publish_and_save(&gateway);
    gateway.kill9();
    machine.write(&DAYS.replace("sum(payload.kwh) AS kwh", "last(payload.kwh) AS latest"));
    let gateway = machine.start();
    assert_eq!(rows(&gateway, "days", 1), [kwh(5)]);
    publish_and_save(&gateway);
    gateway.command("topic delete raw --yes");
    publish(&gateway, "plant/m1", 1, 0);
    machine.clocks.pass(DAY);
    assert_eq!(
        rows(&gateway, "days", 3)[1..],
        vec![json!({"latest": 1}); 2]
    );
    assert_eq!(partial(&gateway), [true, true, false]);
}

#[test]
fn a_deadband_begins_anew_for_another_output_and_after_it_was_forgotten() {
    let machine = Machine::with(CHANGES);
    let gateway = machine.start();
    let written = |topic| {
        publish(&gateway, "plant/m1", 2, 0);
        await_waiting(&gateway, 0);
        gateway.values(topic).len()
    };
    assert_eq!(written("changes"), 1);
    machine.reload(&gateway, &CHANGES.replace("0.5", "0.7"));
    assert_eq!(written("changes"), 1);
    machine.reload(&gateway, &CHANGES.replace("to = 'changes'", "to = 'news'"));
    assert_eq!(written("news"), 1);
    machine.reload(&gateway, "");
    gateway.command("rule forget changes");
    machine.reload(&gateway, CHANGES);
    assert_eq!(written("changes"), 2);
}

#[test]
fn rows_have_the_right_date_once_the_clock_is_set() {
    for is_saved in [false, true] {
        let machine = Machine::with(&DAYS.replace("AS kwh", "AS kwh, window_start"));
        let clocks = &machine.clocks;
        let today_ms = (wall_ms() / DAY_MS + 1) * DAY_MS;
        clocks.step(20_000 - clocks.true_ms());
        let gateway = machine.start();
        if is_saved {
            publish_and_save(&gateway);
        } else {
            publish(&gateway, "plant/m1", 5, 0);
            let alarm = raises(&gateway, "rule.stopped").to_string();
            assert_contains_all(&alarm, &["the clock is not set"]);
        }
        clocks.step(today_ms + 3_600_000 - clocks.true_ms());
        wait_until("the gateway knows the date", TIME, || {
            gateway.alarm("clock.unsynced").is_none()
        });
        publish(&gateway, "plant/m1", 2, 0);
        clocks.pass(DAY);
        assert_eq!(
            rows(&gateway, "days", 1),
            [json!({"kwh": 7, "window_start": today_ms})]
        );
    }
}

#[test]
fn a_restore_warns_of_an_open_window_and_its_row_is_marked() {
    for padding in [0, 2 * LARGE] {
        let machine = Machine::with(DAYS);
        let gateway = machine.start();
        publish(&gateway, "plant/m1", 3, padding);
        await_waiting(&gateway, if padding == 0 { 3 } else { 2 });
        let backup = machine.path("gw.ebk");
        let backup = backup.to_str().unwrap();
        gateway.ask(&["backup", backup]);
        gateway.kill9();
        machine.clocks.pass(DAY);

        let told = ask_on(&machine.path("same"), &["restore", backup]);
        assert_contains_all(
            &told,
            &["open window or unread input: days", "edge-partial"],
        );
        let told = ask_on(&machine.path("new"), &["restore", backup, "--as-new"]);
        assert!(!told.contains("open window"), "{told}");
        let [same, new] = ["same", "new"].map(|data| machine.setup(data).start());
        publish(&same, "plant/m1", 1, 0);
        publish(&new, "plant/m1", 1, 0);
        machine.clocks.pass(DAY);
        assert_eq!(rows(&same, "days", 2), [3, 1].map(kwh));
        assert_eq!(partial(&same), [true, false]);
        assert_eq!(rows(&new, "days", 1), [kwh(1)]);
    }
}

#[test]
fn a_gateway_that_joins_brings_the_input_of_its_saved_window() {
    let machine = Machine::with("");
    let network = Network::new();
    let config = format!("{SMALL}{DAYS}{ROUTES}");
    let gateways = [1, 2].map(|number| {
        network
            .setup(number, &config)
            .clock(&machine.clocks)
            .start()
    });
    publish_and_save(&gateways[1]);
    found(&gateways);
    rows(&gateways[0], "raw", 5);
    machine.clocks.pass(DAY);
    assert_eq!(rows(&gateways[0], "days", 1), [kwh(5)]);
}
