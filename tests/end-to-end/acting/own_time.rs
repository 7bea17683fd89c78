//! The key `timestamp`, and the time zone.

use serde_json::{Value, json};
use test_support::bridged::retained;
use test_support::clock::wall_ms;
use test_support::gateway::{Gateway, Setup, program};
use test_support::history::Asker;
use test_support::mqtt::{Hello, Packet, SOON};
use test_support::{assert_contains, assert_contains_all, needs_uptime, scratch, wait_until};

use super::{Machine, feed, rule, send};

const MINUTE_MS: i64 = 60_000;

#[test]
fn history_has_the_time_of_a_reading_unless_that_is_implausible() {
    let listeners = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\nallow_anonymous = 'loopback'\n\
                     [[mqtt.listener]]\naddress = '127.0.0.1:0'\nhttp = true";
    let keys = "each = 'payload'\ntimestamp = 'item.t'\npayload = 'item.v'\nexpiry_s = 600";
    let gateway = Setup::fresh()
        .listeners(listeners)
        .config(&rule("r", "'out'", keys))
        .start();
    let password = gateway.add_user(
        "app",
        "--subscribe # --subscribe $history/# --subscribe $last/#",
    );
    let app = Asker::new(gateway.listener("http", 0), "app", &password);
    let now_ms = wall_ms();
    let (old_ms, soon_ms) = (now_ms - 180 * MINUTE_MS, now_ms + 30 * MINUTE_MS);
    let times = json!([
        soon_ms,
        "2026-11-21T10:12:03.120+01:00",
        now_ms / 1000,
        now_ms * 1000,
        "noon",
        old_ms
    ]);
    let readings = (0..6).map(|at| json!({ "t": times[at], "v": at }));
    feed(
        &gateway,
        &[&format!("router {}", Value::from_iter(readings))],
    );

    let rows = |target: &str| -> Vec<(String, i64)> {
        let row = |it: &Value| {
            (
                it["payload"].as_str().unwrap().into(),
                it["time_ms"].as_i64().unwrap(),
            )
        };
        app.rows(target).iter().map(row).collect()
    };
    let all = rows("/history/out?since=2020-01-01");
    assert_eq!(
        [all[0].1, all[1].1, all[5].1],
        [soon_ms, 1_795_252_323_120, old_ms]
    );
    assert!(
        all[2..5]
            .iter()
            .all(|it| (now_ms..=wall_ms()).contains(&it.1)),
        "{all:?}"
    );
    assert_eq!(
        rows("/history/out?since=4h&until=2h"),
        [("5".into(), old_ms)]
    );
    assert_eq!(
        rows(&format!("/history/out?since={soon_ms}")),
        [("0".into(), soon_ms)]
    );
    assert_eq!(rows("/last/out"), [("5".into(), old_ms)]);
    let reasons = [
        "multiply it by 1000",
        "more than an hour ahead",
        "was NULL or no time",
    ];
    assert_contains_all(&gateway.command("rule list"), &reasons);
}

/// The rows of a topic, each as `KEY MINUTES PAYLOAD`, and with `partial` if it is that.
fn rows(gateway: &Gateway, topic: &str, since_ms: i64, count: usize) -> Vec<String> {
    let has_all = || gateway.log_now(topic).is_some_and(|it| it.len() >= count);
    wait_until("the rows", SOON, has_all);
    let row = |line: &str| {
        let line: Value = line.parse().unwrap();
        let header = |name| {
            line["headers"]
                .as_array()
                .unwrap()
                .iter()
                .find(|it| it[0] == name)
        };
        let own_ms: i64 = header("edge-timestamp").unwrap()[1]
            .as_str()
            .unwrap()
            .parse()
            .unwrap();
        assert!(
            line["timestamp_ms"].as_i64().unwrap() > since_ms + 60 * MINUTE_MS,
            "{line}"
        );
        let [key, value] = ["key", "value"].map(|it| line[it].as_str().unwrap());
        let partial = header("edge-partial").map_or("", |_| " partial");
        format!("{key} {} {value}{partial}", (own_ms - since_ms) / MINUTE_MS)
    };
    gateway
        .ask(&["export", topic, "--format", "flat"])
        .lines()
        .map(row)
        .collect()
}

