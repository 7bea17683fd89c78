//! Commands from central, which is a second gateway here.

use std::time::Duration;

use test_support::bridged::Subscriber;
use test_support::clock::{Clocks, DAY};
use test_support::commands::{command, status_of};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{Network, found, raises};
use test_support::mqtt::{Hello, Packet};
use test_support::transaction::Job;
use test_support::{assert_contains, eventually, needs_uptime, scratch, tools, wait_until};

const TIME: Duration = Duration::from_secs(60);
const TOPIC: &str = "north.commands";
const SET: &str = "dev/press1/set";

fn site(central: &Gateway, more: &str) -> Setup {
    let config = format!(
        "[site]\nname = 'north'\n[[route]]\nfilter = 'dev/+/reply'\ntopic = 'replies'\n\
         [central]\ndrain_jitter_s = 0\nretry_ms_max = 500\n\
         [central.commands]\nallow = ['dev/+/set']\n{more}"
    );
    Setup::fresh()
        .central(&central.kafka_address().to_string())
        .config(&config)
}

fn send(central: &Gateway, topic: &str, payload: &str, age_ms: i64, headers: &[(&str, &str)]) {
    wait_until("the gateway creates the topic", TIME, || {
        central.log_now(TOPIC).is_some()
    });
    central
        .kafka()
        .produce(TOPIC, &command(topic, payload, age_ms, headers))
        .unwrap();
}

/// So many receipts at central, each as its key and its status.
fn receipts(central: &Gateway, count: usize) -> Vec<String> {
    let all = eventually("the receipts", TIME, || {
        central.log_now("replies").filter(|it| it.len() >= count)
    });
    all.iter()
        .map(|it| format!("{} {}", it.key, status_of(&it.value)))
        .collect()
}

#[test]
fn only_allowed_commands_reach_a_device_in_time_and_each_has_a_receipt() {
    let central = Gateway::fresh();
    let gateway = site(&central, "").start();
    let mut device = Subscriber::new(gateway.mqtt(), &["#"]);
    send(&central, "dev/press1/firmware", "foreign", 0, &[]);
    send(&central, "dev/+/set", "wildcard", 0, &[]);
    send(&central, SET, "late", 301_000, &[]);
    send(&central, SET, "brief", 5000, &[("mqtt.expiry_s", "5")]);
    send(&central, SET, "odd", 0, &[("mqtt.expiry_s", "soon")]);
    send(&central, SET, "circling", 0, &[("edge-command", "1@1")]);
    send(
        &central,
        SET,
        "patient",
        301_000,
        &[("mqtt.expiry_s", "900")],
    );
    send(
        &central,
        SET,
        "hasty",
        0,
        &[("mqtt.qos", "0"), ("mqtt.retain", "1")],
    );
    assert_eq!(
        device.take(2),
        ["patient", "hasty"].map(|it| format!("{SET} {it}"))
    );
    let expected = [
        "foreign refused",
        "wildcard refused",
        "late expired",
        "brief expired",
        "odd refused",
        "patient stored",
        "hasty stored",
    ];
    assert_eq!(receipts(&central, 7), expected);
    assert_contains(&gateway.command("status"), "2 stored, 2 expired, 3 refused");
    assert!(
        central.log_now("commands").is_none(),
        "commands are not forwarded"
    );

    gateway
        .connect(&Hello::v3("press1"))
        .publish_acked("dev/press1/reply", b"{\"status\":\"done\"}");
    assert_eq!(receipts(&central, 8)[7], "dev/press1/reply done");
}

#[test]
fn a_command_expires_while_its_device_is_away_and_a_kill_repeats_none() {
    let central = Gateway::fresh();
    let (setup, hello) = (site(&central, ""), Hello::v3("press1").persistent());
    let gateway = setup.start();
    gateway.subscriber(&hello, SET, 1).disconnect();
    send(&central, SET, "brief", 0, &[("mqtt.expiry_s", "4")]);
    send(&central, SET, "patient", 0, &[]);
    assert_eq!(receipts(&central, 2), ["brief stored", "patient stored"]);
    gateway.kill9();
    send(&central, SET, "meanwhile", 0, &[]);
    std::thread::sleep(Duration::from_secs(4));
    let gateway = setup.start();
    let mut device = gateway.connect(&hello);
    for expected in ["patient", "meanwhile"] {
        let Packet::Publish { payload, .. } = device.try_wait(TIME, Packet::is_publish).unwrap()
        else {
            unreachable!()
        };
        assert_eq!(payload, expected.as_bytes());
    }
    assert_eq!(
        gateway.values("commands"),
        ["brief", "patient", "meanwhile"]
    );
    wait_until("the ledger counts it for its topic", TIME, || {
        gateway.command("ledger").contains("1   expired   commands")
    });
}

#[test]
fn only_committed_commands_count() {
    let central = Gateway::fresh();
    central.ask(&["publish", "some/other", "1"]);
    let gateway = site(&central, "topic = 'mqtt'").start();
    let mut device = Subscriber::new(gateway.mqtt(), &[SET]);
    let mut job = Job::new(&central, "orders");
    for (payload, commits) in [
        ("aborted", false),
        ("committed", true),
        ("aborted", false),
        ("last", true),
    ] {
        job.send(SET, &[payload]);
        job.end(commits);
    }
    assert_eq!(
        device.take(2),
        ["committed", "last"].map(|it| format!("{SET} {it}"))
    );
}

