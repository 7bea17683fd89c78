//! JSON fields with their types, HTTP routes, metrics and alarm codes of running gateways.
//!
//! A field that is left out while it is unknown can be seen only in the right situation. So the
//! gateway here has clients of every kind, a parked topic, a dead letter, a loss and a partner.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;

use kafka_wire::Bytes;
use serde_json::Value;

use super::Facts;
use crate::old_data::archive::fixture;
use crate::old_data::pair::leader_of_both;
use test_support::gateway::{Gateway, Setup, command_on, program};
use test_support::mqtt::{Client, Hello, Packet, SOON, frame, string};
use test_support::{reserved_address, scratch, wait_until};

/// Fields that depend on the machine or on the moment, so that no test can insist on them.
const UNSTEADY: [&str; 4] = ["synced", "next_try_ms", "room_s", "month_projected_bytes"];

/// Fields whose values are names that programs compare.
const NAMES: [&str; 4] = ["degree", "cause", "guarantee", "mqtt_version"];

const CONFIG: &str = "[storage]\nwear_gb_per_day = 20\n[mqtt]\ntopic_levels_max = 4\n\
    [[route]]\nfilter = \"parked/#\"\ntopic = \"parked\"\n\
    [central]\ncreate_topics = false\nlinger_ms = 0\ndrain_jitter_s = 0\n\
    link_gb_per_month_max = 9\nguarantee = \"at-least-once\"";

/// Commands in an order in which each succeeds. The words before the colon name the answer.
const COMMANDS: [&str; 32] = [
    "topic create: orders --partitions 2",
    "topic set: orders retention.ms=86400000",
    "topic describe: mqtt",
    "topic list: --all",
    "publish: orders text -k key -H name=value",
    "tail: orders --from-beginning -e",
    "tail: mqtt --from-beginning -e",
    "group set: line --publish a/# --subscribe b/# --deny c/# --client-id line-*",
    "user set: press --group line --publish a/# --subscribe b/# --deny c/#",
    "user list:",
    "group list:",
    "clients:",
    "clients --gone:",
    "sessions:",
    "subscriptions:",
    "retained:",
    "retained: state/# --clear --yes",
    "kick: away --forget",
    "user password: press",
    "user remove: press",
    "group remove: line",
    "device add: valve",
    "device list:",
    "device revoke: valve",
    "central retry: parked",
    "central letters:",
    "central letters: --seen",
    "topic delete: orders",
    "certificate:",
    "certificate client: press",
    "check-config: --effective /dev/null",
    "check-config: /dev/null",
];

pub fn observe() -> Facts {
    let (mut facts, folder) = (Facts::new(), scratch());
    let network = format!("127.{}.{}", fastrand::u8(1..), fastrand::u8(..));
    let member = |number: u8| {
        let site = format!("[site]\nlisten = \"{network}.{number}:4883\"\nreferee = \"none\"");
        Setup::on(&folder.path().join(format!("gw{number}"))).config(&site)
    };
    let central = Gateway::start(&folder.path().join("central"));
    central.ask(&["topic", "set", "mqtt", "max.message.bytes=1024"]);
    let setup = member(1)
        .local_anonymous()
        .config(CONFIG)
        .args(&["--device", "127.0.0.1:0"]);
    let gateway = setup.central(&central.kafka_address().to_string()).start();

    add_routes(&mut facts, &gateway);
    let _connected = connect_clients(&mut facts, &gateway);
    add_trouble(&mut facts, &gateway);
    for command in COMMANDS {
        ask(&mut facts, &gateway, command);
    }
    let database = fixture("mosquitto-2.0.11.db");
    let file = database.to_str().unwrap();
    let imported = central.ask(&["import", "mosquitto-db", "--anyway", "--json", file]);
    add_json(&mut facts, "import mosquitto-db", imported.as_bytes());
    add_site(&mut facts, &gateway, &member(2).start());
    add_own_processes(&mut facts, folder.path(), &network);
    facts
}

