//! Rules as an operator sees them: their output, their commands, and what stops them.

use std::time::Duration;

use test_support::bridged::Subscriber;
use test_support::gateway::{Gateway, Setup, program};
use test_support::gateways::raises;
use test_support::mqtt::Hello;
use test_support::{assert_contains, assert_contains_all, scratch, wait_until};

const TIME: Duration = Duration::from_secs(60);
const RAW: &str = "[[route]]\nfilter = 'plant/#'\ntopic = 'raw'\nforward = false\n";
const DEADBAND: &str = "[[rule]]\nname = 'temps'\nfrom = 'raw'\nto = 'temps'\n\
                        where = 'payload.rpm > 0'\nselect = 'payload.temp'\n\
                        deadband = { payload.temp = 0.5 }\n";

fn publish(gateway: &Gateway, temps: &[f64]) {
    let mut press = gateway.connect(&Hello::v3("press"));
    for temp in temps {
        let payload = format!(r#"{{"temp": {temp}, "rpm": 1450, "note": "all is well"}}"#);
        press.retain_acked("plant/press1", payload.as_bytes());
    }
}

#[track_caller]
fn has(gateway: &Gateway, topic: &str, values: &[&str]) {
    wait_until("the rule has read all", TIME, || {
        gateway.json("rule list")[0]["waiting"] == 0 && gateway.log_now(topic).is_some()
    });
    assert_eq!(gateway.values(topic), values);
}

#[test]
fn a_deadband_remembers_its_last_values_across_a_kill() {
    let setup = Setup::fresh().config(&format!("{RAW}{DEADBAND}"));
    let gateway = setup.start();
    publish(&gateway, &[20.0, 20.4, 20.6]);
    gateway.ask(&["publish", "plant/press1", r#"{"temp": 90, "rpm": 0}"#]);
    has(&gateway, "temps", &[r#"{"temp":20}"#, r#"{"temp":20.6}"#]);
    gateway.kill9();
    let gateway = setup.start();
    publish(&gateway, &[20.9, 19.5]);
    gateway.ask(&["publish", "plant/press1", "OFF"]);
    has(
        &gateway,
        "temps",
        &[r#"{"temp":20}"#, r#"{"temp":20.6}"#, r#"{"temp":19.5}"#],
    );
    let lines = ["temps   read 3   written 1", "1 message skipped: not JSON"];
    assert_contains_all(&gateway.command("status"), &lines);
    assert_contains(
        &gateway.get("/metrics").1,
        "edge_rule_read_records_total{rule=\"temps\"} 3",
    );
}

#[test]
fn nothing_that_select_or_where_keeps_local_leaves_with_a_message_that_a_rule_cannot_read() {
    let rule = |name: &str, keys: &str| {
        format!("[[rule]]\nname = '{name}'\nfrom = 'raw'\nto = '{name}'\n{keys}\n")
    };
    let thin = "deadband = { payload.t = 1 }\nkeys_max = 1";
    let rules = [
        rule("chosen", &format!("select = 'payload.t'\n{thin}")),
        rule("filtered", "where = 'payload.t < 5'"),
        rule("thinned", thin),
    ];
    let gateway = Setup::fresh()
        .config(&(RAW.to_owned() + &rules.concat()))
        .start();
    let mut press = gateway.connect(&Hello::v3("press"));
    let input = [
        ("plant/a", r#"{"t":1}"#),
        ("plant/a", r#"{"t":NaN,"badge":7}"#),
        ("plant/a", r#"{"badge":7}"#),
        ("plant/a", r#"{"t":9}"#),
        ("plant/b", r#"{"t":9,"badge":7}"#),
        ("plant/a", ""),
    ];
    for (topic, payload) in input {
        press.retain_acked(topic, payload.as_bytes());
    }
    wait_until("the rules have read all", TIME, || {
        let rules = gateway.json("rule list");
        (0..3).all(|at| rules[at]["read"] == 6)
    });
    assert_eq!(gateway.values("chosen"), [r#"{"t":1}"#, r#"{"t":9}"#, ""]);
    assert_eq!(gateway.values("filtered"), [r#"{"t":1}"#, ""]);
    assert_eq!(gateway.values("thinned"), input.map(|it| it.1));
    assert_eq!(gateway.values("raw"), input.map(|it| it.1));
    let causes = [
        "chosen: 1 message skipped: NaN or infinity",
        "chosen: 1 message skipped: without the fields",
        "chosen: 1 message skipped: more keys than keys_max",
        "filtered: 1 message skipped: NaN or infinity",
    ];
    assert_contains_all(&gateway.command("rule list"), &causes);
    let metric = "edge_rule_skipped_records_total{rule=\"chosen\"} 3";
    assert_contains(&gateway.get("/metrics").1, metric);
}

#[test]
fn the_output_goes_to_an_mqtt_uplink_and_not_to_subscribers_on_the_site() {
    let cloud = Gateway::fresh();
    let mut far = Subscriber::new(cloud.mqtt(), &["#"]);
    let url = format!("mqtt://{}", cloud.mqtt());
    let setup = Setup::fresh().config(&format!("{RAW}{DEADBAND}"));
    let gateway = setup.args(&["--uplink", &url]).start();
    let mut near = Subscriber::new(gateway.mqtt(), &["#"]);
    publish(&gateway, &[20.0, 20.1, 25.0]);
    let reduced = [20, 25].map(|temp| format!(r#"plant/press1 {{"temp":{temp}}} (retained)"#));
    assert_eq!(far.take(2), reduced);
    gateway.ask(&["publish", "the/last", "1"]);
    // Only the input has a space behind the colon.
    let local = near.until("the/last 1");
    let inputs = local.iter().filter(|it| it.contains(r#""temp": "#));
    assert_eq!((local.len(), inputs.count()), (3, 3), "{local:?}");
}

#[test]
fn an_open_window_is_read_again_after_a_kill_and_closed_by_the_time() {
    let rule = |seconds| {
        format!(
            "{RAW}[[rule]]\nname = 'sums'\nfrom = 'raw'\nto = 'sums'\nwindow_s = {seconds}\n\
             select = 'count(*) AS n, max(payload.temp) AS most'"
        )
    };
    let dir = scratch();
    let gateway = Setup::on(dir.path()).config(&rule(86_400)).start();
    publish(&gateway, &[20.0, 23.0, 21.0]);
    gateway.kill9();
    let gateway = Setup::on(dir.path()).config(&rule(1)).start();
    wait_until("the windows close", TIME, || {
        gateway.json("rule list")[0]["waiting"] == 0
    });
    let rows = gateway.values("sums").into_iter();
    let rows: Vec<serde_json::Value> = rows.map(|it| it.parse().unwrap()).collect();
    assert_eq!(
        rows.iter()
            .map(|row| row["n"].as_u64().unwrap())
            .sum::<u64>(),
        3
    );
    assert_eq!(
        rows.iter().filter_map(|row| row["most"].as_u64()).max(),
        Some(23)
    );
}

#[test]
fn a_rule_is_tried_added_removed_and_forgotten() {
    let dir = scratch();
    let file = dir.path().join("gateway.toml");
    let write = |rules: &str| std::fs::write(&file, format!("{RAW}{rules}")).unwrap();
    write("");
    let ports = ["--mqtt", "127.0.0.1:0", "--kafka", "", "--admin", ""];
    let gateway = Setup::on(&dir.path().join("data"))
        .file(&file)
        .args(&ports)
        .start();
    publish(&gateway, &[20.0, 20.1, 20.2, 22.0]);
    assert_contains(
        &gateway.refusal(&["rule", "try", "temps"]),
        "no such rule: temps",
    );

    write(DEADBAND);
    let tried = gateway.ask(&["rule", "try", "temps", "--config", file.to_str().unwrap()]);
    assert_contains_all(
        &tried,
        &[
            r#"plant/press1  {"temp":22}"#,
            "4 messages (",
            "2 messages (",
        ],
    );
    assert!(gateway.log_now("temps").is_none(), "a trial writes nothing");

    gateway.ask(&["reload"]);
    publish(&gateway, &[30.0]);
    has(&gateway, "temps", &[r#"{"temp":30}"#]);
    assert_contains(
        &gateway.refusal(&["rule", "forget", "temps"]),
        "still in the configuration",
    );

    write("");
    gateway.ask(&["reload"]);
    publish(&gateway, &[40.0]);
    let alarm = raises(&gateway, "rule.stopped").to_string();
    assert_contains_all(
        &alarm,
        &["lacks 1 message", "edge-broker rule forget temps"],
    );
    assert_eq!(gateway.json("uplink list"), serde_json::json!([]));
    gateway.ask(&["rule", "forget", "temps"]);
    assert_eq!(gateway.alarm("rule.stopped"), None);
}

#[test]
fn a_rule_whose_output_is_refused_waits_and_loses_nothing() {
    let gateway = Setup::fresh().config(&format!("{RAW}{DEADBAND}")).start();
    publish(&gateway, &[20.0]);
    has(&gateway, "temps", &[r#"{"temp":20}"#]);
    gateway.command("topic set temps max.message.bytes=2000");
    let large = format!(r#"{{"temp":"{}"}}"#, "x".repeat(5000));
    let input = large.replace('}', r#","rpm":1}"#);
    gateway.ask(&["publish", "plant/press1", &input]);
    publish(&gateway, &[30.0]);
    assert_contains(
        &raises(&gateway, "rule.stopped").to_string(),
        "temps takes no message",
    );
    gateway.command("topic set temps max.message.bytes=20000");
    has(
        &gateway,
        "temps",
        &[r#"{"temp":20}"#, &large, r#"{"temp":30}"#],
    );
    wait_until("the alarm ends", TIME, || {
        gateway.alarm("rule.stopped").is_none()
    });
}

#[test]
fn check_config_names_the_line_and_the_column_of_a_mistake() {
    let dir = scratch();
    let file = dir.path().join("gateway.toml");
    std::fs::write(&file, DEADBAND.replace("payload.rpm > 0", "1 < rpm")).unwrap();
    let out = program()
        .args(["check-config", "--config"])
        .arg(&file)
        .output()
        .unwrap();
    let told = "gateway.toml:5: rule[0].where has a mistake at column 5: rpm is unknown";
    assert_contains(&String::from_utf8_lossy(&out.stderr), told);
    assert_eq!(out.status.code(), Some(78));
}

#[test]
fn a_message_of_2_mb_stops_no_rule() {
    let window = "[[rule]]\nname = 'means'\nfrom = 'raw'\nto = 'means'\nwindow_s = 1\n\
                  select = 'avg(payload.temp) AS temp'\n\
                  [[rule]]\nname = 'thin'\nfrom = 'raw'\nto = 'thin'\n\
                  deadband = { payload.temp = 0.5 }\n";
    let gateway = Setup::fresh()
        .config(&format!("{RAW}{DEADBAND}{window}"))
        .start();
    publish(&gateway, &[20.0]);
    has(&gateway, "temps", &[r#"{"temp":20}"#]);
    let large = "x".repeat(1_990_000);
    publish(&gateway, &[20.0]);
    gateway
        .connect(&Hello::v3("camera"))
        .retain_acked("plant/press1", large.as_bytes());
    publish(&gateway, &[30.0]);
    wait_until("all rules have read all", TIME, || {
        let rules = gateway.json("rule list");
        (0..3).all(|at| rules[at]["read"] == 4)
    });
    assert_eq!(
        gateway.values("temps"),
        [r#"{"temp":20}"#, r#"{"temp":30}"#]
    );
    assert!(gateway.values("thin")[1] == large && !gateway.values("means").contains(&large));
}
