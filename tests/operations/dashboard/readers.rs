//! Records come through every door, rule and bridge, and all readers agree on topic and rights.
//!
//! Each payload is `{"id":N}`. The test knows the MQTT topic that it gave to each N, and nothing
//! about the headers that the gateway stores.

use std::collections::BTreeSet;

use edge_site::{Compression, Header, Unpacked, headers};
use serde_json::{Value, json};
use test_support::bridged::{Subscriber, publisher};
use test_support::commands::command;
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, frame, string};
use test_support::page::Tab;
use test_support::process::TIMEOUT;
use test_support::raw_kafka::topics::{batch_of, batches, deleting_records, fetching, record};
use test_support::sensor::{KEY_HEX, Sensor};
use test_support::{assert_contains, seed, wait_until};

use super::{column, operator};

const MESSAGES: usize = 48;
const DENIAL: &str = "--subscribe $admin/messages --subscribe # --deny dev/+/recipe/#";

/// The rules, with the prefix that each puts before the MQTT topic.
const RULES: [(&str, &str); 3] = [("copies", ""), ("moved", "m/"), ("rows", "r/m/")];
const CONFIG: &str = r#"
[site]
name = "north"
[central]
drain_jitter_s = 0
[central.commands]
allow = ["dev/#"]
[[route]]
filter = "dev/#"
topic = "raw"
[[rule]]
name = "copies"
from = "raw"
to = "copies"
start = "oldest"
where = "topic LIKE 'dev/%'"
select = "payload.id, topic AS seen"
[[rule]]
name = "moved"
from = "copies"
to = "moved"
start = "oldest"
select = "payload.id, 1 AS moved"
mqtt_topic = "'m/' || topic"
[[rule]]
name = "rows"
from = "moved"
to = "rows"
start = "oldest"
window_s = 1
mqtt_topic = "'r/' || topic"
select = "max(payload.id) AS id, count(*) AS n"
"#;

#[derive(Clone, Copy, PartialEq)]
enum Door {
    Mqtt,
    KafkaByHeader,
    KafkaByKey,
    Device,
    CommandLine,
    Import,
    Bridge,
    Central,
}

struct Sent {
    id: usize,
    door: Door,
    topic: String,
}

struct Plant {
    gateway: Gateway,
    central: Gateway,
    broker: Gateway,
    sent: Vec<Sent>,
}

/// Messages as their ids and MQTT topics, sorted.
type Seen = Vec<(usize, String)>;

fn id_of(payload: &str) -> Option<usize> {
    Some(payload.parse::<Value>().ok()?["id"].as_u64()? as usize)
}

fn seen(messages: impl IntoIterator<Item = (String, String)>) -> Seen {
    let numbered = |(topic, payload): (String, String)| Some((id_of(&payload)?, topic));
    let mut all = Vec::from_iter(messages.into_iter().filter_map(numbered));
    all.sort();
    all
}

fn split(line: &str) -> (String, String) {
    let (topic, payload) = line.split_once(' ').unwrap();
    (topic.into(), payload.into())
}

fn is_open(sent: &Sent) -> bool {
    !sent.topic.contains("recipe")
}

/// A header that would mislead a reader which trusted it.
fn forged(random: &mut fastrand::Rng) -> (&'static str, &'static str) {
    let all = [
        ("edge-read-by", "rule:copies"),
        ("edge-rule", "copies"),
        ("edge-origin", "kafka"),
        ("mqtt.only_for", "nobody"),
        ("mqtt.retain", "1"),
    ];
    all[random.usize(..all.len())]
}

fn publish_with(gateway: &Gateway, topic: &str, payload: &str, (name, value): (&str, &str)) {
    let property = [vec![0x26], string(name), string(value)].concat();
    let id_and_length = vec![0, 1, property.len() as u8];
    let body = [string(topic), id_and_length, property, payload.into()].concat();
    let mut client = gateway.connect(&Hello::v5("forger"));
    client.send(&frame(0x32, &body));
    client.puback();
}

fn produce(gateway: &Gateway, key: &str, payload: &str, headers: &[(&str, &str)]) {
    let mut record = record(payload.to_owned());
    record.key = Some(key.to_owned().into());
    record
        .headers
        .extend(headers.iter().map(|(name, value)| Header {
            key: name.to_string().into(),
            value: Some(value.to_string().into()),
        }));
    let batch = batch_of(Compression::Lz4, &[record]);
    gateway.kafka().produce("raw", &batch).unwrap();
}