/// Runs a line of [`COMMANDS`], adds the fields of its answer, and gives the first answer.
pub fn ask(facts: &mut Facts, gateway: &Gateway, command: &str) -> Value {
    let (name, rest) = command.split_once(':').unwrap();
    let args: Vec<&str> = name.split(' ').chain(rest.split_whitespace()).collect();
    let said = gateway.ask(&[&args[..], &["--json"]].concat());
    add_json(facts, name, said.as_bytes())
}

pub fn add_json(facts: &mut Facts, name: &str, said: &[u8]) -> Value {
    let values = serde_json::Deserializer::from_slice(said).into_iter();
    let mut values: Vec<Value> = values.map(|value| value.expect(name)).collect();
    for value in &values {
        add_fields(facts, &format!("json {name}: $"), value);
    }
    assert!(!values.is_empty(), "{name} printed nothing");
    values.remove(0)
}

fn add_fields(facts: &mut Facts, path: &str, value: &Value) {
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    facts.insert(format!("{path} is {kind}"));
    for item in value.as_array().into_iter().flatten() {
        add_fields(facts, &format!("{path}[]"), item);
    }
    let fields = value.as_object().into_iter().flatten();
    for (name, field) in fields.filter(|(name, _)| !UNSTEADY.contains(&&name[..])) {
        add_fields(facts, &format!("{path}.{name}"), field);
        if NAMES.contains(&&name[..]) {
            facts.insert(format!("{path}.{name} can be {field}"));
        }
    }
}

/// Adds what `status`, `/status` and `/metrics` show at this moment.
pub fn add_status(facts: &mut Facts, gateway: &Gateway) {
    add_fields(facts, "json status: $", &gateway.status());
    add_json(facts, "/status", gateway.get("/status").1.as_bytes());
    for line in gateway.get("/metrics").1.lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            facts.insert(format!("metric {name_and_type}"));
        } else if !line.starts_with('#') {
            let name = line.split(['{', ' ']).next().unwrap();
            let parts: Vec<&str> = line[name.len()..].split('"').collect();
            let labels = parts
                .as_chunks::<2>()
                .0
                .iter()
                .map(|pair| pair[0].trim_matches(['{', ',', '=']));
            facts.insert(format!(
                "metric {name}{{{}}}",
                labels.collect::<Vec<_>>().join(",")
            ));
            facts.extend((name == "edge_alarm").then(|| format!("alarm {}", parts[1])));
        }
    }
}

/// A user who is connected, a session that is away, a shared one, and a group of Kafka.
fn connect_clients(facts: &mut Facts, gateway: &Gateway) -> Client {
    let user = ask(facts, gateway, "user add: press");
    let hello = Hello::v5("press").login("press", user["password"].as_str().unwrap());
    let mut press = gateway.connect(&hello);
    // It has the subscription identifier 9.
    press.send(&frame(
        0x82,
        &[vec![0, 1, 2, 0x0b, 9], string("set"), vec![1]].concat(),
    ));
    press.wait(|packet| matches!(packet, Packet::Suback { .. }));
    press.subscribe(&[("too/many/levels/for/it", 0)]);
    press.retain_acked("state/text", b"on");
    press.retain_acked("state/bytes", b"\xff");
    let mut away = gateway.connect(&Hello::v3("away").persistent());
    away.subscribe(&[("jobs", 1), ("$share/workers/jobs", 1)]);
    away.leave();

    let mut consumer = gateway.kafka();
    let member = consumer.join_alone("readers", &Bytes::new());
    consumer.commit(&member.committing("mqtt", 1, ""));
    press
}

