//! Rules that publish, and their timers, as subscribers see them.

mod alarms;
mod delay;
mod expiry;
mod latest;
mod lists;
mod own_time;
mod recipes;
mod results;
mod sparkplug;
mod warnings;

use std::thread::sleep;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use test_support::bridged::{Subscriber, publisher};
use test_support::clock::{Clocks, HOUR};
use test_support::gateway::{Gateway, Setup, program};
use test_support::mqtt::{Hello, SOON};
use test_support::presence::PRESENCE;
use test_support::{
    assert_contains, assert_contains_all, needs_uptime, picture, scratch, wait_until,
};

const FAN: &str = include_str!("../../configs/fan.toml");
const WATCHDOG: &str = include_str!("../../configs/watchdog.toml");
const OPEN_DOOR: &str = include_str!("../../configs/open-door.toml");

/// An alarm never expires, so this spells the rule of `OPEN_DOOR` out.
fn open_door_that_expires(expiry_s: u32) -> String {
    let deadband = "deadband = { \"payload = 'open'\" = 0 }\nheartbeat_s = 0";
    let keys = format!("{deadband}\nretain = true\nexpiry_s = {expiry_s}\npayload = ");
    OPEN_DOOR.replace("alarm = ", &keys)
}

/// A data folder and clocks that outlast a gateway.
struct Machine {
    folder: TempDir,
    clocks: Clocks,
}

impl Machine {
    fn new() -> Machine {
        let folder = scratch();
        let clocks = Clocks::up_for(&folder.path().join("clocks"), HOUR);
        Machine { folder, clocks }
    }

    fn start(&self, config: &str) -> Gateway {
        let setup = Setup::on(&self.folder.path().join("data"));
        setup.config(config).clock(&self.clocks).start()
    }

    /// Skips time, and gives the timers a chance to fire.
    fn pass(&self, seconds: u64) {
        self.clocks.pass(Duration::from_secs(seconds));
        sleep(Duration::from_secs(1));
    }

    /// Stores messages while no rule runs, and cuts the power for an hour.
    fn leave_backlog(&self, gateway: Gateway, lines: &[&str]) {
        gateway.kill9();
        let gateway = self.start("");
        send(&gateway, lines);
        gateway.kill9();
        self.clocks.reboot_after(HOUR);
    }
}

fn rule(name: &str, publish: &str, keys: &str) -> String {
    format!("[[rule]]\nname = '{name}'\nfrom = 'mqtt'\npublish = \"{publish}\"\n{keys}\n")
}

/// Publishes lines of `TOPIC PAYLOAD`.
fn send(gateway: &Gateway, lines: &[&str]) {
    let mut device = publisher(gateway.mqtt());
    for (topic, payload) in lines.iter().map(|it| it.split_once(' ').unwrap()) {
        device.publish_acked(topic, payload.as_bytes());
    }
}

/// The same, and waits until the rules have read everything.
fn feed(gateway: &Gateway, lines: &[&str]) {
    send(gateway, lines);
    wait_until("the rules have read all", SOON, || {
        gateway.have_rules_read_all()
    });
}

/// The stored messages whose topics begin so.
fn stored(gateway: &Gateway, prefix: &str) -> Vec<String> {
    let all = gateway.log("mqtt").into_iter();
    all.filter_map(|it| Some(format!("{} {}", it.key.strip_prefix(prefix)?, it.value)))
        .collect()
}

#[track_caller]
fn await_note(gateway: &Gateway, note: &str) {
    wait_until(note, SOON, || gateway.command("rule list").contains(note));
}

fn tried(gateway: &Gateway, name: &str) -> Vec<String> {
    let text = gateway.ask(&["rule", "try", name]);
    text.lines()
        .filter_map(|it| Some(it.split_once("Z  ")?.1.replace("  ", " ")))
        .collect()
}

