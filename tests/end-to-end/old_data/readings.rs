//! The fixture of a gateway with imported messages, copies from Kafka clients, and rules in the
//! middle of their work: alarms, windows for each key, counters and Sparkplug B. At another
//! gateway, a full log has stopped a rule in the middle of a list.
//!
//! Rules keep their state in the records of a topic, and only their places in a checkpoint.

use std::path::Path;

use serde_json::{Value, json};
use test_support::commands::command;
use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, raises};
use test_support::mqtt::{Client, Hello};
use test_support::sparkplug::{born, data, payload};
use test_support::{eventually, scratch, tools, wait_until};

use super::archive::after_a_boot;
use super::entries::{self, KILLED, STOPPED};

const CONFIG: &str = r#"
[topics]
"retention.ms" = -1
[mqtt]
session_expiry_s_max = 4_294_967_295
withhold_copies = WITHHOLDS
[[route]]
filter = "spBv1.0/#"
topic = "sparkplug"
[[rule]]
name = "hot"
where = "topic LIKE 'oven/%'"
alarm = "payload > 80"
clear = "payload < 70"
hold_s = SECONDS
[[rule]]
name = "hours"
to = "hours"
where = "topic LIKE 'counter/%'"
timestamp = "payload.t"
window_s = 3600
select = "count(*) AS n, first(payload.v) AS first, increase(payload.v) AS growth"
[[rule]]
name = "metrics"
from = "sparkplug"
to = "metrics"
decode = "sparkplug"
each = "payload.metrics"
select = "item.name AS name, item.value AS value"
[[rule]]
name = "targets"
to = "targets"
where = "topic = 'hall/probe'"
select = "latest('hall/target') AS live, latest('hall/limit') AS imported"
"#;

/// A rule that the check adds, and that reads all messages from the first one on.
const ECHO: &str = "[[rule]]\nname = 'echo'\nstart = 'oldest'\nwhere = \"topic LIKE 'hall/%'\"\n\
    publish = \"'echo/' || topic\"\nexpiry_s = 0";

/// The folder of the gateway with the list. The outputs of its elements take 16 MB.
const LIST: &str = "list";
const ELEMENTS: usize = 400;
const LIST_CONFIG: &str = r#"
[topics]
"retention.ms" = -1
[[rule]]
name = "elements"
to = "elements"
each = "payload.list"
key = "item"
select = "payload.text AS text"
[storage]
slice_bytes = "1MiB"
compression = "none"
when_full = "refuse"
"#;

/// Readings have their own times around this full hour, so no window depends on today's date.
const NOON_MS: i64 = 1_700_049_600_000;
const MINUTE_MS: i64 = 60_000;

/// A change of the hold keeps the stored timers.
fn config(hold_s: u32, withholds_copies: bool) -> String {
    let config = CONFIG.replace("SECONDS", &hold_s.to_string());
    config.replace("WITHHOLDS", &withholds_copies.to_string())
}

fn start(data: &Path, config: &str) -> Gateway {
    after_a_boot(data).config(config).start()
}

fn display() -> Hello {
    Hello::v3("display").persistent()
}

fn count(device: &mut Client, counter: &str, readings: &[(i64, u32)]) {
    for (minute, value) in readings {
        let reading = json!({ "t": NOON_MS + minute * MINUTE_MS, "v": value });
        let topic = format!("counter/{counter}");
        device.publish_acked(&topic, reading.to_string().as_bytes());
    }
}

fn import(gateway: &Gateway, rows: &[&str], flags: &[&str]) {
    let folder = scratch();
    let file = folder.path().join("rows.csv");
    let mut text = "timestamp_ms,topic,mqtt_topic,value,headers\n".to_owned();
    text.extend(rows.iter().map(|row| format!("{NOON_MS},{row}\n")));
    std::fs::write(&file, text).unwrap();
    gateway.ask(&[&["import", "messages", file.to_str().unwrap()], flags].concat());
}

