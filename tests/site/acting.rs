//! Rules that publish, across takeovers and beside an older gateway.

use std::time::Duration;

use test_support::bridged::{Subscriber, publish_numbers, publisher};
use test_support::clock::wall_ms;
use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, all_may_fail, both_vote, by_role, leads, raises};
use test_support::sparkplug::{Metric, born, data, payload};
use test_support::{assert_contains_all, eventually, proved, wait_until};

use crate::updating::{Version, start};

const COPY: &str = "[[rule]]\nname = 'copy'\nfrom = 'mqtt'\npublish = \"'out'\"\n\
                    retain = true\nexpiry_s = 0\n";
const BURST: usize = 30;

fn values(gateway: &Gateway, topic: &str) -> Vec<String> {
    let all = gateway.log_now("mqtt").into_iter().flatten();
    all.filter(|it| it.key == topic)
        .map(|it| it.value)
        .collect()
}

fn each_output_is_stored_once(kills: usize) {
    let network = Network::new();
    let start = |number| network.start(number, COPY);
    let mut gateways = Vec::from(network.site::<3>(start));
    for kill in 0..kills {
        let at = eventually("a leader", AGREED, || gateways.iter().position(leads));
        all_may_fail(&gateways[at], 3);
        publish_numbers(
            gateways[at].mqtt(),
            "in",
            kill * BURST..(kill + 1) * BURST,
            0,
        );
        // The kill comes before, during or after the rule's last step.
        std::thread::sleep(Duration::from_millis(fastrand::u64(..120)));
        gateways.remove(at).kill9();
        wait_until("a takeover", AGREED, || gateways.iter().any(leads));
        gateways.insert(at, start(at as u8 + 1));
    }
    for gateway in &gateways {
        wait_until("all outputs", AGREED, || {
            values(gateway, "out").len() >= kills * BURST
        });
        assert_eq!(values(gateway, "out"), values(gateway, "in"));
    }
    proved!("a rule published each output once across {kills} kills of the leader");
}

#[test]
fn each_output_is_stored_once_across_two_takeovers() {
    each_output_is_stored_once(2);
}

#[test]
fn each_output_is_stored_once_across_twenty_takeovers() {
    each_output_is_stored_once(20);
}

/// Rules with every kind of state: births, progress in a list, counters, last values and an alarm.
const PLANT: &str = r#"
[[rule]]
name = "sums"
to = "sums"
decode = "sparkplug"
each = "payload.metrics"
where = "topic_level(3) = 'NDATA'"
key = "item.name"
timestamp = "item.timestamp"
window_s = 1
select = "increase(item.value) AS grown, last(latest('round')) AS round"

[[rule]]
name = "high"
decode = "sparkplug"
each = "payload.metrics"
key = "item.name"
alarm = "item.value % 30 = 10"
clear = "item.value % 30 = 0"

[[route]]
filter = "alarm/#"
topic = "alarms"
"#;

#[test]
fn the_state_of_a_plants_rules_is_taken_over_exactly() {
    const METRICS: usize = 1500;
    let network = Network::new();
    let start = |number| network.start(number, PLANT);
    let mut gateways = Vec::from(network.site::<3>(start));
    let names = Vec::from_iter((0..METRICS).map(|at| format!("m{at}")));
    let since_ms = (wall_ms() / 1000 - 100) * 1000;
    for round in 0..4 {
        let at = eventually("a leader", AGREED, || gateways.iter().position(leads));
        all_may_fail(&gateways[at], 3);
        let mut node = publisher(gateways[at].mqtt());
        if round == 0 {
            let birth = Vec::from_iter((0..).zip(&names).map(|(alias, name)| born(name, alias)));
            node.publish_acked("spBv1.0/g/NBIRTH/n", &payload(&birth));
        }
        let reading = |alias| Metric {
            timestamp_ms: Some(since_ms + i64::from(round) * 1000),
            ..data(alias, round * 10)
        };
        node.publish_acked("round", round.to_string().as_bytes());
        node.publish_acked(
            "spBv1.0/g/NDATA/n",
            &payload(&Vec::from_iter((0..METRICS as u64).map(reading))),
        );
        if matches!(round, 1 | 2) {
            // The kill comes before, within or after the steps of the list.
            std::thread::sleep(Duration::from_millis(fastrand::u64(..200)));
            gateways.remove(at).kill9();
            wait_until("a takeover", AGREED, || gateways.iter().any(leads));
            gateways.insert(at, start(at as u8 + 1));
        }
    }
    let for_each_metric = |texts: [&str; 3]| {
        let of_text = |text| names.iter().map(move |name| format!("{name} {text}"));
        Vec::from_iter(texts.into_iter().flat_map(of_text))
    };
    let outputs = |topic: &str, prefix: &str| {
        let all = gateways[0].log_now(topic).into_iter().flatten();
        let shown =
            all.filter_map(|it| Some(format!("{} {}", it.key.strip_prefix(prefix)?, it.value)));
        Some(Vec::from_iter(shown)).filter(|it| it.len() >= 3 * METRICS)
    };
    let sums = [
        r#"{"grown":0,"round":0}"#,
        r#"{"grown":10,"round":1}"#,
        r#"{"grown":10,"round":2}"#,
    ];
    // The rows of the last round follow only after a minute.
    let written = eventually("all sums", AGREED, || outputs("sums", ""));
    assert!(written[..3 * METRICS] == for_each_metric(sums));
    let alarms = eventually("all alarms", AGREED, || outputs("alarms", "alarm/high/"));
    assert!(alarms == for_each_metric(["false", "true", "false"]));
    proved!(
        "rules with births, lists, counters and last values came through 2 kills of the leader"
    );
}

