//! The fixture of one gateway, with every kind of state that a gateway keeps.
//!
//! State is stored in two forms: as entries of the log, and in checkpoints. So everything is made
//! in two rounds. An orderly stop puts the first round into a checkpoint, and `kill -9` leaves the
//! second one in the log only. Every name begins with the name of its round.

use std::path::Path;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::archive::{BACKUP_CONFIG, after_a_boot, back_up, can_boot, notes, save_notes};
use super::{accounts, devices, kafka, mqtt};
use test_support::clock::Clocks;
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Hello, Packet, SOON};
use test_support::{eventually, scratch, wait_until};

const ROUNDS: [&str; 2] = ["checkpoint", "log"];

/// Messages of a round that central has, and as many that it lacks.
const FORWARDED: usize = 50;

/// Fields of answers that a start may change. Waiting messages are checked as clients get them.
const CHANGING: [&str; 9] = [
    "connected",
    "line",
    "heard_ms",
    "away_ms",
    "ends_in_ms",
    "waiting",
    "more_may_wait",
    "forwarded",
    "stored_bytes",
];

const CONFIG: &str = r#"
[site]
name = "plant-north"
[topics]
"retention.ms" = -1
[mqtt]
session_expiry_s_max = 4_294_967_295
[[route]]
filter = "+/backlog/#"
topic = "{1}-backlog"
[[route]]
filter = "+/doomed"
topic = "{1}-doomed"
[central]
linger_ms = 0
drain_jitter_s = 0"#;

/// The gateway of the fixture in `folder`. It forwards to `central`; its file ends in `[central]`.
pub fn setup(folder: &Path, central: &Gateway) -> Setup {
    let setup = after_a_boot(&folder.join("data")).config(CONFIG);
    let setup = setup.central(&central.kafka_address().to_string());
    setup.args(&["--device", "127.0.0.1:0"])
}

pub fn write(folder: &Path) {
    let mut passwords = Map::new();
    let mut write_round = |round: &str| {
        let central_data = scratch();
        // Central takes only the backlog of this round, so that of the first one goes on waiting.
        let central = Gateway::start(central_data.path());
        central.ask(&["topic", "create", &format!("{round}-backlog")]);
        let gateway = setup(folder, &central)
            .config("create_topics = false")
            .start();
        write_backlog(&gateway, central, round);
        passwords.insert(round.to_owned(), accounts::write(&gateway, round).into());
        devices::write(&gateway, round);
        mqtt::write(&gateway, round);
        kafka::write(&gateway, round);
        // The places of sessions reach the log within two seconds, and a publish syncs them.
        std::thread::sleep(Duration::from_secs(4));
        gateway.ask(&["publish", "last/word", "synced"]);
        gateway
    };
    assert!(write_round(ROUNDS[0]).stop().0.success());
    let gateway = write_round(ROUNDS[1]);
    let _connected = mqtt::connect_with_will(&gateway, "plug");
    let ledger = gateway.status()["ledger"]["entries"].clone();
    let answers = answers(&gateway, &queries(&gateway));
    gateway.kill9();
    back_up(folder, "data", BACKUP_CONFIG);
    let notes = json!({ "passwords": passwords, "ledger": ledger, "answers": answers });
    save_notes(folder, &notes);
}

pub fn check(folder: &Path) {
    let (notes, central_data) = (notes(folder), scratch());
    let central = Gateway::start(central_data.path());
    let gateway = setup(folder, &central).start();
    let recorded = notes["answers"].as_object().unwrap();
    // With this machine's own uptime, the open transactions may time out and get a marker.
    let is_steady = |query: &&String| can_boot() || !query.contains("-payments");
    let queries: Vec<String> = recorded.keys().filter(is_steady).cloned().collect();
    for (query, answer) in answers(&gateway, &queries) {
        assert_includes(&answer, &recorded[&query], &query);
    }
    check_ledger(&gateway, &notes["ledger"]);
    for round in ROUNDS {
        check_backlog(&gateway, &central, round);
        kafka::check(&gateway, round);
        mqtt::check(&gateway, round);
        devices::check(&gateway, round);
        let password = notes["passwords"][round].as_str().unwrap();
        accounts::check(&gateway, round, password);
    }
}

/// Clients have two minutes to come back before their wills are sent.
pub fn check_will(folder: &Path) {
    let clocks = Clocks::up_for(&folder.join("clocks"), Duration::from_secs(1));
    let config = CONFIG.split("[central]").next().unwrap();
    let gateway = Setup::on(&folder.join("data"))
        .local_anonymous()
        .config(config)
        .clock(&clocks)
        .start();
    let mut reader = gateway.subscriber(
        &Hello {
            keep_alive_s: 0,
            ..Hello::v3("")
        },
        "wills/plug",
        1,
    );
    let will = eventually("the will is sent", Duration::from_secs(60), || {
        clocks.pass(Duration::from_secs(30));
        reader
            .try_wait(Duration::from_millis(500), Packet::is_publish)
            .ok()
    });
    assert!(
        matches!(&will, Packet::Publish { payload, .. } if payload == b"offline"),
        "{will:?}"
    );
}