impl Plant {
    fn start() -> Plant {
        let central = Setup::fresh().local_anonymous().start();
        let broker = Gateway::fresh();
        publisher(broker.mqtt()).retain_acked("down/hello", b"1");
        let uplink = format!(
            "[[uplink]]\nname = 'up'\nmqtt = 'mqtt://{}'\n\
             [[uplink.out]]\nfilter = '#'\nremote_prefix = 'up/'\n\
             [[uplink.in]]\nfilter = '#'\nremote_prefix = 'down/'\n",
            broker.mqtt()
        );
        let setup = Setup::fresh()
            .local_anonymous()
            .config(&format!("{CONFIG}{uplink}"));
        let setup = setup.central(&central.kafka_address().to_string());
        let gateway = setup.args(&["--device", "127.0.0.1:0"]).start();
        gateway.ask(&["device", "add", "press", "--key", KEY_HEX]);
        wait_until("both uplinks listen", TIMEOUT, || {
            central.log_now("north.commands").is_some() && !gateway.values("mqtt").is_empty()
        });
        Plant {
            gateway,
            central,
            broker,
            sent: Vec::new(),
        }
    }

    fn write(&mut self, random: &mut fastrand::Rng) {
        use Door::*;
        let doors = [
            Mqtt,
            KafkaByHeader,
            KafkaByKey,
            Device,
            CommandLine,
            Import,
            Bridge,
            Central,
        ];
        let mut ids = Vec::from_iter(0..MESSAGES);
        random.shuffle(&mut ids);
        for id in ids {
            let level = ["recipe", "temp"][id / doors.len() % 2];
            let sent = Sent {
                id,
                door: doors[id % doors.len()],
                topic: format!("dev/press/{level}/{id}{}", "/x".repeat(random.usize(..3))),
            };
            self.send(&sent, forged(random));
            self.sent.push(sent);
        }
        let ruled = self.expected("", |it| it.door != Central).len();
        wait_until("the last rule has all", TIMEOUT, || {
            self.central
                .log_now("rows")
                .is_some_and(|it| it.len() >= ruled)
                && self
                    .gateway
                    .log_now("commands")
                    .is_some_and(|it| it.len() + ruled == MESSAGES)
        });
    }

    fn send(&self, Sent { id, door, topic }: &Sent, forged: (&str, &str)) {
        let gateway = &self.gateway;
        let payload = json!({ "id": id }).to_string();
        let posing = ("mqtt.client_id", "\0uplink/up");
        match door {
            Door::Mqtt => publish_with(gateway, topic, &payload, forged),
            Door::KafkaByHeader => {
                produce(
                    gateway,
                    &payload,
                    &payload,
                    &[forged, ("mqtt.topic", topic), posing],
                );
            }
            Door::KafkaByKey => produce(gateway, topic, &payload, &[forged]),
            Door::Device => {
                let mut sensor = Sensor::new("press");
                let topic = sensor.client.topic(topic).unwrap();
                sensor.publish(gateway.device(), topic, &payload);
                sensor.drive_until(gateway.device(), |sensor| sensor.client.is_empty());
            }
            Door::CommandLine => drop(gateway.ask(&["publish", "--mqtt", topic, &payload])),
            Door::Import => {
                let dir = test_support::scratch();
                let file = dir.path().join("messages.jsonl");
                let line = json!({
                    "topic": "raw", "timestamp_ms": base::wall_ms(),
                    "key": topic, "value": payload, "headers": [forged],
                });
                std::fs::write(&file, format!("{line}\n")).unwrap();
                gateway.ask(&["import", "messages", file.to_str().unwrap(), "--publish"]);
            }
            Door::Bridge => publish_with(&self.broker, &format!("down/{topic}"), &payload, forged),
            Door::Central => {
                let batch = command(topic, &payload, 0, &[forged]);
                self.central
                    .kafka()
                    .produce("north.commands", &batch)
                    .unwrap();
            }
        }
    }

    fn expected(&self, prefix: &str, wants: impl Fn(&Sent) -> bool) -> Seen {
        let wanted = self.sent.iter().filter(|it| wants(it));
        let mut all = Vec::from_iter(wanted.map(|it| (it.id, format!("{prefix}{}", it.topic))));
        all.sort();
        all
    }