/// Waits until a topic has so many records with a key, and gives their values.
fn await_values(gateway: &Gateway, topic: &str, key: &str, count: usize) -> Vec<Value> {
    eventually(&format!("{count} of {key} in {topic}"), AGREED, || {
        let log = gateway.log_now(topic)?;
        let of_key = log.iter().filter(|record| record.key == key);
        let values = Vec::from_iter(of_key.map(|record| record.value.parse().unwrap()));
        (values.len() >= count).then_some(values)
    })
}

pub fn write(folder: &Path) {
    // The first run raises an alarm, and creates the topics, each of which causes a checkpoint.
    let killed = folder.join(KILLED);
    let gateway = start(&killed, &config(1, true));
    gateway.command("topic create retries");
    gateway.command("publish spBv1.0/STATE/host ONLINE");
    gateway.command("publish oven/standing 85");
    await_values(&gateway, "mqtt", "alarm/hot/oven/standing", 1);
    import(&gateway, &["mqtt,elsewhere,0,"], &[]);
    assert!(gateway.stop().0.success());

    let gateway = start(&killed, &config(3600, true));
    gateway.subscriber(&display(), "hall/#", 1).leave();
    write_messages(&gateway);
    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish_acked("oven/held", b"90");
    // The meter has a closed window, an open one, and a straggler for the closed one.
    count(
        &mut device,
        "meter",
        &[(-30, 90), (1, 100), (2, 120), (-20, 95)],
    );
    // The gauge was reset. Only its next reading will show that.
    count(&mut device, "gauge", &[(1, 0), (2, 2), (3, 0), (4, 0)]);
    let node = payload(&[born("Flow", 1)]);
    device.publish_acked("spBv1.0/plant/NBIRTH/line", &node);
    let pump = payload(&[born("Speed", 2)]);
    device.publish_acked("spBv1.0/plant/DBIRTH/line/pump", &pump);
    wait_until("the rules have stored their state", AGREED, || {
        gateway.have_rules_read_all()
    });
    gateway.kill9();

    let stopped = folder.join(STOPPED);
    tools::copy_folder(&killed, &stopped);
    assert!(start(&stopped, &config(3600, true)).stop().0.success());
    entries::save(&killed);
    entries::save(&stopped);
    write_list(&folder.join(LIST));
}

fn write_list(data: &Path) {
    let gateway = start(data, &format!("{LIST_CONFIG}bytes_max = '12MiB'"));
    let list = json!({ "list": Vec::from_iter(0..ELEMENTS), "text": "text".repeat(10_000) });
    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish_acked("list", list.to_string().as_bytes());
    raises(&gateway, "storage.full");
    assert!((1..ELEMENTS).contains(&gateway.log("elements").len()));
    gateway.kill9();
}

fn write_messages(gateway: &Gateway) {
    gateway.command("publish hall/target 21");
    import(
        gateway,
        &["mqtt,hall/target,15,", "mqtt,hall/limit,30,"],
        &[],
    );
    // Both are in another topic than their own, and name a client, as the copy of a message does.
    let row = r#"retries,hall/published,1,"[[""mqtt.client_id"",""press""]]""#;
    import(gateway, &[row], &["--publish"]);
    let copy = command("hall/withheld", "2", 0, &[("mqtt.client_id", "press")]);
    gateway.kafka().produce("retries", &copy).unwrap();
}

pub fn check(folder: &Path) {
    // A copy keeps the verdict that it was stored with, whatever the setting is now.
    for (name, place, withholds) in [(KILLED, "replayed", false), (STOPPED, "covered", true)] {
        let data = folder.join(name);
        entries::check(&data, place, &["withheld", "published"]);
        let gateway = start(&data, &(config(1, withholds) + ECHO));
        let mut device = gateway.connect(&Hello::v3("device"));
        // Open windows close a minute after the start, so they come first.
        check_windows(&gateway, &mut device);
        check_births(&gateway, &mut device);
        check_imports(&gateway, &mut device);
        check_alarms(&gateway, &mut device);
        assert_eq!(gateway.status()["ledger"]["lost"], 0);
    }
    check_list(&folder.join(LIST));
}

