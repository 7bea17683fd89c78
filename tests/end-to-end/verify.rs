//! `verify` and `central check`, with a second edge-broker as central.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use kafka_wire::{Compression, Record};
use serde_json::{Value, json};
use test_support::gateway::{Gateway, Setup, command_on};
use test_support::gateways::{Network, found};
use test_support::mqtt::Hello;
use test_support::raw_kafka::topics::{batch_of, deleting, deleting_records, record};
use test_support::{assert_contains_all, reserved_address, scratch, tools, wait_until};

const TIMEOUT: Duration = Duration::from_secs(120);
const QUICK: &str = "linger_ms = 0\ndrain_jitter_s = 0\nretry_ms_max = 500\n";

fn forwarding_to(setup: Setup, central: SocketAddr, more: &str) -> Setup {
    let setup = setup.central(&central.to_string());
    setup.config(&format!("[central]\n{QUICK}{more}"))
}

/// Records that are a millisecond apart, and whose values repeat.
fn readings(count: i64) -> Vec<Record> {
    let first_ms = record("").timestamp_ms - count;
    let reading = |at: i64| Record {
        timestamp_ms: first_ms + at,
        ..record(["on", "off", "on"][at as usize % 3])
    };
    (0..count).map(reading).collect()
}

fn write(gateway: &Gateway, topic: &str, records: &[Record]) {
    let batch = batch_of(Compression::None, records);
    gateway.kafka().produce(topic, &batch).unwrap();
}

fn wait_for_mark(gateway: &Gateway, topic: &str, mark: i64) {
    wait_until("central has the records", TIMEOUT, || {
        gateway.json(&format!("topic describe {topic}"))["partitions"][0]["forwarded"] == mark
    });
}

/// Insists on an exit code, and returns all that was printed, with the errors first.
#[track_caller]
fn ended(out: &Output, code: i32) -> String {
    let text = String::from_utf8_lossy(&[&out.stderr[..], &out.stdout].concat()).into_owned();
    assert_eq!(out.status.code(), Some(code), "{text}");
    text
}

#[track_caller]
fn assert_last_line(text: &str, line: &str) {
    assert_eq!(text.lines().last(), Some(line), "{text}");
}

/// Replaces a topic of central by one with other records.
fn replace(central: &Gateway, topic: &str, records: &[Record]) {
    central.kafka().ask(5, &deleting(topic));
    central.kafka().create(topic, 3, &[]);
    write(central, topic, records);
}

#[test]
fn verify_finds_a_missing_and_a_doubled_record() {
    let central = Gateway::fresh();
    let gateway = forwarding_to(Setup::fresh(), central.kafka_address(), "").start();
    gateway.command("topic create t --partitions 1");
    let records = readings(30);
    write(&gateway, "t", &records);
    wait_for_mark(&gateway, "t", 30);
    let text = ended(&gateway.run(&["verify", "--since", "1h"]), 0);
    assert!(
        text.starts_with("central: reading back 30 messages, roughly "),
        "{text}"
    );
    assert_last_line(&text, "once 30, missing 0, twice 0, dead letters 0");

    replace(
        &central,
        "t",
        &[&records[..6], &records[7..21], &records[20..]].concat(),
    );
    let text = ended(&gateway.run(&["verify", "t"]), 1);
    let lines = [
        "t/0: missing 1, at offset 6\n",
        "t/0: twice 1, at offset 20; central has the copies at offset 20\n",
        "edge-broker tail t -p 0 -o 6 -n 1\n",
        "edge-broker uplink resend central --missing --since 20",
    ];
    assert_contains_all(&text, &lines);
    assert_last_line(&text, "once 28, missing 1, twice 1, dead letters 0");
    let out = gateway.run(&["verify", "--json"]);
    let answer: Value = serde_json::from_slice(&out.stdout).unwrap();
    assert_eq!(
        (&answer["ok"], &answer["twice"]),
        (&json!(false), &json!(1))
    );
    let partition = &answer["uplinks"][0]["partitions"][0];
    assert_eq!(partition["missing_offsets"], json!([[6, 6]]));

    // Their timestamps at central are earlier than the period, as after a correction.
    let earlier = |it: &Record| Record {
        timestamp_ms: it.timestamp_ms - 60_000,
        ..it.clone()
    };
    replace(&central, "t", &Vec::from_iter(records.iter().map(earlier)));
    assert_eq!(gateway.json("verify")["by_content"], 30);

    // A copy with a new timestamp may be another site's.
    replace(&central, "t", &[&records[..], &[record("off")]].concat());
    let text = ended(&gateway.run(&["verify"]), 0);
    assert_contains_all(&text, &["1 message with an equal one at central"]);

    // They are too young for central's retention, and too few, until its limit is lowered.
    replace(&central, "t", &records);
    central.kafka().ask(2, &deleting_records("t", 4));
    for bytes in [-1, 1_000_000_000] {
        central.command(&format!("topic set t retention.bytes={bytes}"));
        assert_last_line(
            &ended(&gateway.run(&["verify"]), 1),
            "once 26, missing 4, twice 0, dead letters 0",
        );
    }
    let bytes = batch_of(Compression::None, &records).bytes().len() * 3 / 2;
    central.command(&format!("topic set t retention.bytes={bytes}"));
    let text = ended(&gateway.run(&["verify"]), 0);
    assert_last_line(
        &text,
        "once 26, missing 0, twice 0, dead letters 0, expired 4",
    );

    central.kill9();
    assert_contains_all(
        &ended(&gateway.run(&["verify"]), 69),
        &["not compared", "uplink check"],
    );
}