    /// Checks `tail`, `export` and the operator's search, in one topic or for "" in all.
    fn check_tools(&self, topic: &str, expected: &Seen) {
        let run = |args: &[&str]| {
            let named = [topic].into_iter().filter(|it| !it.is_empty());
            self.gateway
                .ask(&[args, &Vec::from_iter(named), &["--mqtt", "#"]].concat())
        };
        let tailed = run(&["tail", "-e", "--format", "%m %s\\n"]);
        assert_eq!(&seen(tailed.lines().map(split)), expected, "tail {topic}");
        let rows = run(&["export", "--format", "csv"]);
        let lines = run(&["export", "--format", "jsonl"]);
        let exported = rows.lines().skip(1).zip(lines.lines()).map(|(row, line)| {
            let line: Value = line.parse().unwrap();
            (
                row.split(',').nth(4).unwrap().into(),
                line["value"].as_str().unwrap().into(),
            )
        });
        assert_eq!(&seen(exported), expected, "export {topic}");
        assert_eq!(
            &searched(&operator(&self.gateway), topic),
            expected,
            "search {topic}"
        );
    }
}

/// The messages that a subscriber has had.
fn delivered(gateway: &Gateway, subscriber: &mut Client) -> Seen {
    publisher(gateway.mqtt()).publish_acked("end", b"");
    let all = std::iter::repeat_with(|| subscriber.receive()).take_while(|it| it.0 != "end");
    seen(all.map(|(topic, payload, _)| (topic, String::from_utf8(payload).unwrap())))
}

fn searched(tab: &Tab, topic: &str) -> Seen {
    let found = tab.ok("messages/search", &json!({ "topic": topic, "mqtt": "#" }));
    seen(
        column(&found, "mqtt_topic")
            .into_iter()
            .zip(column(&found, "value")),
    )
}

fn fetched(gateway: &Gateway, password: &str, topic: &str) -> Seen {
    let mut kafka = gateway.kafka().log_in("anna", password);
    let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap()).into_owned();
    let mut all = Vec::new();
    let mut next = 0;
    loop {
        let batches = batches(&kafka.fetched(&fetching(topic, next)));
        if batches.is_empty() {
            return seen(all);
        }
        for batch in batches {
            for record in Unpacked::new(&batch, next)
                .records()
                .map(|it| it.1.unwrap())
            {
                all.push((text(record.header(b"mqtt.topic")), text(record.value)));
            }
            next = batch.next_offset();
        }
    }
}

fn tab_of_anna(gateway: &Gateway, password: &str) -> Tab {
    Tab::at(gateway.http()).log_in(&json!({ "user": "anna", "password": password }))
}