fn check_list(data: &Path) {
    let gateway = start(data, &format!("{LIST_CONFIG}bytes_max = '1GiB'"));
    wait_until("the rule has finished the list", AGREED, || {
        gateway.have_rules_read_all()
    });
    let keys = gateway.log("elements").into_iter().map(|it| it.key);
    let each_once = (0..ELEMENTS).map(|number| number.to_string());
    assert_eq!(Vec::from_iter(keys), Vec::from_iter(each_once));
}

fn check_windows(gateway: &Gateway, device: &mut Client) {
    count(
        device,
        "meter",
        &[(-10, 97), (-90, 80), (3, 125), (61, 130)],
    );
    count(device, "gauge", &[(5, 2), (61, 2)]);
    let row = |n: u32, first: u32, growth: u32| json!({ "n": n, "first": first, "growth": growth });
    let meter = await_values(gateway, "hours", "counter/meter", 3);
    let stragglers = json!({ "n": 2, "first": 95, "growth": null });
    assert_eq!(meter, [row(1, 90, 0), stragglers, row(3, 100, 35)]);
    let gauge = await_values(gateway, "hours", "counter/gauge", 1);
    assert_eq!(gauge, [row(5, 0, 4)]);

    let said = gateway.command("tail hours --from-beginning -e --json");
    let periods = said.lines().map(|line| {
        let row: Value = line.parse().unwrap();
        let headers = row["headers"].as_array().unwrap();
        let header = |name: &str| headers.iter().find(|it| it[0] == name);
        let start_ms = header("edge-timestamp").unwrap()[1].as_str().unwrap();
        let minute = (start_ms.parse::<i64>().unwrap() - NOON_MS) / MINUTE_MS;
        (minute, header("edge-partial").is_some())
    });
    let expected = [(-60, false), (-60, true), (0, false), (0, false)];
    assert_eq!(Vec::from_iter(periods), expected);
}

/// Only the stored births have the names of the aliases, and say that the integers have a sign.
fn check_births(gateway: &Gateway, device: &mut Client) {
    for (topic, alias, name) in [("NDATA/line", 1, "Flow"), ("DDATA/line/pump", 2, "Speed")] {
        let key = format!("plant/{}/{name}", &topic["NDATA/".len()..]);
        let topic = format!("spBv1.0/plant/{topic}");
        device.publish_acked(&topic, &payload(&[data(alias, -5)]));
        let expected = json!({ "name": name, "value": -5 });
        wait_until(&format!("{expected} under {key}"), AGREED, || {
            await_values(gateway, "metrics", &key, 1).last() == Some(&expected)
        });
    }
}

/// Imported history can be read, but reaches no subscriber, and replaces no newer value.
fn check_imports(gateway: &Gateway, device: &mut Client) {
    device.publish_acked("hall/probe", b"0");
    let mut display = gateway.connect(&display());
    display.expect_message("hall/target", b"21", false);
    display.expect_message("hall/published", b"1", false);
    display.expect_message("hall/probe", b"0", false);

    let mut chart = gateway.subscriber(&Hello::v3("chart"), "$history/0/hall/target", 0);
    for value in [b"21", b"15"] {
        chart.expect_message("$history/0/hall/target", value, false);
    }
    assert_eq!(gateway.json("last hall/target")["payload"], "21");
    assert_eq!(gateway.json("last hall/limit")["time_ms"], NOON_MS);
    let targets = await_values(gateway, "targets", "hall/probe", 1);
    assert_eq!(targets, [json!({ "live": 21, "imported": 30 })]);

    await_values(gateway, "mqtt", "echo/hall/probe", 1);
    assert_eq!(await_values(gateway, "mqtt", "echo/hall/target", 1), [21]);
}

fn check_alarms(gateway: &Gateway, device: &mut Client) {
    let states = |oven: &str, count: usize| {
        await_values(gateway, "mqtt", &format!("alarm/hot/oven/{oven}"), count)
    };
    assert_eq!(states("held", 1), [true]);
    // Between its two limits, only an alarm that stands is not reported as ended.
    device.publish_acked("oven/standing", b"75");
    device.publish_acked("oven/new", b"75");
    assert_eq!(states("new", 1), [false]);
    assert_eq!(states("standing", 1), [true]);
    device.publish_acked("oven/standing", b"60");
    assert_eq!(states("standing", 2), [true, false]);
}