#[test]
fn verify_accounts_for_dead_letters_waiting_records_and_other_sites() {
    let central = Gateway::fresh();
    central.command("topic create t --partitions 1 max.message.bytes=2000");
    central.command("topic create narrow --partitions 1");
    let headers = "source_headers = true\n";
    let gateway = forwarding_to(Setup::fresh(), central.kafka_address(), headers).start();
    gateway.command("topic create t --partitions 1");
    gateway.command("topic create narrow --partitions 2");
    let noise: String = (0..9000).map(|_| fastrand::alphanumeric()).collect();
    let records = readings(6);
    write(&gateway, "t", &records);
    write(&gateway, "t", &[record(noise)]);
    write(&gateway, "narrow", &records[..2]);
    wait_for_mark(&gateway, "t", 7);
    write(&central, "t", &records);
    let text = ended(&gateway.run(&["verify"]), 0);
    assert_contains_all(&text, &["note: 6 messages at central not in this log"]);
    assert_last_line(
        &text,
        "once 6, missing 0, twice 0, dead letters 1, waiting 2",
    );
    assert_contains_all(
        &gateway.refusal(&["verify", "narow"]),
        &["did you mean narrow?"],
    );
    assert_contains_all(
        &gateway.refusal(&["verify", "--uplink", "x"]),
        &["one of: central"],
    );

    // The gateway has its uplink from a flag, so the command has to ask it.
    let text = ended(&gateway.run(&["central", "check"]), 1);
    let parts = [
        "central has 1 partition, and 2 are needed",
        "over 2000 bytes",
        "1 step failed",
    ];
    assert_contains_all(&text, &parts);
}

#[test]
fn verify_leaves_out_what_a_new_uplink_skipped_and_says_that_mqtt_cannot_be_read() {
    let (central, setup) = (Gateway::fresh(), Setup::fresh());
    let gateway = setup.start();
    gateway.command("topic create t --partitions 1");
    write(&gateway, "t", &readings(5));
    gateway.stop();
    let (kafka, mqtt) = (central.kafka_address(), central.mqtt());
    let config = format!(
        "[[uplink]]\nname = 'eu'\nkafka = ['{kafka}']\n{QUICK}\
         [[uplink]]\nname = 'cloud'\nmqtt = 'mqtt://{mqtt}'\n"
    );
    let gateway = setup.config(&config).start();
    wait_until("the uplink has begun", TIMEOUT, || {
        gateway.run(&["verify"]).status.success()
    });
    write(&gateway, "t", &[record("new")]);
    wait_for_mark(&gateway, "t", 6);
    let text = ended(&gateway.run(&["verify"]), 0);
    assert_contains_all(
        &text,
        &["cloud: not verified, as its server cannot be read back"],
    );
    assert_last_line(&text, "eu: once 1, missing 0, twice 0, dead letters 0");
    let refusal = gateway.refusal(&["verify", "--uplink", "cloud"]);
    assert_contains_all(&refusal, &["no log that could be read back"]);
    let checked = gateway.json("central check");
    let kinds = [0, 1].map(|at| checked["uplinks"][at]["kind"].clone());
    assert_eq!(kinds, ["kafka", "mqtt"]);
}

