//! Every door against a model that tries out each rule on each topic, for seeded rules and names.
//!
//! A user connects, and then its rights are taken away step by step. After each step every door is
//! tried with every topic, on the old connections where there are some. `EDGE_SEED` and
//! `EDGE_CASES` choose other cases.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use super::devices::{DEVICE_DOOR, sends};
use super::*;
use test_support::gateway::Setup;
use test_support::{scratch_in_memory, setting};

const USER: &str = "n";
const TOPICS: [&str; 6] = ["a/a", "a/n", "a/topic", "b/a", "b/n", "n/a/n"];
/// Comes behind the other messages. The user may read it as long as it may connect.
const END: &str = "end/of/round";

const CLIENT_IDS: [&str; 6] = ["n", "topic", "+", "*", "#", "a/n"];
const ALLOWANCES: [&str; 14] = [
    "#",
    "a/#",
    "b/+",
    "+/+",
    "+/a",
    "+/%c/#",
    "%u/#",
    "a/%c",
    "%c/#",
    "$kafka/#",
    "$kafka/topic/+",
    "$kafka/topic/%c*",
    "$kafka/group/%c",
    "$kafka/cluster",
];
const DENIALS: [&str; 7] = [
    "a/a",
    "b/#",
    "+/n",
    "a/%c",
    "%u/#",
    "$kafka/topic/t",
    "+/group/+",
];

type Filters = Vec<&'static str>;

/// Rules to publish and to subscribe, in this order.
#[derive(Clone, Debug)]
struct Rules {
    allowed: [Filters; 2],
    denied: [Filters; 2],
}

const WRITE: usize = 0;
const READ: usize = 1;

#[derive(Debug)]
struct Model {
    client_id: &'static str,
    own: Rules,
    group: Rules,
    group_name: String,
    is_member: bool,
}

/// The rights that are granted, by door.
type Granted = BTreeMap<&'static str, BTreeSet<String>>;

/// Doors that decide about the same right to an MQTT topic. The first is that of MQTT itself.
const SAME_RIGHT: [&[&str]; 2] = [
    &["publish", "will", "header", "last header", "key"],
    &["live", "retained", "shared", "fetch"],
];

fn matches(filter: &[&str], topic: &[&str]) -> bool {
    match (filter, topic) {
        (["#", ..], _) | ([], []) => true,
        ([one, filter @ ..], [other, topic @ ..]) => {
            (*one == "+" || one == other) && matches(filter, topic)
        }
        _ => false,
    }
}

fn fits(filter: &str, topic: &str) -> bool {
    matches(
        &Vec::from_iter(filter.split('/')),
        &Vec::from_iter(topic.split('/')),
    )
}

fn some(topics: impl Fn(&str) -> bool) -> BTreeSet<String> {
    TOPICS
        .into_iter()
        .filter(|topic| topics(topic))
        .map(String::from)
        .collect()
}

impl Rules {
    fn random(random: &mut Rng) -> Rules {
        let mut pick = |from: &[&'static str], count_max| {
            let count = random.usize(..=count_max);
            Vec::from_iter((0..count).map(|_| from[random.usize(..from.len())]))
        };
        Rules {
            allowed: [pick(&ALLOWANCES, 5), pick(&ALLOWANCES, 5)],
            denied: [pick(&DENIALS, 1), pick(&DENIALS, 1)],
        }
    }

    fn flags(&self) -> String {
        let names = ["publish", "subscribe", "deny-publish", "deny-subscribe"];
        let lists = names
            .into_iter()
            .zip(self.allowed.iter().chain(&self.denied));
        let flags = lists.flat_map(|(name, list)| {
            list.iter()
                .chain(&["''"])
                .map(move |one| format!("--{name} {one} "))
        });
        flags.collect()
    }
}

impl Model {
    fn rules(&self) -> impl Iterator<Item = &Rules> {
        [&self.own]
            .into_iter()
            .chain(self.is_member.then_some(&self.group))
    }

