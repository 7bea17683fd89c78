//! `central check` and `verify` against a real Kafka with ACLs and a listener that is set up wrong.

mod sent_again;
mod settings;

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use kafka_wire::Compression;
use kafka_wire::protocol::DeleteAclsRequest;
use kafka_wire::protocol::delete_acls_request::DeleteAclsFilter;
use test_support::gateway::{Gateway, Setup, command_on};
use test_support::kafka::Kafka;
use test_support::raw_kafka::Client;
use test_support::raw_kafka::topics::{batch_of, deleting_records, record};
use test_support::{assert_contains_all, eventually, proved, reserved_address, scratch, tools};

use crate::forwarding::versions;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Clients without a login may do everything, and the user `edge` nothing.
const GUARDED: &str = r#"
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,RELAY:PLAINTEXT,\
  LOGIN:SASL_PLAINTEXT,WRONG:PLAINTEXT
sasl.enabled.mechanisms=PLAIN
listener.name.login.plain.sasl.jaas.config=\
  org.apache.kafka.common.security.plain.PlainLoginModule required user_edge="sesame";
"#;

/// A Kafka with a listener that asks for a login, and one that advertises a closed port.
fn start(dir: &Path) -> (Kafka, [SocketAddr; 3]) {
    let [login, wrong, closed] = [(); 3].map(|()| reserved_address());
    let jars = tools::installed(&format!("kafka-{}", versions()[0]));
    let listeners = format!("LOGIN://{login},WRONG://{wrong},");
    let mut kafka = Kafka::new(dir, &jars, &listeners, GUARDED, &[]);
    let advertised = format!("advertised.listeners={listeners}");
    let mistaken = advertised.replace(&wrong.to_string(), &closed.to_string());
    let properties = fs::read_to_string(kafka.config()).unwrap();
    fs::write(kafka.config(), properties.replace(&advertised, &mistaken)).unwrap();
    kafka.resume();
    (kafka, [login, wrong, closed])
}

/// Runs a command until it prints these words with this exit code, as Kafka applies changes late.
fn until(code: i32, words: &str, run: impl Fn() -> Output) -> String {
    eventually(words, TIMEOUT, || {
        let out = run();
        let text = String::from_utf8_lossy(&[out.stderr, out.stdout].concat()).into_owned();
        println!("{text}");
        (out.status.code() == Some(code) && text.contains(words)).then_some(text)
    })
}

/// Runs the first `kafka-acls.sh` after these words, as a user who may.
fn grant(kafka: &Kafka, text: &str, words: &str) {
    let (_, rest) = text.split_once(words).unwrap();
    let (_, command) = rest
        .split_once("kafka-acls.sh --bootstrap-server ")
        .unwrap();
    let (_, flags) = command.lines().next().unwrap().split_once(' ').unwrap();
    kafka.tool("org.apache.kafka.tools.AclCommand", flags);
}

/// Takes an operation away from everybody, by its code.
fn revoke(kafka: &Kafka, operation: i8) {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(1)
        .with_pattern_type_filter(1)
        .with_operation(operation)
        .with_permission_type(1);
    let request = DeleteAclsRequest::default().with_filters(vec![filter]);
    Client::connect(kafka.door).ask(3, &request);
}

fn login_config(dir: &Path, address: SocketAddr) -> String {
    let password = dir.join("password");
    fs::write(&password, "sesame").unwrap();
    fs::set_permissions(&password, PermissionsExt::from_mode(0o600)).unwrap();
    format!(
        "[topics]\npartitions = 1\n[central]\nbootstrap = ['{address}']\ndrain_jitter_s = 0\n\
         [central.sasl]\nmechanism = 'PLAIN'\nuser = 'edge'\npassword_file = {password:?}\n"
    )
}

/// Deletes the first message at central, and writes the third once more.
fn plant(kafka: &Kafka) {
    let third = kafka.read("mqtt").swap_remove(2);
    let mut copy = record(third.payload);
    copy.timestamp_ms = third.timestamp_ms;
    copy.key = third.key.map(Into::into);
    let header = |(key, value): (String, String)| kafka_wire::Header {
        key: key.into(),
        value: Some(value.into()),
    };
    copy.headers = third.headers.into_iter().map(header).collect();
    let mut client = Client::connect(kafka.door);
    client
        .produce("mqtt", &batch_of(Compression::None, &[copy]))
        .unwrap();
    client.ask(2, &deleting_records("mqtt", 1));
}