#[test]
fn records_of_an_earlier_card_are_neither_copies_nor_adopted() {
    let central = Gateway::fresh();
    let more = "source_headers = true\n[site]\nname = 'north'\n";
    let records = readings(6);
    let card = |setup: Setup, to| {
        let gateway = forwarding_to(setup, to, more).start();
        gateway.command("topic create t --partitions 1");
        write(&gateway, "t", &records);
        gateway
    };
    for _ in 0..2 {
        let gateway = card(Setup::fresh(), central.kafka_address());
        wait_for_mark(&gateway, "t", 6);
        let text = ended(&gateway.run(&["verify"]), 0);
        assert_last_line(&text, "once 6, missing 0, twice 0, dead letters 0");
    }
    let scratch = scratch();
    let [data, file] = ["data", "edge.toml"].map(|name| scratch.path().join(name));
    card(Setup::on(&data), reserved_address()).stop();
    let config = format!(
        "[central]\nbootstrap = ['{}']\n{more}",
        central.kafka_address()
    );
    std::fs::write(&file, config).unwrap();
    let adopt = ["verify", "--adopt", "--config", file.to_str().unwrap()];
    let text = ended(&command_on(&data, &adopt), 0);
    assert_last_line(
        &text,
        "once 0, missing 0, twice 0, dead letters 0, waiting 6",
    );
}

/// Writes records in a transaction; `commits`: none = it stays open.
fn transact(gateway: &Gateway, name: &str, records: &[Record], commits: Option<bool>) {
    let mut client = gateway.kafka();
    let producer = client.transactor(name);
    assert!(!client.add(&producer, "t").is_error());
    let request = producer.producing("t", batch_of(Compression::None, records), 0);
    client.produced(&request).unwrap();
    assert!(commits.is_none_or(|commits| !client.end(&producer, commits).is_error()));
}

#[test]
fn verify_counts_committed_records_only_and_ends_at_a_marker() {
    let central = Gateway::fresh();
    let gateway = forwarding_to(Setup::fresh(), central.kafka_address(), "").start();
    gateway.command("topic create t --partitions 1");
    let records = readings(9);
    transact(&gateway, "a", &records[..3], Some(false));
    transact(&gateway, "b", &records[3..6], Some(true));
    transact(&gateway, "c", &records[6..], None);
    wait_for_mark(&gateway, "t", 8);
    transact(&central, "d", &records, Some(false));
    let text = ended(&gateway.run(&["verify"]), 0);
    assert_last_line(&text, "once 3, missing 0, twice 0, dead letters 0");
}

#[test]
fn a_restored_folder_adopts_what_central_has_and_sends_only_the_rest() {
    let (scratch, address) = (scratch(), reserved_address());
    let [data, old, new] = ["data", "old", "new"].map(|name| scratch.path().join(name));
    let on = |dir: &Path| forwarding_to(Setup::on(dir), address, "");
    let records = readings(12);
    for (part, backup) in [(&records[..8], &old), (&records[8..], &new)] {
        let gateway = on(&data).start();
        gateway.run(&["topic", "create", "t", "--partitions", "1"]);
        write(&gateway, "t", part);
        gateway.stop();
        tools::copy_folder(&data, backup);
    }
    // Central gets the first eight, so four records of the newer backup have never left.
    let central = Setup::fresh()
        .args(&["--kafka", &address.to_string()])
        .start();
    let gateway = on(&old).start();
    wait_for_mark(&gateway, "t", 8);
    let adopt = [
        "verify",
        "--adopt",
        "--since",
        "1ms",
        "--central",
        &address.to_string(),
    ];
    assert_contains_all(&ended(&gateway.run(&adopt), 75), &["stop it"]);
    gateway.stop();

    let text = ended(&command_on(&new, &adopt), 0);
    assert_last_line(
        &text,
        "once 8, missing 0, twice 0, dead letters 0, waiting 4, adopted 8",
    );
    let gateway = on(&new).start();
    wait_for_mark(&gateway, "t", 12);
    assert_eq!(central.log("t").len(), 12);
    assert_eq!(gateway.json("verify")["once"], 12);
}