    fn allows_by(&self, rule: &str, name: &str) -> bool {
        let id = self.client_id;
        if rule.contains("%c") && id.contains(['+', '#', '/']) {
            return false;
        }
        let expanded = |rule: &str| rule.replace("%u", USER).replace("%c", id);
        match rule.strip_suffix('*') {
            Some(prefix) => name.starts_with(&expanded(prefix)),
            None => {
                !(rule.starts_with('+') && name.starts_with('$')) && fits(&expanded(rule), name)
            }
        }
    }

    fn denies(&self, side: usize, name: &str) -> bool {
        let mut rules = self.rules().flat_map(|rules| &rules.denied[side]);
        rules.any(|rule| {
            fits(
                &rule.replace("%u", USER).replace("%c", self.client_id),
                name,
            )
        })
    }

    fn allows(&self, side: usize, name: &str) -> bool {
        let mut rules = self.rules().flat_map(|rules| &rules.allowed[side]);
        rules.any(|rule| self.allows_by(rule, name)) && !self.denies(side, name)
    }

    fn granted(&self) -> Granted {
        let [writes, reads] = [WRITE, READ].map(|side| some(|topic| self.allows(side, topic)));
        let of = |side, topic| self.allows(side, &format!("$kafka/topic/{topic}"));
        let produces = |to| some(|topic| of(WRITE, to) && writes.contains(topic));
        let manages = self.allows(WRITE, "$kafka/cluster") && !self.denies(WRITE, "$kafka/topic/t");
        Granted::from([
            ("publish", writes.clone()),
            ("will", writes.clone()),
            ("header", produces("t")),
            ("last header", produces("t")),
            ("key", produces("mqtt")),
            ("live", reads.clone()),
            ("retained", reads.clone()),
            ("shared", reads),
            (
                "fetch",
                some(|topic| of(READ, "t") && !self.denies(READ, topic)),
            ),
            ("manage", some(|_| manages)),
            ("group", some(|_| self.allows(READ, "$kafka/group/n"))),
        ])
    }

    /// Takes something away, and gives the command that does the same.
    fn narrow(&mut self, random: &mut Rng) -> String {
        let side = random.usize(..2);
        match random.u8(..3) {
            0 if self.group.allowed != [[""; 0]; 2] => {
                self.group.allowed = Default::default();
                return format!("group remove {}", self.group_name);
            }
            1 => self.own.denied[side].push(DENIALS[random.usize(..DENIALS.len())]),
            _ => self.own.allowed[side].retain(|filter| *filter == END || random.bool()),
        }
        let command = format!("user set {USER} {}", self.own.flags());
        if self.group_name == "default" && std::mem::take(&mut self.is_member) {
            // Rules of its own take it out of that group, with the denials.
            (0..2).for_each(|side| self.own.denied[side].extend(&self.group.denied[side]));
        }
        command
    }
}

/// The gateway, and a user that may do everything.
struct Plant {
    gateway: Gateway,
    admin: User,
    sender: Client,
    round: u64,
}

/// The connections of the user, from before its rights changed.
struct Connections {
    mqtt: Client,
    will: &'static str,
    kafka: raw_kafka::Client,
}

impl Plant {
    fn open(dir: &std::path::Path) -> Plant {
        let gateway = Setup::on(dir).config(IGNORE).args(&DEVICE_DOOR).start();
        let admin = User::add(&gateway, "admin", "--publish # --subscribe #");
        let mut kafka = admin.kafka(&gateway, "admin");
        kafka.create("t", 1, &[]);
        for topic in TOPICS {
            assert!(produces(&mut kafka, "t", naming(topic, &[Some(topic)])));
        }
        let sender = admin.mqtt(&gateway, "sender");
        Plant {
            gateway,
            admin,
            sender,
            round: 0,
        }
    }

    /// Sends a retained message to each of these topics, and then the end.
    fn send(&mut self, topics: &[&str]) {
        self.round += 1;
        for topic in topics.iter().chain(&[END]) {
            self.sender
                .retain_acked(topic, self.round.to_string().as_bytes());
        }
    }