#[test]
fn commands_wait_for_the_clock_and_a_new_topic_is_read_from_its_start() {
    let (central, dir) = (Gateway::fresh(), scratch());
    let clock = Clocks::showing(&dir.path().join("clock"), 1_000_000);
    let gateway = site(&central, "").clock(&clock).start();
    send(&central, SET, "late", 301_000, &[]);
    send(&central, SET, "first", 0, &[]);
    assert_contains(
        &raises(&gateway, "central.commands").to_string(),
        "the clock is not set",
    );
    clock.set_right();
    assert_eq!(receipts(&central, 2), ["late expired", "first stored"]);
    central.ask(&["topic", "delete", TOPIC, "--yes"]);
    send(&central, SET, "second", 0, &[]);
    assert_eq!(receipts(&central, 3)[2], "second stored");
    wait_until("the alarm ends", TIME, || {
        gateway.alarm("central.commands").is_none()
    });
}

#[test]
fn commands_and_status_records_go_on_at_a_new_cluster_with_the_same_address() {
    let address = test_support::reserved_address().to_string();
    let cluster = || Setup::fresh().args(&["--kafka", &address]).start();
    let old = cluster();
    let setup = site(&old, "").env("EDGE_BROKER_CENTRAL__STATUS_INTERVAL_S", "1");
    let gateway = setup.start();
    send(&old, SET, "first", 0, &[]);
    receipts(&old, 1);
    old.kill9();
    let new = cluster();
    send(&new, SET, "second", 0, &[]);
    wait_until("the command and a status record", TIME, || {
        let has_status = new.log_now("edge-status").is_some_and(|it| !it.is_empty());
        has_status && gateway.log("replies").len() == 2
    });
}

#[test]
fn an_older_disk_at_central_that_has_regrown_hides_no_command() {
    let scratch = scratch();
    let [disk, image] = ["disk", "image"].map(|name| scratch.path().join(name));
    let address = test_support::reserved_address().to_string();
    let start = |dir: &std::path::Path| Setup::on(dir).args(&["--kafka", &address]).start();
    let expect = |gateway: &Gateway, all: &[&str]| {
        wait_until("the last command", TIME, || {
            let log = gateway.log_now("commands").unwrap_or_default();
            log.iter().any(|it| it.value == all[all.len() - 1])
        });
        assert_eq!(gateway.values("commands"), all);
    };
    let central = start(&disk);
    central.kafka().create(TOPIC, 1, &[]);
    central.stop();
    tools::copy_folder(&disk, &image);
    let central = start(&disk);
    let setup = site(&central, "");
    // Timestamps that go backwards are no sign of another log.
    for (age_ms, all) in [
        (0, &["a"][..]),
        (60_000, &["a", "b"]),
        (0, &["a", "b", "c"]),
    ] {
        send(&central, SET, all[all.len() - 1], age_ms, &[]);
        let gateway = setup.start();
        expect(&gateway, all);
        gateway.stop();
    }
    central.stop();

    let central = start(&image);
    for payload in ["d", "e", "f", "g"] {
        send(&central, SET, payload, 0, &[]);
    }
    expect(&setup.start(), &["a", "b", "c", "d", "e", "f", "g"]);
}

/// A spare gateway runs alone with the site's file before it joins.
#[test]
fn a_gateway_that_joins_brings_no_command_and_no_output_a_second_time() {
    let (central, network) = (Gateway::fresh(), Network::new());
    let config = "[central]\ndrain_jitter_s = 0\nretry_ms_max = 500\n\
                  [central.commands]\ntopic = 'north.commands'\nallow = ['dev/+/set']\n\
                  [[route]]\nfilter = 'plant/#'\ntopic = 'raw'\nforward = false\n\
                  [[rule]]\nname = 'all'\nfrom = 'raw'\nto = 'out'\nselect = 'payload.n'\n";
    let address = central.kafka_address().to_string();
    let gateways = [1, 2].map(|number| network.setup(number, config).central(&address).start());
    send(&central, SET, "once", 0, &[]);
    receipts(&central, 2);
    let outputs = |count| {
        let all = || central.log_now("out").filter(|it| it.len() >= count);
        eventually("the outputs", TIME, all).len()
    };
    gateways[1].ask(&["publish", "plant/press1", r#"{"n":1}"#]);
    outputs(1);
    wait_until("central's answer", TIME, || {
        gateways[1].json("uplink list")[0]["waiting"] == 0
    });

    found(&gateways);
    gateways[1].ask(&["publish", "plant/press1", r#"{"n":2}"#]);
    outputs(2);
    wait_until("the rule has read all", TIME, || {
        gateways[0].json("rule list")[0]["waiting"] == 0
    });
    assert_eq!(gateways[0].values("raw"), [r#"{"n":1}"#, r#"{"n":2}"#]);
    assert_eq!(gateways[0].values("out"), [r#"{"n":2}"#]);
    assert_eq!(gateways[0].values("commands"), ["once"]);
}

#[test]
fn added_partitions_are_noticed_soon_after_a_command() {
    needs_uptime!();
    let (central, scratch) = (Gateway::fresh(), scratch());
    let clocks = Clocks::up_for(&scratch.path().join("clocks"), DAY);
    let gateway = site(&central, "").clock(&clocks).start();
    // One long step would end the open fetch, and a new connection counts the partitions anyway.
    for count in [1, 2] {
        send(&central, SET, "before", 0, &[]);
        receipts(&central, count);
        clocks.pass(Duration::from_secs(16));
    }
    central.command(&format!("topic set {TOPIC} partitions=3"));
    send(&central, SET, "after", 0, &[]);
    let alarm = eventually("the alarm", TIME, || gateway.alarm("central.commands"));
    assert_contains(&alarm.to_string(), "has 3 partitions");
}