/// Central refuses one message and one topic, and a topic is deleted before central has it.
fn add_trouble(facts: &mut Facts, gateway: &Gateway) {
    let noise: String = std::iter::repeat_with(fastrand::alphanumeric)
        .take(9000)
        .collect();
    gateway.ask(&["topic", "create", "doomed"]);
    for (topic, payload) in [
        ("too/large", &noise[..]),
        ("parked/1", "1"),
        ("doomed", "1"),
    ] {
        gateway.ask(&["publish", topic, payload]);
    }
    gateway.ask(&["topic", "delete", "doomed"]);
    wait_until("status shows all of it", SOON, || {
        let status = gateway.status();
        let is_parked = status["topics"].to_string().contains("parked_ms");
        let paths = [
            "/letters/newest",
            "/ledger/entries/0",
            "/forward/oldest_age_ms",
        ];
        is_parked && paths.iter().all(|path| status.pointer(path).is_some())
    });
    add_status(facts, gateway);
}

fn add_site(facts: &mut Facts, first: &Gateway, second: &Gateway) {
    let invitation = ask(facts, first, "site invite: --name gw1");
    let token = invitation["token"].as_str().unwrap();
    ask(facts, second, &format!("site join: {token} --name gw2"));
    leader_of_both(first);
    ask(facts, first, "site status:");
    add_status(facts, first);
    ask(facts, first, "site remove: gw2");
}

/// Commands that need no running gateway, or are one.
fn add_own_processes(facts: &mut Facts, folder: &Path, network: &str) {
    let file = folder.join("settings.toml");
    let path = file.to_str().unwrap();
    std::fs::write(&file, "[mqtt]\nhold_s_max = 0\n").unwrap();
    let refusal = command_on(folder, &["check-config", "--json", path]);
    add_json(facts, "check-config", &refusal.stdout);

    // The log gets its first line from a central that does not answer.
    let central = format!("[central]\nbootstrap = [\"{}\"]", reserved_address());
    std::fs::write(&file, format!("[log]\nformat = \"json\"\n{central}")).unwrap();
    let doors = ["--mqtt", "--kafka", "--admin", "--device"].map(|flag| [flag, "127.0.0.1:0"]);
    let serve = [&["serve", "--config", path], doors.as_flattened()].concat();
    let referee = ["referee", "--listen", &format!("{network}.9:4883")];
    for args in [&serve[..], &referee] {
        let mut command = program();
        command
            .args(args)
            .arg("--json")
            .arg("--data")
            .arg(folder.join(args[0]));
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let answer = first_json(child.stdout.as_mut().unwrap());
        let log = (args[0] == "serve").then(|| first_json(child.stderr.as_mut().unwrap()));
        child.kill().and_then(|()| child.wait()).unwrap();
        add_json(facts, args[0], answer.as_bytes());
        if let Some(line) = log {
            add_json(facts, "the log", line.as_bytes());
        }
    }
    let demo = Vec::from_iter("demo --json --seconds 6 --devices 2 --rate 50".split(' '));
    let report = command_on(&folder.join("demo"), &demo);
    add_json(facts, "demo", &report.stdout);
}

fn first_json(from: impl Read) -> String {
    let mut lines = BufReader::new(from).lines().map(Result::unwrap);
    lines.find(|line| line.starts_with('{')).unwrap()
}

/// Routes at the TCP address with their status and type, and those that the socket knows.
fn add_routes(facts: &mut Facts, gateway: &Gateway) {
    for method in ["GET", "HEAD"] {
        for path in ["/health", "/ready", "/metrics", "/status"] {
            let head = request(TcpStream::connect(gateway.http()).unwrap(), method, path);
            let kind = head
                .lines()
                .find_map(|line| line.strip_prefix("content-type: "));
            facts.insert(format!(
                "route {method} {path}: {} {}",
                &head[9..12],
                kind.unwrap()
            ));
        }
    }
}

/// The answer to a request without a body.
fn request(mut stream: TcpStream, method: &str, path: &str) -> String {
    let head = format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    std::io::read_to_string(stream).unwrap()
}
