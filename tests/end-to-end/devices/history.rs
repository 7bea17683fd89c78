//! The messages of `import messages` are history, and switch nothing unless `--publish` says so.

use serde_json::json;

use test_support::bridged::{Bridged, OUT, Subscriber, Upstream, publisher};
use test_support::process::TIMEOUT;
use test_support::wait_until;

use super::*;

/// Imports a message for each payload, a minute apart.
fn import(gateway: &Gateway, mqtt_topic: &str, payloads: &[&str], flags: &str) {
    let line = |(minute, payload): (i64, _)| {
        let (ms, headers) = (
            1_700_000_000_000 + minute * 60_000,
            [["mqtt.topic", mqtt_topic]],
        );
        let line = json!({
            "topic": "mqtt", "timestamp_ms": ms, "key": mqtt_topic, "value": payload,
            "headers": headers,
        });
        format!("{line}\n")
    };
    let dir = scratch();
    let file = dir.path().join("history.jsonl");
    std::fs::write(&file, String::from_iter((0..).zip(payloads).map(line))).unwrap();
    gateway.command(&format!("import messages {}{flags}", file.display()));
}

#[test]
fn a_device_runs_the_commands_of_a_file_only_with_publish() {
    const SET: &str = "dev/press-7/set";
    let dir = scratch();
    let (gateway, address) = start(dir.path());
    add(&gateway, "press-7");
    let mut sensor = Sensor::new("press-7");
    sensor.client.subscribe(SET).unwrap();
    sensor.drive_until(address, |sensor| sensor.client.is_open());
    import(&gateway, SET, &["old"], "");
    gateway.ask(&["publish", SET, "live"]);
    assert_eq!(obey(&mut sensor, address, 1), ["live"]);

    // An export of history is still history, unless it is published.
    let file = dir.path().join("export.jsonl");
    let exported = gateway.command("export mqtt --mqtt dev/press-7/set");
    assert_contains_all(&exported, &["old", "edge-imported"]);
    std::fs::write(&file, exported).unwrap();
    gateway.command(&format!("import messages {} --publish", file.display()));
    assert_eq!(obey(&mut sensor, address, 2), ["old", "live"]);
}

/// One rule publishes for each message, and one each for the outputs of a plain rule and a window.
fn rules() -> String {
    let mut rules =
        "[[rule]]\nname = 'thin'\nfrom = 'mqtt'\nto = 'thin'\ndeadband = { payload = 0 }\n\
                     where = \"topic = 'plant/level'\"\n\
                     [[rule]]\nname = 'sums'\nfrom = 'mqtt'\nto = 'sums'\nwindow_s = 1\n\
                     where = \"topic = 'plant/level'\"\nselect = 'max(payload) AS most'\n"
            .to_owned();
    for from in ["mqtt", "thin", "sums"] {
        rules += &format!(
            "[[rule]]\nname = 'on-{from}'\nfrom = '{from}'\nwhere = \"topic = 'plant/level'\"\n\
             publish = \"'valve/{from}'\"\npayload = 'payload'\nexpiry_s = 0\n"
        );
    }
    rules
}

#[test]
fn history_reaches_no_subscriber_through_a_rule_a_bridge_or_central() {
    let (upstream, central) = (Gateway::fresh(), Gateway::fresh());
    let forward = format!("[central]\nbootstrap = ['{}']\n", central.kafka_address());
    let settings = format!("{OUT}{}{forward}", rules());
    let mut bridged = Bridged::start(Upstream::at(upstream.mqtt(), "5"), &settings);
    let gateway = &bridged.gateway;
    let mut here = Subscriber::new(gateway.mqtt(), &["plant/level"]);
    let mut valves = Subscriber::new(gateway.mqtt(), &["valve/#"]);
    let mut at_central = Subscriber::new(central.mqtt(), &["plant/level"]);
    import(gateway, "plant/level", &["1", "2"], "");
    for output in ["thin", "sums"] {
        wait_until("the rule has read the history", TIMEOUT, || {
            gateway.log_now(output).is_some_and(|log| !log.is_empty())
        });
    }
    publisher(gateway.mqtt()).publish_acked("plant/level", b"3");
    assert_eq!(here.receive(), "plant/level 3");
    assert_eq!(at_central.receive(), "plant/level 3");
    let mut published = valves.take(3);
    published.sort();
    assert_eq!(
        published,
        ["valve/mqtt 3", r#"valve/sums {"most":3}"#, "valve/thin 3"]
    );
    assert_eq!(central.values("mqtt")[1..4], ["1", "2", "3"]);
    let there = bridged.settle().there;
    assert!(there.iter().all(|it| it.contains('3')), "{there:?}");
}