#[test]
fn check_needs_no_gateway_writes_nothing_and_its_command_grants_the_right() {
    let (central, scratch) = (Gateway::fresh(), scratch());
    let (data, address) = (
        scratch.path().join("data"),
        central.kafka_address().to_string(),
    );
    let check = |address: &str| command_on(&data, &["central", "check", "--central", address]);
    let text = ended(&check(&reserved_address().to_string()), 1);
    assert_contains_all(
        &text,
        &["ok      name", "FAILED  TCP", "connection refused"],
    );
    assert_last_line(&text, "guarantee: none; messages wait on the gateway");

    central.command("group set anonymous --publish '' --subscribe #");
    let text = ended(&check(&address), 1);
    assert_contains_all(
        &text,
        &["ok      broker", "FAILED  topic mqtt", "lacks Write"],
    );
    let (_, grant) = text.split_once("fix: edge-broker ").unwrap();
    central.command(grant.lines().next().unwrap());
    let text = ended(&check(&address), 0);
    assert_last_line(&text, "guarantee: exactly-once");
    assert!(!text.contains("warning") && !data.exists(), "{text}");

    let file = scratch.path().join("gateway.toml");
    let config = format!(
        "[site]\nname = 's'\n[central]\nbootstrap = ['{address}']\ntopic = '{{site}}.{{topic}}'"
    );
    std::fs::write(&file, config).unwrap();
    let out = command_on(
        &data,
        &[
            "central",
            "check",
            "central",
            "--config",
            file.to_str().unwrap(),
        ],
    );
    assert_contains_all(
        &ended(&out, 0),
        &["topic mqtt as s.mqtt", "will be created"],
    );
    assert!(!central.command("topic list").contains("s.mqtt"));
}

#[test]
fn check_fails_for_a_pair_whose_referee_would_forget_and_only_warns_a_single_gateway() {
    let (central, network) = (Gateway::fresh(), Network::new());
    central.command("topic create edge-site --partitions 1 cleanup.policy=delete");
    let address = central.kafka_address().to_string();
    let pair = [1, 2].map(|number| network.setup(number, "").central(&address).start());
    let check = |code| ended(&pair[0].run(&["central", "check"]), code);
    assert_contains_all(&check(0), &["warning referee"]);
    found(&pair);
    let text = check(1);
    let (_, failure) = text.split_once("FAILED  referee").unwrap();
    let (_, fix) = failure.split_once("fix: edge-broker ").unwrap();
    central.command(fix.lines().next().unwrap());
    assert_contains_all(&check(0), &["allows the transactions of a pair"]);
}

#[test]
fn a_topic_that_the_gateway_created_takes_a_later_picture_and_check_mentions_one_that_does_not() {
    let central = Gateway::fresh();
    central.command("topic create old");
    let route = "source_headers = true\n[[route]]\nfilter = 'cam/#'\ntopic = 'cam'\n";
    let gateway = forwarding_to(Setup::fresh(), central.kafka_address(), route).start();
    gateway.command("topic create old");
    let mut camera = gateway.connect(&Hello::v3("camera"));
    for bytes in [10, 1_500_000] {
        let noise = Vec::from_iter((0..bytes).map(|_| fastrand::u8(..)));
        camera.publish_acked("cam/door", &noise);
        gateway.command("uplink flush central");
    }
    assert_eq!(central.json("topic describe cam")["records"], 2);

    for flags in [
        &[][..],
        &["--central", &central.kafka_address().to_string()],
    ] {
        let text = ended(&gateway.run(&[&["central", "check"], flags].concat()), 0);
        assert_contains_all(
            &text,
            &["over 1048588 bytes", "set old max.message.bytes=226"],
        );
        assert!(
            !text.contains("set cam") && !text.contains("warning"),
            "{text}"
        );
    }
}