#[test]
fn buffered_readings_are_summed_in_their_own_periods_also_by_a_second_rule() {
    needs_uptime!();
    let machine = Machine::new();
    let config = "[[rule]]\nname = 'tens'\nto = 'tens'\ntimestamp = 'payload.t'\nwindow_s = 600\n\
                  select = 'sum(payload.v) AS v'\n\
                  [[rule]]\nname = 'hours'\nfrom = 'tens'\nto = 'hours'\nwindow_s = 3600\n\
                  where = \"key = 'b'\"\nselect = 'sum(payload.v) AS v'";
    let since_ms = (wall_ms() / (60 * MINUTE_MS) - 3) * 60 * MINUTE_MS;
    let send_all = |gateway: &Gateway, readings: &[(&str, i64, u32)]| {
        for (key, minute, value) in readings {
            let time_ms = since_ms + minute * MINUTE_MS;
            send(
                gateway,
                &[&format!(r#"{key} {{"t":{time_ms},"v":{value}}}"#)],
            );
        }
    };
    let gateway = machine.start(config);
    send_all(
        &gateway,
        &[("a", 1, 1), ("b", 45, 2), ("a", 9, 4), ("a", 12, 8)],
    );
    assert_eq!(rows(&gateway, "tens", since_ms, 1), [r#"a 0 {"v":5}"#]);
    gateway.kill9();
    let gateway = machine.start(config);
    send_all(
        &gateway,
        &[("a", 3, 16), ("a", 5, 32), ("a", 19, 64), ("b", 51, 128)],
    );
    rows(&gateway, "tens", since_ms, 2);
    wait_until("the quiet keys have their rows", SOON, || {
        machine.pass(61);
        gateway.log_now("hours").is_some_and(|it| !it.is_empty())
    });
    let expected = [
        r#"a 0 {"v":5}"#,
        r#"b 40 {"v":2}"#,
        r#"a 0 {"v":48} partial"#,
        r#"a 10 {"v":72}"#,
        r#"b 50 {"v":128}"#,
    ];
    assert_eq!(rows(&gateway, "tens", since_ms, 5), expected);
    assert_eq!(rows(&gateway, "hours", since_ms, 1), [r#"b 0 {"v":130}"#]);
}

#[test]
fn the_zone_is_that_of_the_machine_until_a_reload_names_another() {
    let folder = scratch();
    let file = folder.path().join("rules.toml");
    let hours = "[[rule]]\nname = 'r'\nto = 'hours'\nselect = 'hour(payload) AS h'\n";
    std::fs::write(&file, hours).unwrap();
    let gateway = Setup::fresh()
        .env("TZ", "Asia/Tokyo")
        .args(&["--config", file.to_str().unwrap()])
        .start();
    feed(&gateway, &["a 1795252323120"]);
    assert_eq!(gateway.json("rule list")[0]["time_zone"], "Asia/Tokyo");
    std::fs::write(
        &file,
        format!("{hours}[site]\ntime_zone = 'America/Chicago'"),
    )
    .unwrap();
    gateway.command("reload");
    feed(&gateway, &["a 1795252323120"]);
    assert_eq!(gateway.values("hours"), [r#"{"h":18}"#, r#"{"h":3}"#]);

    std::fs::write(&file, "[site]\ntime_zone = 'Berlin'").unwrap();
    let out = program().arg("check-config").arg(&file).output().unwrap();
    assert_contains(
        &String::from_utf8_lossy(&out.stderr),
        "site.time_zone is \"Berlin\"",
    );
}

#[test]
fn a_time_without_an_offset_is_in_the_zone_and_seconds_have_no_hour() {
    let config = "[site]\ntime_zone = 'Asia/Tokyo'\n\
                  [[rule]]\nname = 'times'\nto = 'times'\ntimestamp = 'payload.Time'\n\
                  select = 'timestamp AS t'\n\
                  [[rule]]\nname = 'hours'\nto = 'hours'\nselect = 'hour(payload.s) AS h'";
    let gateway = Setup::fresh().config(config).start();
    feed(
        &gateway,
        &[r#"a {"Time":"2023-11-15T21:00:00","s":1700049600}"#],
    );
    assert_eq!(gateway.values("times"), [r#"{"t":1700049600000}"#]);
    assert_eq!(gateway.values("hours"), [r#"{"h":null}"#]);
    assert_contains(&gateway.command("rule list"), "hour or weekday gave NULL");
}

#[test]
fn a_zone_of_the_machine_that_cannot_be_used_is_refused_if_a_rule_needs_it() {
    let folder = scratch();
    let file = folder.path().join("rules.toml");
    let check = |select: &str| {
        let rule = format!("[[rule]]\nname = 'r'\nto = 'out'\nselect = '{select} AS v'\n");
        std::fs::write(&file, rule).unwrap();
        let mut command = program();
        command.env("TZ", "Europe/Berlim").arg("check-config");
        command.arg(&file).output().unwrap()
    };
    assert!(check("payload").status.success());
    let refused = check("hour(payload)");
    assert!(!refused.status.success());
    let words = ["site.time_zone", "TZ is \"Europe/Berlim\"", "tzdata"];
    assert_contains_all(&String::from_utf8_lossy(&refused.stderr), &words);
}

#[test]
fn the_row_of_a_late_reading_is_marked_and_leaves_the_retained_row_alone() {
    let keys =
        "timestamp = 'payload[0]'\nwindow_s = 60\npayload = 'max(payload[1])'\nretain = true";
    let gateway = Setup::fresh().config(&rule("r", "'peak'", keys)).start();
    let mut display = gateway.subscriber(&Hello::v5("display"), "peak", 0);
    let start_ms = (wall_ms() / MINUTE_MS - 60) * MINUTE_MS;
    for (minute, value) in [(5, 95), (6, 50), (1, 21), (2, 22)] {
        let time_ms = start_ms + minute * MINUTE_MS + 1;
        send(&gateway, &[&format!("oven [{time_ms},{value}]")]);
    }
    for (minute, partial) in [(5, None), (1, Some("late"))] {
        let Packet::Publish { properties, .. } = display.wait(Packet::is_publish) else {
            unreachable!();
        };
        let time = (start_ms + minute * MINUTE_MS).to_string();
        assert_eq!(properties.user("edge-timestamp"), Some(&time[..]));
        assert_eq!(properties.user("edge-partial"), partial);
    }
    assert_eq!(retained(gateway.mqtt(), "peak"), ["peak 95 (retained)"]);
}
