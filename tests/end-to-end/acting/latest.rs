//! The function `latest`.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::bridged::publisher;
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Hello, SOON, publish};
use test_support::page::Tab;
use test_support::{needs_uptime, picture, scratch, wait_until};

use super::{Machine, feed, send};

/// A rule that writes each reading of a zone beside the result of `latest`.
fn pairs(arguments: &str) -> String {
    format!(
        "[[rule]]\nname = 'pairs'\nto = 'pairs'\nwhere = \"topic LIKE 'zone/%/temp'\"\n\
         select = \"payload AS n, latest({arguments}) AS other\"\n"
    )
}

const SETPOINT: &str = "'zone/' || topic_level(2) || '/setpoint'";

/// The values of `latest`, in the order of the readings' numbers.
fn others(gateway: &Gateway) -> Vec<Value> {
    others_in(gateway, "pairs")
}

fn others_in(gateway: &Gateway, topic: &str) -> Vec<Value> {
    let rows = gateway.values(topic);
    let mut rows: Vec<Value> = rows.iter().map(|it| it.parse().unwrap()).collect();
    rows.sort_by_key(|row| row["n"].as_u64());
    rows.iter().map(|row| row["other"].clone()).collect()
}

/// Sends drawn setpoints and readings, and adds what `latest` should give for each reading.
fn send_drawn(
    gateway: &Gateway,
    seed: u64,
    setpoints: &mut [Option<u32>],
    expected: &mut Vec<Value>,
) {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut device = publisher(gateway.mqtt());
    for _ in 0..120 {
        let zone = random.usize(..setpoints.len());
        let (topic, value) = (format!("zone/{zone}/setpoint"), random.u32(..1000));
        match random.u8(..12) {
            0 => {
                device.retain_acked(&topic, b"");
                setpoints[zone] = None;
                continue;
            }
            1 | 2 => _ = device.retain_acked(&topic, value.to_string().as_bytes()),
            3 | 4 => _ = device.publish_acked(&topic, value.to_string().as_bytes()),
            _ => {
                let number = expected.len().to_string();
                device.publish_acked(&format!("zone/{zone}/temp"), number.as_bytes());
                expected.push(json!(setpoints[zone]));
                continue;
            }
        }
        setpoints[zone] = Some(value);
    }
}

fn gives_the_value_before_each_reading(dir: &Path, layout: &str) {
    let (mut setpoints, mut expected) = ([None; 6], Vec::new());
    let without_rule = Setup::on(dir).config(layout);
    let with_rule = Setup::on(dir).config(layout).config(&pairs(SETPOINT));
    // The rule begins after some setpoints, runs, misses a backlog, and runs again.
    for (seed, has_rule) in [(1, false), (2, true), (3, false), (4, true)] {
        let gateway = if has_rule {
            with_rule.start()
        } else {
            without_rule.start()
        };
        send_drawn(&gateway, seed, &mut setpoints, &mut expected);
        if seed == 1 {
            expected.clear();
        } else if has_rule {
            feed(&gateway, &[]);
            assert_eq!(others(&gateway), expected, "round {seed}");
        }
        gateway.kill9();
    }
    let gateway = with_rule.start();
    let tried = gateway.json("rule try pairs -n 1000");
    let tried = tried["output"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["payload"].as_str().unwrap());
    let tried = Vec::from_iter(tried.map(|it| it.parse::<Value>().unwrap()["other"].clone()));
    assert_eq!(tried[tried.len() - expected.len()..], expected);
}

#[test]
fn the_value_is_that_before_the_input_also_in_a_backlog_and_in_a_trial() {
    gives_the_value_before_each_reading(scratch().path(), "");
}

#[test]
fn the_value_may_be_in_another_partition_or_topic() {
    let layout =
        "[topics]\npartitions = 3\n[[route]]\nfilter = 'zone/1/setpoint'\ntopic = 'other'\n";
    gives_the_value_before_each_reading(scratch().path(), layout);
}

