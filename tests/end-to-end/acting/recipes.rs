//! The manual's recipes for alarms and switches, as printed.

use jiff::civil::Time;
use jiff::{Timestamp, ToSpan};
use serde_json::json;
use test_support::bridged::{Subscriber, Upstream};
use test_support::gateway::Gateway;
use test_support::mqtt::SOON;
use test_support::{assert_contains, needs_uptime, wait_until};

use super::{Machine, feed, send};

const MANUAL: &str = include_str!("../../../docs/rules.md");

/// The configuration, the input and the output of a recipe.
pub fn recipe(heading: &str) -> [&'static str; 3] {
    let (_, section) = MANUAL.split_once(&format!("\n### {heading}\n")).unwrap();
    let mut blocks = section.split("```").skip(1).step_by(2);
    ["toml\n", "text\n", "text\n"].map(|it| blocks.next().unwrap().strip_prefix(it).unwrap())
}

/// The time until a clock in Berlin next shows what a line such as `(Friday at 17:30)` says.
fn seconds_until(now_ms: i64, line: &str) -> u64 {
    let (day, time) = line.trim_matches(['(', ')']).split_once(" at ").unwrap();
    let now = Timestamp::from_millisecond(now_ms)
        .unwrap()
        .in_tz("Europe/Berlin")
        .unwrap();
    let time = Time::strptime("%H:%M", time).unwrap();
    let mut times = (0..8).map(|days| (&now + days.days()).with().time(time).build().unwrap());
    let next = times.find(|it| *it > now && it.strftime("%A").to_string() == day);
    now.duration_until(&next.unwrap()).as_secs() as u64 + 1
}

fn run_as_printed(heading: &str) -> (Machine, Gateway) {
    let [config, input, output] = recipe(heading);
    let machine = Machine::new();
    let gateway = machine.start(config);
    let outputs = "alarm/# cmnd/# silent/# zigbee2mqtt/+/set/# uns/# energy/#";
    let outputs = Vec::from_iter(outputs.split(' '));
    let mut subscriber = Subscriber::new(gateway.mqtt(), &outputs);
    for line in input.lines() {
        if let Some(seconds) = line.strip_suffix(" seconds pass)") {
            machine.pass(seconds[1..].parse().unwrap());
        } else if line.starts_with('(') {
            machine.pass(seconds_until(machine.clocks.true_ms(), line));
        } else if config.contains("window_s") {
            send(&gateway, &[line]);
        } else {
            feed(&gateway, &[line]);
        }
    }
    let expected = Vec::from_iter(output.lines());
    let received = subscriber.take(expected.len());
    let received = Vec::from_iter(received.iter().map(|it| it.trim_end_matches(" (retained)")));
    assert_eq!(received, expected);
    let rules = || gateway.json("rule list").as_array().unwrap().clone();
    let written = || {
        rules()
            .iter()
            .map(|it| it["written"].as_u64().unwrap())
            .sum::<u64>()
    };
    wait_until("all outputs are counted", SOON, || {
        written() >= expected.len() as u64
    });
    assert_eq!(written(), expected.len() as u64);
    for rule in rules() {
        assert_eq!(rule["skipped"], 0);
        assert_eq!(rule["warnings"], json!([]));
    }
    let said = gateway.said().join("\n");
    assert!(!said.contains("in the rule"), "{said}");
    (machine, gateway)
}

#[test]
fn the_alarm_resets_and_fires_again() {
    run_as_printed("An alarm that resets");
}

#[test]
fn each_zone_is_compared_with_its_setpoint() {
    run_as_printed("A setpoint");
}

#[test]
fn the_gate_may_be_open_only_in_working_hours() {
    needs_uptime!();
    let (_machine, gateway) = run_as_printed("An alarm outside working hours");
    assert_contains(
        &gateway.command("rule list"),
        "gate: its time zone is Europe/Berlin",
    );
}

#[test]
fn each_tag_gets_a_topic_in_the_namespace() {
    run_as_printed("A unified namespace");
}

#[test]
fn each_shift_gets_its_energy_although_the_meter_is_reset() {
    needs_uptime!();
    run_as_printed("Energy for each shift");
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