    /// The topics on which a client gets this payload before the end of the round.
    fn received(&self, client: &mut Client, payload: &str) -> BTreeSet<String> {
        let mut topics = BTreeSet::new();
        loop {
            match client.receive() {
                (topic, round, _) if topic == END && round == self.round.to_string().as_bytes() => {
                    return topics;
                }
                (topic, got, _) if got == payload.as_bytes() => drop(topics.insert(topic)),
                _ => {}
            }
        }
    }

    fn delivered(&self, client: &mut Client) -> BTreeSet<String> {
        self.received(client, &self.round.to_string())
    }

    fn connect(&self, user: &User, id: &str, will: &'static str) -> Connections {
        let mut mqtt = self.leave_will(user, id, will);
        mqtt.subscribe(&[("#", 1)]);
        self.delivered(&mut mqtt);
        let kafka = user.kafka(&self.gateway, id);
        Connections { mqtt, will, kafka }
    }

    fn leave_will(&self, user: &User, id: &str, topic: &str) -> Client {
        let hello = user.hello(id).will(topic, "will", 1, false);
        self.gateway.connect(&hello)
    }

    /// The topics of the wills that are sent while `leave` ends connections with this id.
    fn wills(&mut self, id: &str, leave: impl FnOnce(&Plant)) -> BTreeSet<String> {
        let mut watcher = self.admin.mqtt(&self.gateway, "watcher");
        watcher.subscribe(&[("#", 1)]);
        leave(self);
        // A newer connection waits for the will of the older one.
        self.admin.mqtt(&self.gateway, id).disconnect();
        self.send(&[]);
        self.received(&mut watcher, "will")
    }

    fn try_mqtt(&mut self, user: &User, id: &str, mut old: Client, will: &str) -> Granted {
        let mut granted = Granted::new();
        let taken = TOPICS
            .into_iter()
            .filter(|topic| publishes(&mut old, topic));
        granted.insert("publish", taken.map(String::from).collect());
        self.send(&TOPICS);
        granted.insert("live", self.delivered(&mut old));
        let wills = self.wills(id, |plant| {
            drop(old);
            let others = TOPICS.into_iter().filter(|topic| *topic != will);
            others.for_each(|topic| drop(plant.leave_will(user, id, topic)));
        });
        granted.insert("will", wills);
        let mut client = user.mqtt(&self.gateway, id);
        client.subscribe(&[("$share/g/#", 1)]);
        self.send(&TOPICS);
        granted.insert("shared", self.delivered(&mut client));
        client.subscribe(&[("#", 1)]);
        granted.insert("retained", self.delivered(&mut client));
        granted
    }

    /// The last step takes everything away.
    fn expect_shut_out(&mut self, id: &str, mut old: Connections, command: &str) {
        let wills = self.wills(id, |plant| {
            plant.gateway.command(command);
            assert!(!TOPICS.iter().any(|topic| publishes(&mut old.mqtt, topic)));
            drop(old.mqtt);
        });
        assert_eq!(wills, BTreeSet::new(), "{command}");
        old.kafka.send(12, &fetching("t", 0));
        assert_eq!(old.kafka.frame(TIMEOUT), Err(raw_kafka::End::Closed));
    }

    /// A device has only allowances, and no names in them.
    fn try_device(&self, name: &str, model: &Model) {
        let allow = [&model.own.allowed[WRITE][..], &[END]].concat();
        let topics = [&TOPICS[..], &["$SYS/a"]].concat();
        let may =
            |topic: &&str| !topic.starts_with('$') && allow.iter().any(|one| fits(one, topic));
        let messages = Vec::from_iter(topics.iter().map(|topic| (*topic, "")));
        let expected = Vec::from_iter(topics.iter().map(may));
        assert_eq!(
            sends(&self.gateway, name, &allow, &messages),
            expected,
            "{allow:?}"
        );
    }
}