#[test]
fn rules_that_share_large_frames_each_get_the_values_of_their_own_topics() {
    let rule = |kind: &str| {
        pairs(&SETPOINT.replace("setpoint", kind)).replace("'pairs'", &format!("'{kind}'"))
    };
    let gateway = Setup::fresh()
        .config(&(rule("low") + &rule("high")))
        .start();
    let (mut device, mut random) = (publisher(gateway.mqtt()), fastrand::Rng::with_seed(1));
    let mut expected = [Vec::new(), Vec::new()];
    for round in 0..20 {
        // One write gives one frame, and the noise keeps it large.
        let noise = Vec::from_iter((0..4000).map(|_| random.u8(..)));
        let mut packets = publish(4, "noise", &noise, 0, false, 0);
        for (kind, value) in [
            ("low", round),
            ("temp", 2 * round),
            ("high", round + 100),
            ("temp", 2 * round + 1),
        ] {
            let (topic, payload) = (format!("zone/a/{kind}"), value.to_string());
            packets.extend(publish(4, &topic, payload.as_bytes(), 0, false, 0));
        }
        device.send(&packets);
        device.publish_acked("noise", b"end");
        expected[0].extend([json!(round), json!(round)]);
        expected[1].extend([json!((round > 0).then_some(round + 99)), json!(round + 100)]);
    }
    feed(&gateway, &[]);
    assert_eq!(
        ["low", "high"].map(|topic| others_in(&gateway, topic)),
        expected
    );
}

#[test]
fn the_age_of_a_value_counts_to_the_input() {
    needs_uptime!();
    let (machine, config) = (Machine::new(), pairs("'mode', 600"));
    machine.start(&config).kill9();
    let gateway = machine.start("");
    send(&gateway, &["mode AUTO", "zone/a/temp 1"]);
    machine.pass(700);
    send(&gateway, &["zone/a/temp 2"]);
    gateway.kill9();
    let gateway = machine.start(&config);
    feed(&gateway, &[]);
    assert_eq!(others(&gateway), [json!("AUTO"), json!(null)]);
}

#[test]
fn values_that_outgrow_the_memory_of_a_rule_are_found_in_the_log() {
    let config = pairs("'assets/' || topic_level(2)").replace(" AS other", ".line AS other");
    let gateway = Setup::fresh().config(&config).start();
    let note = "x".repeat(200_000);
    for line in 0..50 {
        send(
            &gateway,
            &[&format!(
                r#"assets/{line} {{"line":{line},"note":"{note}"}}"#
            )],
        );
    }
    let readings = Vec::from_iter((0..52).map(|at| format!("zone/{at}/temp {at}")));
    feed(
        &gateway,
        &Vec::from_iter(readings.iter().map(String::as_str)),
    );
    let expected = (0..52).map(|line| json!((line < 50).then_some(line)));
    assert_eq!(others(&gateway), Vec::from_iter(expected));
}

