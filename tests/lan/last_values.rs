//! Asks each gateway for the last values of topics, by `$last`, by `/last` and through a rule.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::gateways::AGREED;
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, Hello, Packet};
use test_support::{eventually, tools, wait_until};

use crate::plant::Plant;
use crate::sessions::site::Retained;

/// The first levels of the topics that can be asked for.
const KINDS: [&str; 4] = ["command", "state", "status", "calm"];
const USER: &str = "historian";
/// What the rule answers for a topic without a value.
const NOTHING: &str = "nothing";

/// The listener and the rules that a site needs for this.
pub fn settings() -> String {
    let rule = |kind| {
        format!(
            r#"[[rule]]
name = "{kind}"
where = "topic = 'ask/{kind}'"
publish = "'answer/' || payload.asker || '/{kind}/' || payload.rest"
expiry_s = 0
payload = "coalesce(latest('{kind}/' || payload.rest), '{NOTHING}')"
"#
        )
    };
    "[[mqtt.listener]]\naddress = ':8080'\nhttp = true\n".to_owned() + &KINDS.map(rule).concat()
}

/// A user who may read last values.
pub struct LastValues {
    password: String,
}

impl LastValues {
    pub fn new(plant: &Plant) -> LastValues {
        let rights = "--subscribe # --subscribe $last/# --publish #";
        let password = plant.gateway(1).add_user(USER, rights);
        let user = LastValues { password };
        // Until a gateway has the user, it takes the login for an anonymous one.
        for &place in &plant.places {
            wait_until("each gateway knows the user", AGREED, || {
                user.connect(plant, place).subscribe(&[("$last/none", 0)]) == [0]
            });
        }
        user
    }

    /// Connects as that user.
    pub fn connect(&self, plant: &Plant, place: u8) -> Client {
        let hello = Hello::v3("").login(USER, &self.password);
        let connect = || Client::try_resume(Lan::door(place), &hello).ok();
        eventually("a CONNACK", AGREED, || plant.lan.run_at(CLIENTS, connect)).0
    }

    /// The values of these topics, by the name of each reader.
    pub fn read(&self, plant: &Plant, topics: &[String]) -> BTreeMap<String, Retained> {
        let of_gateway = |place: u8| {
            [
                ("$last", self.by_mqtt(plant, place, topics)),
                ("/last", self.by_http(plant, place, topics)),
                ("latest", self.by_rule(plant, place, topics)),
            ]
            .map(|(reader, values)| (format!("{reader} at gw{place}"), values))
        };
        std::thread::scope(|scope| {
            let spawn = |place: &u8| {
                let place = *place;
                scope.spawn(move || of_gateway(place))
            };
            let threads: Vec<_> = plant.places.iter().map(spawn).collect();
            let all = threads.into_iter().map(|it| it.join().unwrap());
            all.flatten().collect()
        })
    }

    pub fn by_mqtt(&self, plant: &Plant, place: u8, topics: &[String]) -> Retained {
        let mut client = self.connect(plant, place);
        assert_eq!(client.subscribe(&[("$last/#", 0)]), [0]);
        collect(client, "$last/", topics)
    }

    pub fn by_http(&self, plant: &Plant, place: u8, topics: &[String]) -> Retained {
        let mut curl = plant.lan.command(CLIENTS, "curl");
        curl.args([
            "-sSf",
            "--noproxy",
            "*",
            "-u",
            &format!("{USER}:{}", self.password),
        ]);
        let url = format!("http://{}:8080/last/%23", Lan::address(place));
        let rows: Vec<Value> = serde_json::from_str(&tools::stdout_of(curl.arg(url))).unwrap();
        let text = |row: &Value, name: &str| row[name].as_str().unwrap().to_owned();
        let rows = rows.iter();
        let values = rows.map(|row| (text(row, "topic"), text(row, "payload")));
        values.filter(|(topic, _)| topics.contains(topic)).collect()
    }

    fn by_rule(&self, plant: &Plant, place: u8, topics: &[String]) -> Retained {
        let (mut client, asker) = (self.connect(plant, place), format!("gw{place}"));
        client.subscribe(&[(&format!("answer/{asker}/#"), 0)]);
        for (kind, rest) in topics.iter().filter_map(|topic| topic.split_once('/')) {
            let question = json!({ "asker": asker, "rest": rest }).to_string();
            client.publish(&format!("ask/{kind}"), question.as_bytes(), 1, false);
        }
        let mut values = collect(client, &format!("answer/{asker}/"), topics);
        values.retain(|_, payload| payload != NOTHING);
        values
    }
}

/// Reads until each topic has come under this prefix, or nothing more does.
fn collect(mut client: Client, prefix: &str, topics: &[String]) -> Retained {
    let mut values = Retained::new();
    while topics.iter().any(|topic| !values.contains_key(topic))
        && let Ok(Packet::Publish { topic, payload, .. }) =
            client.try_wait(Duration::from_secs(15), Packet::is_publish)
    {
        let topic = topic.strip_prefix(prefix).unwrap().to_owned();
        values.insert(topic, String::from_utf8(payload).unwrap());
    }
    client.disconnect();
    values.retain(|topic, _| topics.contains(topic));
    values
}