fn verify_what_is_planted(kafka: &Kafka, gateway: &Gateway) {
    for value in ["on", "off", "on", "on", "off"] {
        gateway.ask(&["publish", "plant/lamp", value]);
    }
    let verify = || gateway.run(&["verify", "--since", "1h"]);
    until(0, "once 5, missing 0, twice 0, dead letters 0\n", verify);
    plant(kafka);
    let text = until(1, "once 3, missing 1, twice 1, dead letters 0\n", verify);
    assert_contains_all(&text, &["missing 1, at offset 0\n", "copies at offset 5\n"]);
}

fn check_commands_and_referee(kafka: &Kafka, file: &Path, check: &dyn Fn() -> Output) {
    let config = fs::read_to_string(file).unwrap();
    let commands = "[central.commands]\ntopic = 'orders'\nallow = ['#']\n";
    fs::write(file, config.clone() + commands).unwrap();
    Client::connect(kafka.door).create("orders", 1, &[]);
    let describe = "--add --allow-principal User:edge --operation Describe --topic orders";
    kafka.tool("org.apache.kafka.tools.AclCommand", describe);
    let text = until(1, "orders: the user lacks Read", check);
    assert_contains_all(
        &text,
        &["warning status records", "edge-site: the user has no right"],
    );
    grant(kafka, &text, "orders: the user lacks Read");
    grant(kafka, &text, "central refuses our user transactions");
    until(0, "the cluster allows the transactions of a pair", check);
    fs::write(file, config).unwrap();
}

#[test]
fn check_names_what_kafka_refuses_and_verify_finds_what_is_planted() {
    let scratch = scratch();
    let (kafka, [login, wrong, closed]) = start(&scratch.path().join("kafka"));
    let (data, file) = (
        scratch.path().join("data"),
        scratch.path().join("edge.toml"),
    );
    let config = login_config(scratch.path(), login);
    fs::write(&file, &config).unwrap();
    let check_by = |flag, value: &str| command_on(&data, &["central", "check", flag, value]);
    let check = || check_by("--config", file.to_str().unwrap());

    let text = until(1, "FAILED  broker 1", || {
        check_by("--central", &wrong.to_string())
    });
    assert_contains_all(
        &text,
        &[
            &closed.to_string(),
            "advertised.listeners",
            "guarantee: none",
        ],
    );
    until(1, "needs a login", || {
        check_by("--central", &login.to_string())
    });
    grant(
        &kafka,
        &until(1, "the user has no right to it", check),
        "topic mqtt",
    );
    until(0, "will be created", check);
    assert!(kafka.topics().is_empty(), "the check has created a topic");

    let gateway = Setup::on(&data).config(&config).start();
    verify_what_is_planted(&kafka, &gateway);
    let text = until(0, "kept 7 d, rights Write Read DescribeConfigs", check);
    assert!(text.ends_with("guarantee: exactly-once\n"), "{text}");
    check_commands_and_referee(&kafka, &file, &check);
    // Without DescribeConfigs, nothing explains the record that was deleted.
    revoke(&kafka, 10);
    until(0, "the user lacks DescribeConfigs", check);
    until(1, "once 3, missing 1", || gateway.run(&["verify"]));
    let resend = ["uplink", "resend", "central", "--missing"];
    let text = until(1, "does not tell whether it compacts mqtt", || {
        gateway.run(&resend)
    });
    assert_contains_all(
        &text,
        &["sent 0", "--operation DescribeConfigs --topic mqtt"],
    );
    assert_eq!(
        gateway.json("uplink resend central --missing --force")["sent"],
        1
    );
    revoke(&kafka, 3);
    until(0, "but without Read", check);
    until(69, "--operation Read --topic mqtt", || {
        gateway.run(&["verify"])
    });
    revoke(&kafka, 4);
    until(1, "the user lacks Write, Read", check);
    proved!("a wrong advertised listener, missing rights, a missing and a doubled record");
}