#[test]
fn a_denial_of_the_other_topic_covers_the_output() {
    let setup = Setup::fresh().local_anonymous();
    let gateway = setup.config(&pairs("'secret/' || topic_level(2)")).start();
    let rights = "--subscribe # --subscribe $admin/messages --deny-subscribe secret/a";
    let password = gateway.add_user("guest", rights);
    feed(
        &gateway,
        &[
            "secret/a 17",
            "secret/b 18",
            "zone/a/temp 1",
            "zone/b/temp 2",
        ],
    );
    let tab = Tab::at(gateway.http()).log_in(&json!({ "user": "guest", "password": password }));
    let found = tab
        .ok("messages/search", &json!({ "topic": "pairs" }))
        .to_string();
    assert!(
        found.contains(r#"\"other\":18"#) && !found.contains(r#"\"other\":17"#),
        "{found}"
    );
}

#[test]
fn an_expired_permit_opens_no_door_but_counts_for_earlier_input() {
    let folder = scratch();
    let gateway = Setup::on(folder.path()).start();
    let mut office = gateway.connect(&Hello::v5("office"));
    office.publish_acked("zone/1/setpoint", b"10");
    let id = office.publish_expiring("zone/1/setpoint", b"20", true, Some(3));
    office.publish("zone/1/temp", b"0", 1, false);
    assert_eq!(office.reason_of(id, SOON), Ok(0));
    std::thread::sleep(Duration::from_millis(3100));
    send(&gateway, &["zone/1/temp 1"]);
    gateway.stop();
    let from_the_start = pairs(SETPOINT) + "start = 'oldest'\n";
    let gateway = Setup::on(folder.path()).config(&from_the_start).start();
    feed(&gateway, &["zone/1/temp 2"]);
    assert_eq!(others(&gateway), [json!(20), json!(null), json!(null)]);
}

/// Sends pictures until the log has lost the first message of `settings`.
fn push_out_settings(gateway: &Gateway) {
    let (mut camera, before) = (publisher(gateway.mqtt()), gateway.values("settings"));
    wait_until("the settings are deleted", 12 * SOON, || {
        (0..10).for_each(|_| _ = camera.publish_acked("camera", &picture(200_000)));
        std::thread::sleep(Duration::from_millis(150));
        gateway.log_now("settings").is_some_and(|it| it.is_empty())
    });
    assert!(!before.is_empty());
}

#[test]
fn a_setpoint_outlasts_a_camera_and_a_restart_and_no_older_one_returns() {
    let folder = scratch();
    let layout = "[storage]\nbytes_max = '24MiB'\nslice_bytes = '1MiB'\n\
                  [[route]]\nfilter = 'zone/+/setpoint'\ntopic = 'settings'\n\
                  [[route]]\nfilter = 'camera'\ntopic = 'pictures'\n";
    let setup = Setup::on(folder.path())
        .config(layout)
        .config(&pairs(SETPOINT));
    let gateway = setup.start();
    let settings = [
        "zone/1/setpoint 20",
        "zone/2/setpoint 15",
        "zone/3/setpoint 9",
    ];
    feed(&gateway, &settings);
    push_out_settings(&gateway);
    feed(&gateway, &["zone/2/setpoint 16"]);
    publisher(gateway.mqtt()).retain_acked("zone/3/setpoint", b"");
    push_out_settings(&gateway);
    gateway.kill9();

    let gateway = setup.start();
    feed(
        &gateway,
        &["zone/1/temp 1", "zone/2/temp 2", "zone/3/temp 3"],
    );
    assert_eq!(others(&gateway), [json!(20), json!(16), json!(null)]);
    let mut panel = gateway.subscriber(&Hello::v3("panel"), "$last/zone/+/setpoint", 0);
    panel.expect_message("$last/zone/1/setpoint", b"20", false);
    panel.expect_message("$last/zone/2/setpoint", b"16", false);
    feed(&gateway, &["zone/1/setpoint 21", "zone/1/temp 4"]);
    panel.expect_message("$last/zone/1/setpoint", b"21", false);
    assert_eq!(others(&gateway)[3], json!(21));
}

#[test]
fn a_rule_that_begins_with_older_input_gets_a_setpoint_that_was_kept_later() {
    let folder = scratch();
    let layout = "[[route]]\nfilter = 'zone/+/setpoint'\ntopic = 'settings'\n";
    let setup = Setup::on(folder.path()).config(layout);
    let keeping = "[[rule]]\nname = 'keeping'\nfrom = 'mqtt'\nto = 'kept'\n\
                   select = \"latest('zone/1/setpoint') AS other\"\n";
    let gateway = setup.start();
    send(&gateway, &["zone/1/setpoint 20", "zone/1/temp 1"]);
    gateway.stop();
    let setup = setup.config(keeping);
    let gateway = setup.start();
    wait_until("the setpoint is copied", SOON, || {
        gateway
            .log_now("_edge_last")
            .is_some_and(|it| !it.is_empty())
    });
    gateway.command("topic delete settings --yes");
    gateway.stop();

    let from_the_start = pairs(SETPOINT) + "start = 'oldest'\n";
    let gateway = setup.config(&from_the_start).start();
    feed(&gateway, &["zone/1/temp 2"]);
    assert_eq!(others(&gateway), [json!(20), json!(20)]);
}