/// Commands whose answers show everything that is stored.
fn queries(gateway: &Gateway) -> Vec<String> {
    let lists = ["user list", "group list", "device list"];
    let of_clients = ["sessions", "subscriptions", "retained"];
    let mut all: Vec<String> = lists
        .into_iter()
        .chain(of_clients)
        .map(Into::into)
        .collect();
    let topics = gateway.json("topic list");
    let topics = topics.as_array().unwrap().iter();
    for topic in topics.map(|topic| topic["name"].as_str().unwrap()) {
        all.push(format!("topic describe {topic}"));
        all.push(format!("tail {topic} --from-beginning -e"));
    }
    all.push("tail _wills --from-beginning -e".into());
    all
}

/// The lines of JSON that each command prints.
fn answers(gateway: &Gateway, queries: &[String]) -> Map<String, Value> {
    let answer = |query: &String| {
        let args: Vec<&str> = query.split(' ').chain(["--json"]).collect();
        let said = gateway.ask(&args);
        let values = serde_json::Deserializer::from_str(&said).into_iter::<Value>();
        let mut values: Vec<Value> = values.map(Result::unwrap).collect();
        // Sessions are listed by how long their clients are away, which a start changes.
        if query == "sessions" {
            let items = values[0]["items"].as_array_mut().unwrap();
            items.sort_by_key(|session| session["client"].to_string());
        }
        (query.clone(), values.into())
    };
    queries.iter().map(answer).collect()
}

/// Today's answer has everything of the recorded one. Its objects may have more fields.
fn assert_includes(today: &Value, recorded: &Value, place: &str) {
    match (today, recorded) {
        (Value::Object(_), Value::Object(fields)) => {
            let lasting = fields
                .iter()
                .filter(|(name, _)| !CHANGING.contains(&&name[..]));
            for (name, field) in lasting {
                assert_includes(&today[name], field, &format!("{place}.{name}"));
            }
        }
        (Value::Array(items), Value::Array(old)) if items.len() == old.len() => {
            for (at, (item, old)) in items.iter().zip(old).enumerate() {
                assert_includes(item, old, &format!("{place}[{at}]"));
            }
        }
        _ => assert_eq!(today, recorded, "{place}"),
    }
}

/// Forwards one half of a topic, and stores the other half when central is gone.
fn write_backlog(gateway: &Gateway, central: Gateway, round: &str) {
    let mut device = gateway.connect(&Hello::v3("meter"));
    let mut publish = |numbers: std::ops::Range<usize>| {
        for number in numbers {
            device.publish_acked(&format!("{round}/backlog/1"), reading(number).as_bytes());
        }
    };
    publish(0..FORWARDED);
    wait_until("central has the first half", SOON, || {
        forwarded(gateway, round) == FORWARDED
    });
    central.kill9();
    publish(FORWARDED..2 * FORWARDED);
    // These count in the ledger, because central never gets them.
    for _ in 0..3 {
        device.publish_acked(&format!("{round}/doomed"), b"deleted");
    }
    gateway.ask(&["topic", "delete", &format!("{round}-doomed")]);
}

fn check_backlog(gateway: &Gateway, central: &Gateway, round: &str) {
    wait_until("central has the second half", SOON, || {
        forwarded(gateway, round) == 2 * FORWARDED
    });
    let arrived = central.values(&format!("{round}-backlog"));
    let second_half: Vec<String> = (FORWARDED..2 * FORWARDED).map(reading).collect();
    assert_eq!(arrived, second_half, "{round}");
}

fn reading(number: usize) -> String {
    format!(r#"{{"meter":"hall-2","sample":{number},"voltage":229.8,"current":4.25,"unit":"kWh"}}"#)
}

fn forwarded(gateway: &Gateway, round: &str) -> usize {
    let topic = gateway.json(&format!("topic describe {round}-backlog"));
    topic["partitions"][0]["forwarded"].as_u64().unwrap() as usize
}

fn check_ledger(gateway: &Gateway, recorded: &Value) {
    let ledger = &gateway.status()["ledger"];
    assert_eq!(ledger["lost"], 0, "{ledger:#}");
    let facts = |entries: &Value| -> Vec<[Value; 5]> {
        let fields = ["cause", "topic", "count", "first_ms", "last_ms"];
        let entries = entries.as_array().unwrap().iter();
        entries
            .map(|entry| fields.map(|name| entry[name].clone()))
            .collect()
    };
    assert!(facts(recorded).len() >= ROUNDS.len(), "{recorded:#}");
    assert_eq!(facts(&ledger["entries"]), facts(recorded));
}
