//! The manual's recipes for alarms and switches, as printed.

use serde_json::json;
use test_support::bridged::{Subscriber, Upstream};
use test_support::gateway::Gateway;
use test_support::mqtt::SOON;
use test_support::{needs_uptime, wait_until};

use super::{Machine, feed};

const MANUAL: &str = include_str!("../../../docs/rules.md");

/// The configuration, the input and the output of a recipe.
pub fn recipe(heading: &str) -> [&'static str; 3] {
    let (_, section) = MANUAL.split_once(&format!("\n### {heading}\n")).unwrap();
    let mut blocks = section.split("```").skip(1).step_by(2);
    ["toml\n", "text\n", "text\n"].map(|it| blocks.next().unwrap().strip_prefix(it).unwrap())
}

fn run_as_printed(heading: &str) -> (Machine, Gateway) {
    let [config, input, output] = recipe(heading);
    let machine = Machine::new();
    let gateway = machine.start(config);
    let outputs = ["alarm/#", "cmnd/#", "silent/#", "zigbee2mqtt/+/set/#"];
    let mut subscriber = Subscriber::new(gateway.mqtt(), &outputs);
    for line in input.lines() {
        match line.strip_suffix(" seconds pass)") {
            Some(seconds) => machine.pass(seconds[1..].parse().unwrap()),
            None => feed(&gateway, &[line]),
        }
    }
    let expected = Vec::from_iter(output.lines());
    let received = subscriber.take(expected.len());
    let received = Vec::from_iter(received.iter().map(|it| it.trim_end_matches(" (retained)")));
    assert_eq!(received, expected);
    let mut written = 0;
    for rule in gateway.json("rule list").as_array().unwrap() {
        written += rule["written"].as_u64().unwrap();
        assert_eq!(rule["skipped"], 0);
        assert_eq!(rule["warnings"], json!([]));
    }
    assert_eq!(written, expected.len() as u64);
    let said = gateway.said().join("\n");
    assert!(!said.contains("in the rule"), "{said}");
    (machine, gateway)
}

#[test]
fn the_alarm_resets_and_fires_again() {
    run_as_printed("An alarm that resets");
}

#[test]
fn the_fan_is_switched_although_its_plug_connects_late() {
    let (_machine, gateway) = run_as_printed("A fan");
    let mut plug = Subscriber::new(gateway.mqtt(), &["cmnd/fan/#"]);
    assert_eq!(plug.receive(), "cmnd/fan/POWER ON (retained)");
}

#[test]
fn each_leak_closes_the_valve() {
    run_as_printed("A leak");
}

#[test]
fn the_motion_light_goes_off_only_after_the_motion_has_ended() {
    needs_uptime!();
    run_as_printed("A motion light");
}

#[test]
fn the_button_toggles_with_each_press() {
    run_as_printed("A button");
}

#[test]
fn the_silent_sensor_is_reported() {
    needs_uptime!();
    run_as_printed("A silent sensor");
}

#[test]
fn the_first_rule_of_the_manual_reaches_the_cloud_after_an_outage() {
    needs_uptime!();
    let rule = MANUAL.split("```").nth(1).unwrap();
    let broker = Gateway::fresh();
    let mut cloud = Subscriber::new(broker.mqtt(), &["alarm/#"]);
    let (relay, uplink) = Upstream::at(broker.mqtt(), "5").relay();
    relay.take_down();
    let machine = Machine::new();
    let config = format!("{}{uplink}[[uplink.out]]\nfilter = '#'", &rule[4..]);
    let gateway = machine.start(&config);
    feed(&gateway, &[r#"plant/oven/temp {"temp":85}"#]);
    wait_until("the alarm is stored", SOON, || {
        gateway.log("mqtt").len() == 2
    });
    machine.pass(75);
    relay.bring_up();
    assert_eq!(cloud.receive(), "alarm/oven true (retained)");
}