/// The topics of the tree with their last values.
fn leaves(tab: &Tab) -> Vec<(String, String)> {
    let open = ["dev", "dev/press", "dev/press/recipe", "dev/press/temp"];
    let tree = tab.ok("messages/tree", &json!({ "open": open }));
    let leaf = |row: &Value| {
        Some((
            row["path"].as_str()?.into(),
            row["last"]["value"].as_str()?.into(),
        ))
    };
    tree["items"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(leaf)
        .collect()
}

#[test]
fn all_readers_agree_on_the_topic_and_the_rights_of_each_record() {
    let mut plant = Plant::start();
    let password = plant.gateway.add_user("anna", DENIAL);
    let far_password = plant.central.add_user("anna", DENIAL);
    let login = |password| Hello {
        keep_alive_s: 0,
        ..Hello::v5("anna").login("anna", password)
    };
    let mut near = plant.gateway.subscriber(&login(&password), "#", 1);
    let mut at_central = plant.central.subscriber(&login(&far_password), "#", 1);
    let mut far = Subscriber::new(plant.broker.mqtt(), &["up/#"]);
    plant.write(&mut fastrand::Rng::with_seed(seed()));

    let tab = tab_of_anna(&plant.gateway, &password);
    let open = plant.expected("", is_open);
    assert_eq!(delivered(&plant.gateway, &mut near), open);
    assert_eq!(searched(&tab, ""), open);
    assert_eq!(seen(leaves(&tab)), open);
    plant.check_tools("", &plant.expected("", |_| true));

    let is_ruled = |it: &Sent| it.door != Door::Central;
    let goes_out = |it: &Sent| is_ruled(it) && it.door != Door::Bridge;
    let in_rule = plant.gateway.values("copies").into_iter().map(|payload| {
        let output: Value = payload.parse().unwrap();
        (output["seen"].as_str().unwrap().to_owned(), payload)
    });
    assert_eq!(seen(in_rule), plant.expected("", is_ruled));
    let mut bridged = plant.expected("up/", goes_out);
    for (topic, prefix) in RULES {
        plant.check_tools(topic, &plant.expected(prefix, is_ruled));
        let open = plant.expected(prefix, |it| is_ruled(it) && is_open(it));
        assert_eq!(searched(&tab, topic), open, "{topic}");
        assert_eq!(fetched(&plant.gateway, &password, topic), open, "{topic}");
        let chart = tab.ok(
            "messages/series",
            &json!({ "topic": topic, "pointer": "/id" }),
        );
        assert_eq!(chart["items"].as_array().unwrap().len(), open.len());
        bridged.extend(plant.expected(&format!("up/{prefix}"), goes_out));
    }
    bridged.sort();
    // One more is the message `end`.
    assert_eq!(
        seen(far.take(bridged.len() + 1).iter().map(|it| split(it))),
        bridged
    );

    // A gateway that plays central knows the outputs only as records of a Kafka client.
    let open = plant.expected(RULES[2].1, |it| is_ruled(it) && is_open(it));
    assert_eq!(fetched(&plant.central, &far_password, "rows"), open);
    assert_eq!(
        searched(&tab_of_anna(&plant.central, &far_password), "rows"),
        open
    );
    let open = plant.expected("", is_open);
    let ids = |seen: Seen| BTreeSet::from_iter(seen.into_iter().map(|(id, _)| id));
    assert_eq!(ids(delivered(&plant.central, &mut at_central)), ids(open));
}

/// A gateway whose rule `r` copies `dev/#` into the topic `copies`.
fn copying(keys: &str) -> Gateway {
    let config = format!(
        "[[route]]\nfilter = 'dev/#'\ntopic = 'raw'\n\
         [[rule]]\nname = 'r'\nfrom = 'raw'\nto = 'copies'\nstart = 'oldest'\n{keys}"
    );
    Setup::fresh().config(&config).start()
}

fn copies(gateway: &Gateway) -> Vec<String> {
    gateway.ask(&["publish", "--mqtt", "dev/last", "0"]);
    wait_until("the rule has read all", TIMEOUT, || {
        gateway
            .log_now("copies")
            .is_some_and(|log| log.iter().any(|it| it.key == "dev/last"))
    });
    let mut values = gateway.values("copies");
    values.pop();
    values
}

#[test]
fn a_denial_covers_the_copy_that_a_rule_has_made() {
    let gateway = copying("where = 'TRUE'");
    gateway.ask(&["publish", "--mqtt", "dev/oven/recipe/1", "180"]);
    assert_eq!(copies(&gateway), ["180"]);
    let tab = super::user(&gateway, "anna", DENIAL);
    assert_eq!(
        column(&tab.ok("messages/search", &json!({})), "value"),
        ["0", "0"]
    );
    let first = json!({ "topic": "copies", "partition": 0, "offset": 0 });
    assert_eq!(tab.ask("messages/payload", &first).0, 404);
}

#[test]
fn no_client_can_make_a_rule_skip_a_message_or_pose_as_the_gateway() {
    let gateway = copying("where = 'TRUE'");
    let names = headers::RESERVED.iter().map(|name| headers::text(name));
    for name in names.clone() {
        publish_with(&gateway, "dev/a", "1", (name, "rule:r"));
    }
    produce(&gateway, "dev/a", "1", &[("edge-read-by", "rule:r")]);
    gateway.command("publish raw 1 -H edge-read-by=rule:r");
    assert_eq!(copies(&gateway).len(), names.len() + 2);
    let stored = gateway.command("export raw --format jsonl");
    names.for_each(|name| assert_contains(&stored, &format!("[\"user.{name}\",\"rule:r\"]")));
}

#[test]
fn a_rule_knows_the_topic_that_a_route_gives_to_a_key() {
    let gateway = copying("where = \"topic LIKE 'dev/%'\"");
    produce(&gateway, "dev/a", "1", &[]);
    produce(&gateway, "other/a", "2", &[]);
    // Subscribers do not get this one, so it has no MQTT topic.
    gateway.command("publish raw 3 --key dev/b");
    assert_eq!(copies(&gateway), ["1"]);
    assert_contains(&gateway.command("rule try r"), "dev/a");
}

#[test]
fn an_output_does_not_pass_for_a_reading_of_its_device() {
    let gateway = copying("select = '1 AS n'");
    gateway.ask(&["publish", "--mqtt", "dev/a", "21"]);
    assert_eq!(copies(&gateway), [r#"{"n":1}"#]);
    let export = gateway.run(&["export", "--mqtt", "dev/a", "--format", "jsonl"]);
    assert_eq!(String::from_utf8_lossy(&export.stdout).lines().count(), 1);
    assert_contains(
        &String::from_utf8_lossy(&export.stderr),
        "edge-broker export copies",
    );
    // Without the readings, only outputs are left for the tree to find.
    gateway.kafka().ask(2, &deleting_records("raw", -1));
    assert_eq!(leaves(&operator(&gateway)), []);
}