#[test]
fn the_fan_switches_with_hysteresis_also_in_a_trial() {
    let gateway = Setup::fresh().config(FAN).start();
    let mut plug = Subscriber::new(gateway.mqtt(), &["cmnd/#"]);
    for value in ["70", "81", "79", "nan", "81", "74"] {
        send(&gateway, &[&format!(r#"plant/oven/temp {{"t":{value}}}"#)]);
    }
    let expected = ["OFF", "ON", "OFF"].map(|it| format!("cmnd/oven/POWER {it}"));
    assert_eq!(plug.take(3), expected);
    assert_eq!(tried(&gateway, "fan"), expected);
    feed(&gateway, &["other/device ON", "other/device {}"]);
    assert_eq!(stored(&gateway, "cmnd/").len(), 3);
    let listed = gateway.command("rule list");
    assert_contains_all(&listed, &["'cmnd/' ||", "fan: 1 message skipped"]);
    assert!(!listed.contains("warning"), "{listed}");
    assert_contains(
        &gateway.get("/metrics").1,
        "edge_rule_skipped_records_total{rule=\"fan\"} 1",
    );
}

#[test]
fn no_rule_reads_what_a_rule_has_published() {
    let copy = "[[rule]]\nname = 'copy'\nfrom = 'mqtt'\nto = 'copy'";
    let gateway = Setup::fresh().config(&rule("same", "topic", copy)).start();
    feed(&gateway, &["lamp ON"]);
    assert_eq!(stored(&gateway, ""), ["lamp ON", "lamp ON"]);
    assert_eq!(gateway.values("copy"), ["ON"]);
}

#[test]
fn opposite_rules_at_two_bridged_sites_come_to_rest() {
    let broker = Gateway::fresh();
    let mut cloud = Subscriber::new(broker.mqtt(), &["ping", "pong"]);
    let sites = [("ping", "pong"), ("pong", "ping")].map(|(from, to)| {
        publisher(broker.mqtt()).retain_acked(&format!("{from}/ready"), b"1");
        let keys = format!(
            "where = \"topic = '{from}'\"\n[site]\nname = '{from}'\n\
             [[uplink]]\nname = 'up'\nmqtt = 'mqtt://{}'\n\
             [[uplink.in]]\nfilter = '{from}/#'\n[[uplink.out]]\nfilter = '{to}'",
            broker.mqtt()
        );
        let site = Setup::fresh()
            .config(&rule("r", &format!("'{to}'"), &keys))
            .start();
        Subscriber::new(site.mqtt(), &["+/ready"]).receive();
        site
    });
    for round in 0..3 {
        send(&sites[0], &[&format!("ping {round}")]);
        assert_eq!(
            cloud.take(2),
            ["pong", "ping"].map(|it| format!("{it} {round}"))
        );
    }
}

#[test]
fn an_uplink_names_the_rule_in_place_of_a_client() {
    let broker = Gateway::fresh();
    let mut cloud = Subscriber::new(broker.mqtt(), &["from/#"]);
    let uplink = format!(
        "[[uplink]]\nname = 'up'\nmqtt = 'mqtt://{}'\n\
         [[uplink.out]]\nfilter = 'alarm'\nremote_topic = 'from/{{client}}'",
        broker.mqtt()
    );
    let gateway = Setup::fresh()
        .config(&rule("hot", "'alarm'", &uplink))
        .start();
    send(&gateway, &["oven 81"]);
    assert_eq!(cloud.receive(), "from/rule-hot 81");
}

#[test]
fn a_loop_through_a_device_makes_ten_rounds_a_second() {
    let urgent = "[[route]]\nfilter = '#'\ntopic = 'mqtt'\npriority = 'high'";
    let gateway = Setup::fresh().config(&rule("r", "'set'", urgent)).start();
    let mut device = gateway.subscriber(&Hello::v3("lamp"), "set", 1);
    let began = Instant::now();
    for _ in 0..12 {
        device.publish_acked("state", b"1");
        device.receive();
    }
    assert!(began.elapsed() >= Duration::from_secs(1));
}

#[test]
fn a_retained_copy_takes_any_payload_and_follows_the_routes() {
    let keys = "retain = true\nexpiry_s = 0\n[[route]]\nfilter = 'last/#'\ntopic = 'last'";
    let gateway = Setup::fresh()
        .config(&rule("r", "'last/' || topic", keys))
        .start();
    for bytes in [400_000, 500_000] {
        publisher(gateway.mqtt()).publish_acked("camera", &picture(bytes));
    }
    feed(&gateway, &["cleared 1", "cleared "]);
    let mut late = gateway.subscriber(&Hello::v3("late"), "last/#", 1);
    late.expect_message("last/camera", &picture(400_000), true);
    assert_eq!(gateway.json("retained")["total"], 1);
    assert_eq!(gateway.command("tail last -o 0 -e --format %o"), "012");
    await_note(&gateway, "1 message skipped");
}

#[test]
fn an_output_that_is_skipped_leaves_the_deadband_alone() {
    let keys = format!(
        "payload = 'payload.v'\ndeadband = {{ payload.on = 0 }}\nkeys_max = 1\n\
         where = \"topic LIKE '%in'\"\n[mqtt]\n{PRESENCE}"
    );
    let publish = "CASE WHEN payload.to = 'p' THEN 'presence/p' ELSE 'out/' || payload.to END";
    let gateway = Setup::fresh().config(&rule("r", publish, &keys)).start();
    gateway.command("topic set mqtt max.message.bytes=2000");
    let line = |to: &str| format!(r#"in {{"on":1,"v":2,"to":"{to}"}}"#);
    for to in ["p", &"/".repeat(300), &"x".repeat(1000)] {
        send(&gateway, &[&line(to)]);
    }
    send(
        &gateway,
        &[r#"in {"on":1,"v":2}"#, r#"in {"on":1,"to":"a"}"#],
    );
    feed(&gateway, &[&line("b"), &format!("second/{}", line("c"))]);
    assert_eq!(stored(&gateway, "out/"), ["b 2"]);
    await_note(&gateway, "1 message skipped: more keys than keys_max");
    let causes =
        serde_json::json!({ "forbidden_topic": 3, "no_topic": 1, "no_payload": 1, "keys_max": 1 });
    assert_eq!(gateway.json("rule list")[0]["skipped_by"], causes);
}

#[test]
fn an_old_backlog_switches_nothing_but_the_next_reading_does() {
    needs_uptime!();
    for is_clock_set in [true, false] {
        let machine = Machine::new();
        // A machine without a clock shows the same date after each boot.
        let set_date = |ms: i64| {
            machine
                .clocks
                .step(i64::from(!is_clock_set) * (ms - machine.clocks.true_ms()))
        };
        let config = FAN.to_owned() + &rule("copy", "'copy'", "expiry_s = 0");
        set_date(90_000);
        let gateway = machine.start(&config);
        feed(&gateway, &[r#"plant/a/temp {"t":70}"#]);
        machine.leave_backlog(gateway, &[r#"plant/a/temp {"t":90}"#]);
        set_date(90_000);
        let gateway = machine.start(&config);
        await_note(&gateway, "fan: 1 message expired");
        assert_eq!(stored(&gateway, "cmnd/a/"), ["POWER OFF"]);
        feed(&gateway, &[r#"plant/a/temp {"t":90}"#]);
        assert_eq!(stored(&gateway, "cmnd/a/"), ["POWER OFF", "POWER ON"]);
        assert_eq!(stored(&gateway, "copy").len(), 3);
    }
}

#[test]
fn a_plug_that_was_offline_gets_no_old_command() {
    needs_uptime!();
    let machine = Machine::new();
    let (gateway, plug) = (machine.start(FAN), Hello::v3("plug").persistent());
    gateway.subscriber(&plug, "cmnd/#", 1).leave();
    feed(&gateway, &[r#"plant/a/temp {"t":90}"#]);
    machine.pass(120);
    send(&gateway, &[r#"plant/a/temp {"t":70}"#]);
    assert_eq!(gateway.connect(&plug).receive().1, b"OFF");
}

#[test]
fn a_window_ages_from_its_end_also_in_a_chain() {
    needs_uptime!();
    let machine = Machine::new();
    machine.pass(3601 - machine.clocks.true_ms() as u64 / 1000 % 3600);
    let keys = "window_s = 3600\nexpiry_s = 600\npayload = 'avg(payload)'\n\
                [[rule]]\nname = 'sum'\nfrom = 'mqtt'\nto = 'sums'\nwindow_s = 3600\n\
                select = 'sum(payload) AS n'\n\
                [[rule]]\nname = 'tell'\nfrom = 'sums'\npublish = \"'sum'\"\nexpiry_s = 600";
    let gateway = machine.start(&rule("mean", "'mean'", keys));
    let mut panels = ["mean", "sum"].map(|it| Subscriber::new(gateway.mqtt(), &[it]));
    send(&gateway, &["a 1", "a 3"]);
    machine.pass(3600);
    assert_eq!(panels[0].receive(), "mean 2");
    assert_eq!(panels[1].receive(), r#"sum {"n":4}"#);
    send(&gateway, &["a 3"]);
    machine.pass(7200);
    await_note(&gateway, "mean: 1 message expired");
    await_note(&gateway, "tell: 1 message expired");
}

#[test]
fn a_sensor_that_dies_in_a_power_cut_is_reported_once_and_a_healthy_one_never() {
    needs_uptime!();
    let machine = Machine::new();
    let mut gateway = machine.start(WATCHDOG);
    feed(&gateway, &["plant/dead 1", "plant/well 1"]);
    for _ in 0..2 {
        gateway.kill9();
        machine.clocks.reboot_after(HOUR);
        gateway = machine.start(WATCHDOG);
        feed(&gateway, &["other 1"]);
        for _ in 0..2 {
            machine.pass(200);
            feed(&gateway, &["plant/well nan"]);
        }
    }
    let mut panel = Subscriber::new(gateway.mqtt(), &["silent/plant/dead"]);
    assert_eq!(panel.receive(), "silent/plant/dead true (retained)");
    feed(&gateway, &["plant/dead 1"]);
    let expected = ["dead false", "well false", "dead true", "dead false"];
    assert_eq!(stored(&gateway, "silent/plant/"), expected);

    // A sensor that the rule no longer watches has not fallen silent.
    gateway.kill9();
    let gateway = machine.start(&WATCHDOG.replace("plant/%", "plant/new"));
    feed(&gateway, &["plant/new 1"]);
    machine.pass(400);
    feed(&gateway, &["other 1"]);
    assert_eq!(
        stored(&gateway, "silent/plant/")[4..],
        ["new false", "new true"]
    );
}

fn open_and_close_doors(config: &str) -> (Machine, Gateway) {
    let machine = Machine::new();
    let gateway = machine.start(config);
    let mut panel = Subscriber::new(gateway.mqtt(), &["alarm/#"]);
    let expected = ["alarm/door/a false", "alarm/door/b true"];
    feed(&gateway, &["door/a closed"]);
    machine.pass(60);
    assert_contains(&panel.receive(), expected[0]);
    feed(&gateway, &["door/a open", "door/b open"]);
    machine.pass(30);
    feed(&gateway, &["door/a closed", "door/b open"]);
    assert_eq!(stored(&gateway, "alarm/").len(), 1);
    machine.pass(30);
    feed(&gateway, &["door/c open", "door/a open"]);
    assert_eq!(stored(&gateway, "alarm/door/"), ["a false", "b true"]);
    assert_eq!(tried(&gateway, "open-door"), expected);
    (machine, gateway)
}

#[test]
fn an_open_door_is_reported_after_a_minute_unless_it_is_closed() {
    needs_uptime!();
    open_and_close_doors(OPEN_DOOR);
}

#[test]
fn an_expired_message_ends_a_hold_and_starts_none() {
    needs_uptime!();
    let (machine, gateway) = open_and_close_doors(&open_door_that_expires(0));
    machine.leave_backlog(gateway, &["door/a closed", "door/d open"]);
    let gateway = machine.start(&open_door_that_expires(60));
    await_note(&gateway, "2 messages expired");
    machine.pass(60);
    feed(&gateway, &["other 1"]);
    assert_eq!(stored(&gateway, "alarm/door/")[2..], ["c true"]);
}

#[test]
fn a_timer_fires_in_a_full_log() {
    let keys = "silence_s = 1\npayload = 'silent'\n\
                [storage]\nbytes_max = '8MiB'\nslice_bytes = '1MiB'\n\
                [[route]]\nfilter = 'full/#'\ntopic = 'full'\nwhen_full = 'refuse'";
    let gateway = Setup::fresh()
        .config(&rule("r", "'full/out'", keys))
        .start();
    let mut camera = gateway.connect(&Hello::v5("camera"));
    wait_until("the log is full", 3 * SOON, || {
        camera.publish("full/camera", &picture(100_000), 1, false);
        camera.puback().1 >= 0x80
    });
    let mut panel = gateway.subscriber(&Hello::v3("panel"), "full/out", 1);
    send(&gateway, &["sensor 1"]);
    panel.expect_message("full/out", b"false", false);
    panel.expect_message("full/out", b"true", false);
}

#[test]
fn a_full_log_that_refuses_keeps_what_a_publishing_rule_has_read() {
    let storage = "[storage]\nbytes_max = '8MiB'\nslice_bytes = '1MiB'\nwhen_full = 'refuse'";
    let gateway = Setup::fresh().config(&format!("{FAN}{storage}")).start();
    feed(&gateway, &[r#"plant/a/temp {"t":70}"#]);
    let mut camera = gateway.connect(&Hello::v5("camera"));
    wait_until("the log is full", 3 * SOON, || {
        camera.publish("camera", &picture(100_000), 1, false);
        camera.puback().1 >= 0x80
    });
    let offsets = gateway.command("tail mqtt -o 0 -e --format %o");
    assert!(offsets.starts_with("012"), "{offsets}");
}

#[test]
fn check_config_gives_the_line_of_a_mistake_and_an_example() {
    let folder = scratch();
    let file = folder.path().join("rules.toml");
    let example = "as in publish = \"'alarm/' || topic\"";
    for (publish, keys, line, remedy) in [
        ("alarm/hot", "", 4, example),
        ("payload.to", "", 4, example),
        ("'a' || payload.to", "", 4, example),
        ("'$SYS/a'", "", 4, "as in \"topic || '/mean'\""),
        ("", "retain = true\nto = 'b'", 5, example),
        ("", "to = 'alarm/hot'", 5, "publish = \"'alarm/hot'\""),
        ("topic", "to = 'b'", 5, "does not go with publish"),
        ("topic", "payload = 'ON'", 5, "payload = \"'ON'\""),
        ("topic", "hold_s = 9", 5, "as in deadband = {"),
        ("topic", "hold_s = 9", 5, "threshold there from where"),
        ("topic", "silence_s = 9", 5, "payload = \"silent\""),
        ("topic", "payload = 'silent'", 1, "silence_s = 300"),
        ("topic", "clear = 'payload'", 5, "needs alarm"),
        (
            "",
            "select = 'key'\nalarm = 'payload'",
            5,
            "does not go with alarm",
        ),
        ("", "expiry_s = 9\nalarm = 'payload'", 5, "never expires"),
        (
            "",
            "alarm = 'latest(topic)'",
            5,
            "begins with a fixed level",
        ),
        (
            "",
            "alarm = \"latest('a' || key)\"",
            5,
            "begins with a fixed level",
        ),
        ("", "alarm = \"latest('$SYS/' || key)\"", 5, "a leading $"),
        (
            "topic",
            "window_from = '06:00'\nwindow_s = 7000",
            5,
            "divides a day",
        ),
        (
            "topic",
            "window_from = '6 am'\nwindow_s = 60",
            5,
            "\"06:00\"",
        ),
        ("'a/' || payload", "silence_s = 9\npayload = '1'", 4, "key"),
    ] {
        std::fs::write(&file, rule("r", publish, keys)).unwrap();
        let out = program().arg("check-config").arg(&file).output().unwrap();
        let told = String::from_utf8_lossy(&out.stderr);
        assert_contains_all(&told, &[&format!("rules.toml:{line}: rule[0]."), remedy]);
        assert_eq!(out.status.code(), Some(78));
    }
}