#[test]
fn verify_says_what_it_cannot_tell_if_nothing_names_the_site() {
    let central = Gateway::fresh();
    let ours = readings(3);
    let mut theirs = ours.clone();
    theirs.iter_mut().for_each(|it| it.timestamp_ms += 100);
    let site = |keys: &str, records: &[Record]| {
        let gateway = forwarding_to(Setup::fresh(), central.kafka_address(), keys).start();
        gateway.command("topic create t --partitions 1");
        write(&gateway, "t", records);
        wait_for_mark(&gateway, "t", 3);
        gateway
    };
    let north = site("", &ours);
    let text = ended(&north.run(&["verify"]), 0);
    assert!(!text.contains("note"), "{text}");
    site("", &theirs).stop();
    let text = ended(&north.run(&["verify"]), 0);
    assert_contains_all(&text, &["cannot tell if that is a copy", "twice 0"]);
    replace(&central, "t", &theirs);
    let text = ended(&north.run(&["verify"]), 0);
    assert_contains_all(
        &text,
        &[
            "3 messages found only by content: cannot tell",
            "source_headers = true",
        ],
    );

    // No other site writes to a topic with this site's name, so there a copy is a duplicate.
    let east = site("topic = '{site}.{topic}'\n[site]\nname = 'east'", &ours);
    write(&central, "east.t", &theirs[1..2]);
    let text = ended(&east.run(&["verify"]), 1);
    assert_contains_all(&text, &["twice 1, at offset 1", "has another timestamp"]);
}

/// A gateway that has forwarded four records as `old`, and then three as `new`.
fn renamed(central: &Gateway, data: &Path, keys: &str) -> Gateway {
    let start = |name: &str| {
        let keys = format!("{keys}\n[site]\nname = '{name}'");
        forwarding_to(Setup::on(data), central.kafka_address(), &keys).start()
    };
    let (gateway, records) = (start("old"), readings(7));
    gateway.command("topic create t --partitions 1");
    write(&gateway, "t", &records[..4]);
    wait_for_mark(&gateway, "t", 4);
    gateway.stop();
    let gateway = start("new");
    write(&gateway, "t", &records[4..]);
    wait_for_mark(&gateway, "t", 7);
    gateway
}

#[test]
fn verify_finds_what_a_site_sent_under_its_earlier_name_and_takes_no_other_site_for_it() {
    let (central, data, keys) = (Gateway::fresh(), scratch(), "source_headers = true");
    let gateway = renamed(&central, data.path(), keys);
    let text = ended(&gateway.run(&["verify"]), 0);
    assert_last_line(&text, "once 7, missing 0, twice 0, dead letters 0");
    assert_eq!(gateway.json("uplink resend central --missing")["sent"], 0);

    // Another site sends the same values under the same names and offsets.
    central.kafka().ask(2, &deleting_records("t", 7));
    renamed(&central, scratch().path(), keys).stop();
    let text = ended(&gateway.run(&["verify"]), 1);
    assert_last_line(&text, "once 0, missing 7, twice 0, dead letters 0");
}

#[test]
fn verify_advises_no_resend_of_what_may_be_in_the_topic_of_an_earlier_name() {
    let (central, data) = (Gateway::fresh(), scratch());
    let gateway = renamed(&central, data.path(), "topic = '{site}.{topic}'");
    let text = ended(&gateway.run(&["verify"]), 69);
    assert_contains_all(&text, &["new.t lacks the first messages", "cannot tell"]);
    assert!(!text.contains("resend"), "{text}");
    let counts = "once 3, missing 0, twice 0, dead letters 0, not compared 4";
    assert_last_line(&text, counts);

    // A topic that was created again has certainly lost messages.
    replace(&central, "new.t", &[record("other")]);
    let text = ended(&gateway.run(&["verify"]), 1);
    assert_contains_all(&text, &["missing 7", "to send the missing again"]);
    assert_eq!(gateway.json("uplink resend central --missing")["sent"], 7);
}

#[test]
fn check_mentions_without_a_warning_that_central_replaces_the_times_of_readings() {
    let central = Gateway::fresh();
    central.command("topic set mqtt retention.ms=3600000 message.timestamp.type=LogAppendTime");
    let (data, address) = (scratch(), central.kafka_address().to_string());
    let out = command_on(data.path(), &["central", "check", "--central", &address]);
    let text = ended(&out, 0);
    assert_contains_all(&text, &["it has LogAppendTime", "its own time is lost"]);
    assert!(!text.contains("warning"), "{text}");
}