#[test]
fn an_older_follower_delivers_and_retains_the_output() {
    let network = Network::new();
    let [_leader, follower] = network.site(|number| match number {
        1 => {
            // A gateway can join only a log of a level that it reads.
            let setup = network.setup(1, COPY);
            setup.one_level_less().start()
        }
        _ => start(network.setup(2, ""), Version::Other),
    });
    let subscribe = || Subscriber::new(follower.mqtt(), &["out"]);
    let mut early = subscribe();
    publish_numbers(follower.mqtt(), "in", 7..8, 0);
    assert_eq!(early.receive(), "out 7 (retained)");
    assert_eq!(subscribe().receive(), "out 7 (retained)");
}

/// A rule with a deadband, one with `retain`, one for an event, and one that passes everything.
const READERS: &str = r#"
[[rule]]
name = "fan"
from = "mqtt"
deadband = { "payload > 80" = 0 }
publish = "'fan'"
expiry_s = 0
[[rule]]
name = "last"
from = "mqtt"
publish = "'last'"
retain = true
expiry_s = 0
[[rule]]
name = "cold"
from = "mqtt"
deadband = { "payload < 80" = 0 }
publish = "'cold'"
payload = "CASE WHEN payload < 80 THEN payload END"
expiry_s = 0
[[rule]]
name = "relay"
from = "mqtt"
to = "relayed"
select = "payload AS t"
[[rule]]
name = "chained"
from = "relayed"
publish = "'chained'"
payload = "payload.t"
retain = true
[[rule]]
name = "every"
from = "mqtt"
publish = "'every'"
expiry_s = 0
"#;

/// Sends a reading, and waits until the leader's rules have acted on it.
fn read(gateway: &Gateway, leader: &Gateway, value: &str) {
    publisher(gateway.mqtt()).publish_acked("oven", value.as_bytes());
    await_reading(leader, value);
}

fn await_reading(leader: &Gateway, value: &str) {
    wait_until("the rules have read it", AGREED, || {
        let rules = leader.json("rule list");
        let mut rules = rules.as_array().unwrap().iter();
        values(leader, "every").iter().any(|it| it == value) && rules.all(|it| it["waiting"] == 0)
    });
}

#[test]
fn a_late_reading_from_a_spool_does_not_undo_a_newer_one() {
    let network = Network::new();
    let [(first, leader), (second, follower)] = by_role(network.pair(READERS));
    read(&leader, &leader, "90");
    leader.kill9();
    publisher(follower.mqtt()).publish_acked("oven", b"70");
    follower.kill9();
    let leader = network.start(first, READERS);
    read(&leader, &leader, "95");
    // The time that a proposal takes to reach the leader counts in favour of its readings.
    std::thread::sleep(Duration::from_secs(2));
    read(&leader, &leader, "96");
    let follower = network.start(second, READERS);
    await_reading(&leader, "70");
    assert_eq!(values(&leader, "fan"), ["90"]);
    assert_eq!(values(&leader, "last"), ["90", "95", "96"]);
    assert_eq!(values(&leader, "cold"), ["70"]);
    assert_eq!(values(&leader, "chained"), ["90", "95", "96"]);
    assert_eq!(values(&leader, "every"), ["90", "95", "96", "70"]);

    // Live input counts, although its date is before that of the last reading.
    both_vote(&leader);
    network.machines.clocks(second).step(-90_000);
    read(&follower, &leader, "60");
    assert_eq!(values(&leader, "fan"), ["90", "60"]);
    assert_eq!(values(&leader, "last").last().unwrap(), "60");
}

#[test]
fn a_new_leader_knows_which_readings_came_from_a_spool() {
    const LAST: &str = "[[rule]]\nname = 'last'\nfrom = 'mqtt'\npublish = \"'last'\"\n\
                        deadband = { payload = 0 }\nexpiry_s = 0\n";
    let network = Network::new();
    let [(first, leader), (second, follower)] = by_role(network.pair(LAST));
    let read = |gateway: &Gateway, value: &str| {
        publisher(gateway.mqtt()).publish_acked("oven", value.as_bytes());
        wait_until("the rule has read it", AGREED, || {
            values(gateway, "last").iter().any(|it| it == value)
        });
    };
    read(&leader, "90");
    leader.kill9();
    publisher(follower.mqtt()).publish_acked("oven", b"70");
    follower.kill9();
    let leader = network.start(first, LAST);
    // The time that a proposal takes to reach the leader counts in favour of its readings.
    std::thread::sleep(Duration::from_secs(2));
    read(&leader, "95");
    leader.stop();
    // The rule's input waits while a gateway without the rule leads.
    let leader = network.start(first, "");
    let follower = network.start(second, LAST);
    wait_until("the spool is in the log", AGREED, || {
        values(&follower, "oven") == ["90", "95", "70"]
    });
    both_vote(&leader);
    assert!(leads(&leader));
    leader.stop();
    wait_until("the follower leads", AGREED, || leads(&follower));
    read(&follower, "96");
    assert_eq!(values(&follower, "last"), ["90", "95", "96"]);
}

#[test]
fn a_follower_whose_clock_is_behind_raises_an_alarm_until_it_is_set() {
    let network = Network::new();
    let fan = include_str!("../../configs/fan.toml");
    let [(_, leader), (second, follower)] = by_role(network.pair(fan));
    network.machines.clocks(second).step(-90_000);
    for gateway in [&leader, &follower] {
        let alarm = raises(gateway, "rule.clock");
        assert_contains_all(alarm["message"].as_str().unwrap(), &["behind", "rule fan"]);
    }
    network.machines.clocks(second).set_right();
    wait_until("the alarm ends", AGREED, || {
        leader.alarm("rule.clock").is_none()
    });
}
