//! Which messages get a commit of their own, and how many do.

use super::*;
use crate::RuleConfig;

fn rule(filter: &str, deadband: &[&str]) -> RuleConfig {
    RuleConfig {
        filter: filter.into(),
        publish: "'out'".into(),
        deadband: deadband.iter().map(ToString::to_string).collect(),
        ..RuleConfig::default()
    }
}

fn triggers(rules: &[RuleConfig]) -> Triggers {
    let mut triggers = Triggers::default();
    for rule in rules {
        triggers.add("mqtt", rule.compile().unwrap());
    }
    triggers
}

/// Offers a line of `TOPIC PAYLOAD`.
fn offer(triggers: &mut Triggers, mono_ms: u64, line: &str) -> bool {
    let (topic, payload) = line.split_once(' ').unwrap();
    let input = Uncommitted {
        topic: "mqtt",
        partition: edge_site::LogPosition::start_of(0).partition,
        key: topic.as_bytes(),
        mqtt_topic: topic.as_bytes(),
        client: b"client",
        payload: payload.as_bytes(),
    };
    triggers.handle_input(
        Now {
            mono_ms,
            wall_ms: 0,
        },
        &input,
    )
}

#[test]
fn only_a_message_that_is_likely_to_give_an_output_gets_a_commit() {
    let mut triggers = triggers(&[
        rule("topic LIKE 'zigbee/%' AND payload.action = 'single'", &[]),
        rule("topic = 'oven'", &["payload > 80 = 0"]),
    ]);
    for (line, expected) in [
        (r#"zigbee/button {"action":"single"}"#, true),
        (r#"zigbee/button {"action":"single"}"#, true),
        (r#"zigbee/meter {"power":12}"#, false),
        ("zigbee/button offline", false),
        (r#"other {"action":"single"}"#, false),
        ("oven 70", true),
        ("oven 71", false),
        ("oven 81", true),
    ] {
        assert_eq!(offer(&mut triggers, 0, line), expected, "{line}");
    }
}

#[test]
fn motion_after_a_silence_gets_a_commit_although_the_value_is_the_same() {
    let light = RuleConfig {
        silence_s: 120,
        payload: "silent".into(),
        ..rule("", &["silent = 0"])
    };
    let mut triggers = triggers(&[light]);
    let granted = [0, 60_000, 150_000, 300_000].map(|ms| offer(&mut triggers, ms, "hall 1"));
    assert_eq!(granted, [true, false, false, true]);
}

#[test]
fn the_first_readings_of_many_sensors_share_a_commit() {
    let mut triggers = triggers(&[rule("", &["payload > 80 = 0"])]);
    let granted = (0..100).filter(|it| offer(&mut triggers, it * 10, &format!("oven/{it} 70")));
    assert_eq!(granted.count(), 1);
    assert!(offer(&mut triggers, 1000, "oven/7 81"));
    assert!(offer(&mut triggers, 10_000, "oven/new 70"));
}

#[test]
fn busy_rules_share_one_rate_and_leave_a_button_its_presses() {
    let topics = ["a", "b", "c", "button"];
    let mut triggers = triggers(&topics.map(|it| rule(&format!("topic = '{it}'"), &[])));
    let hour_ms = 3_600_000;
    let mut commits = 0;
    for mono_ms in (0..hour_ms).step_by(100) {
        for line in ["a 1", "b 1", "c 1"] {
            commits += u64::from(offer(&mut triggers, mono_ms, line));
        }
        // A person presses twenty times in a row, every ten minutes.
        if mono_ms % 600_000 < 2000 {
            assert!(offer(&mut triggers, mono_ms, "button 1"), "at {mono_ms}");
            commits += 1;
        }
    }
    let commits_max = 4 * u64::from(BURST) + hour_ms / REFILL_MS;
    assert!((hour_ms / REFILL_MS..=commits_max).contains(&commits));
}