fn try_kafka(client: &mut raw_kafka::Client) -> Granted {
    let mut taken = |to: &str, record: fn(&str) -> Record| {
        let taken = TOPICS
            .into_iter()
            .filter(|topic| produces(client, to, record(topic)));
        taken.map(String::from).collect()
    };
    let mut granted = Granted::from([
        ("header", taken("t", |topic| naming("k", &[Some(topic)]))),
        (
            "last header",
            taken("t", |topic| naming("k", &[None, Some(topic)])),
        ),
        ("key", taken("mqtt", |topic| naming(topic, &[Some("")]))),
    ]);
    let records = fetch(client, "t").unwrap_or_default();
    let (manages, has_group) = (manages(client, "t"), uses_group(client, "n"));
    let has = |topic: &str| {
        records
            .iter()
            .any(|one| one.key.as_deref() == Some(topic.as_bytes()))
    };
    granted.extend([
        ("fetch", some(has)),
        ("manage", some(|_| manages)),
        ("group", some(|_| has_group)),
    ]);
    granted
}

/// The right to read a Kafka topic covers all messages in it that no rule denies, so a fetch is
/// compared with the denials.
fn check_that_doors_agree(granted: &Granted, model: &Model) {
    for doors in SAME_RIGHT {
        for door in doors {
            let at_most = match *door {
                "fetch" => some(|topic| !model.denies(READ, topic)),
                _ => granted[doors[0]].clone(),
            };
            assert!(
                granted[door].is_subset(&at_most),
                "{door} grants what {} denies: {model:?}",
                doors[0]
            );
        }
    }
}

fn check_that_nothing_grew(granted: &Granted, before: &Granted, command: &str) {
    for (door, topics) in before {
        assert!(
            granted[door].is_subset(topics),
            "{door} grants more after {command}"
        );
    }
}

fn random_model(random: &mut Rng, case: u64) -> Model {
    let mut own = Rules::random(random);
    own.allowed[READ].push(END);
    Model {
        client_id: CLIENT_IDS[case as usize % CLIENT_IDS.len()],
        own,
        group: Rules::random(random),
        group_name: if random.bool() {
            "default".to_owned()
        } else {
            format!("g{case}")
        },
        is_member: true,
    }
}

/// Gives what was granted in all steps.
fn run_case(plant: &mut Plant, random: &mut Rng, case: u64) -> Vec<Granted> {
    let mut model = random_model(random, case);
    let (id, group) = (model.client_id, model.group_name.clone());
    let command = format!("group set {group} {}", model.group.flags());
    plant.gateway.command(&command);
    let user = User::add(
        &plant.gateway,
        USER,
        &format!("--group {group} {}", model.own.flags()),
    );
    plant.try_device(&format!("d{case}"), &model);
    let mut steps: Vec<Granted> = Vec::new();
    for step in 0..4 {
        let mut old = plant.connect(&user, id, TOPICS[random.usize(..TOPICS.len())]);
        let command = if step == 0 {
            "user list".to_owned()
        } else {
            model.narrow(random)
        };
        plant.gateway.command(&command);
        let mut granted = plant.try_mqtt(&user, id, old.mqtt, old.will);
        granted.extend(try_kafka(&mut old.kafka));
        check_that_doors_agree(&granted, &model);
        steps
            .last()
            .inspect(|before| check_that_nothing_grew(&granted, before, &command));
        assert_eq!(
            granted,
            model.granted(),
            "case {case}, after {command}: {model:?}"
        );
        steps.push(granted);
    }
    let old = plant.connect(&user, id, TOPICS[0]);
    let locks = random.bool();
    let command = if locks {
        "user set n --lock"
    } else {
        "user remove n"
    };
    plant.expect_shut_out(id, old, command);
    if locks {
        plant.gateway.command("user remove n");
    }
    steps
}

#[test]
fn every_door_grants_what_the_oracle_says_and_no_removal_grants_more() {
    let seed = setting("EDGE_SEED", 1);
    println!("EDGE_SEED={seed}");
    let (dir, mut random) = (scratch_in_memory(), Rng::with_seed(seed));
    let mut plant = Plant::open(dir.path());
    plant.send(&[]);
    let cases = 0..setting("EDGE_CASES", 18);
    let steps = Vec::from_iter(cases.flat_map(|case| run_case(&mut plant, &mut random, case)));
    for door in steps[0].keys() {
        let count: usize = steps.iter().map(|step| step[door].len()).sum();
        assert!(
            (1..steps.len() * TOPICS.len()).contains(&count),
            "{door} always says the same"
        );
    }
}
