//! The ledger as an invariant. A seeded sequence of steps drives a whole gateway, and after each
//! step every acknowledged message is, for every reader, delivered, waiting or counted.
//!
//! The model knows only which messages were acknowledged and which ones its clients received. How
//! many wait is the gateway's word, which a reader checks each time it reads to the end. A cause
//! may appear in the ledger only after a step that explains it.
//!
//! `LEDGER_SEED` and `LEDGER_ROUNDS` choose other and longer runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use fastrand::Rng;
use kafka_wire::protocol::ErrorCode;
use serde_json::Value;

use super::books::*;
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, Packet, SOON};
use test_support::raw_kafka::groups::Member;
use test_support::raw_kafka::topics::{batches, fetching, offset_at};
use test_support::sensor::{KEY_HEX, Sensor};
use test_support::{proved, reserved_address, setting, wait_until};

const ROUTES: &str = r#"
[mqtt]
session_messages_max = 24
not_permitted = "ignore"
[[route]]
filter = "plant/#"
topic = "plant"
[[route]]
filter = "jobs/new/#"
topic = "jobs"
[[route]]
filter = "state/#"
topic = "state"
forward = false
"#;

const ALL_RIGHTS: &str = "--publish # --subscribe #";

/// MQTT topics of the messages, and the topics of the log that they go to.
const TOPICS: [(&str, &str); 5] = [
    ("plant/temp", "plant"),
    ("plant/secret", "plant"),
    ("jobs/new/1", "jobs"),
    ("state/1", "state"),
    ("state/2", "state"),
];

/// The topics whose records wait for central, which never answers.
const FORWARDED: [&str; 2] = ["plant", "jobs"];

/// The ledger counts the losses of central under these causes, and no others.
const CAUSES_OF_CENTRAL: [&str; 3] = ["retention", "storage_full", "topic_deleted"];

/// Causes that degrade the gateway.
const NOT_CHOSEN: [&str; 6] = [
    "clean_start",
    "session_taken",
    "queue_limit",
    "too_large",
    "overwritten_unread",
    "storage_full",
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Read,
    ReadAsGroup,
    CleanStart,
    Takeover,
    Forget,
    EndWithConnection,
    Overflow,
    ChangeRights,
    PublishWithoutRight,
    DeleteRecords,
    DeleteTopic,
    DeleteTopicByKafka,
    Retention,
    FillStore,
    Restart,
    ReadSome,
    Kill,
}

/// After these steps the ledger has exactly the messages that are missing.
const EXACT_STEPS: [Step; 18] = [
    Step::Read,
    Step::Read,
    Step::Read,
    Step::Read,
    Step::ReadAsGroup,
    Step::CleanStart,
    Step::Takeover,
    Step::Forget,
    Step::EndWithConnection,
    Step::Overflow,
    Step::ChangeRights,
    Step::PublishWithoutRight,
    Step::DeleteRecords,
    Step::DeleteTopic,
    Step::DeleteTopicByKafka,
    Step::Retention,
    Step::FillStore,
    Step::Restart,
];

/// After these a message may come again, and so it may be counted although it was delivered.
const REPEATING_STEPS: [Step; 3] = [Step::ReadSome, Step::ReadSome, Step::Kill];

/// A persistent session, which is away between the steps.
struct Subscriber {
    id: &'static str,
    filter: &'static str,
    /// It gets the messages of MQTT topics that begin like this.
    prefix: &'static str,
    password: String,
    /// Acknowledged messages that it has not received, and that may still wait.
    owed: BTreeSet<u64>,
}

impl Subscriber {
    fn is_shared(&self) -> bool {
        self.filter.starts_with("$share/")
    }

    fn hello(&self, expiry_s: u32) -> Hello {
        let mut hello = kept_for(self.id, expiry_s).login(self.id, &self.password);
        if self.id == "small" {
            // Its largest packet has 256 bytes.
            hello.properties.extend([0x27, 0, 0, 1, 0]);
        }
        hello
    }

    /// The MQTT topic of a message that comes after all others, for this subscriber alone.
    fn end_topic(&self) -> String {
        match self.is_shared() {
            true => "jobs/end".to_owned(),
            false => format!("end/{}", self.id),
        }
    }

    /// The messages that wait, by the rows of `sessions`; `None` = they are being counted.
    fn waiting(&self, rows: &BTreeMap<String, Value>) -> Option<u64> {
        let row = &rows[if self.is_shared() {
            self.filter
        } else {
            self.id
        }];
        row["waiting"]
            .as_u64()
            .filter(|_| row["more_may_wait"] == false)
    }
}

struct Model {
    setup: Setup,
    gateway: Gateway,
    rng: Rng,
    sensor: Sensor<'static>,
    device_topics: BTreeMap<&'static str, firmware_client::client::Topic>,
    subscribers: Vec<Subscriber>,
    intruder_password: String,
    is_denied: bool,
    /// The Kafka group that reads `jobs`: its committed offset, and the messages it is owed.
    group: (i64, BTreeSet<u64>),
    /// Acknowledged messages in all, and those that are for central.
    acknowledged: u64,
    for_central: u64,
    /// Messages that their readers can no longer receive.
    missing: u64,
    /// Causes that the steps so far explain.
    explained: BTreeSet<&'static str>,
    is_exact: bool,
    /// Gaps in the ledger so far, and the missing messages that they stand for.
    gaps: (u64, i64),
    history: Vec<String>,
}

fn number_of(payload: &[u8]) -> u64 {
    std::str::from_utf8(payload)
        .unwrap()
        .trim()
        .parse()
        .unwrap()
}

impl Model {
    fn new(setup: Setup, seed: u64) -> Model {
        let gateway = setup.start();
        gateway.ask(&["device", "add", "press", "--key", KEY_HEX, "--allow", "#"]);
        gateway.ask(&["topic", "set", "state", "cleanup.policy=compact"]);
        let subscribers = [
            ("hmi", "plant/#", "plant/"),
            ("small", "plant/#", "plant/"),
            ("twin", "state/#", "state/"),
            ("worker", "$share/w/jobs/#", "jobs/"),
        ];
        let subscribers = subscribers.map(|(id, filter, prefix)| Subscriber {
            id,
            filter,
            prefix,
            password: gateway.add_user(id, ALL_RIGHTS),
            owed: BTreeSet::new(),
        });
        let mut sensor = Sensor::new("press");
        let device_topics = TOPICS.map(|(name, _)| (name, sensor.client.topic(name).unwrap()));
        let mut model = Model {
            device_topics: device_topics.into(),
            intruder_password: gateway.add_user("intruder", ALL_RIGHTS),
            setup,
            gateway,
            rng: Rng::with_seed(seed),
            sensor,
            subscribers: subscribers.into(),
            is_denied: false,
            group: (0, BTreeSet::new()),
            acknowledged: 0,
            for_central: 0,
            missing: 0,
            explained: ["queue_limit"].into(),
            is_exact: true,
            gaps: (0, 0),
            history: vec![format!("LEDGER_SEED={seed}")],
        };
        (0..model.subscribers.len()).for_each(|at| model.begin_session(at));
        model.commit(0);
        model
    }

    /// Begins a new session for a subscriber whose old one is over.
    fn begin_session(&mut self, at: usize) {
        let one = &mut self.subscribers[at];
        self.missing += std::mem::take(&mut one.owed).len() as u64;
        let hello = Hello {
            clean: true,
            ..one.hello(3600)
        };
        let mut client = self.gateway.connect(&hello);
        let end = format!("end/{}", one.id);
        assert_eq!(client.subscribe(&[(one.filter, 1), (&end, 1)]), [1, 1]);
        leave(&self.gateway, client, one.id);
    }

    fn connect(&self) -> Client {
        self.gateway.connect(&Hello::v5("sensor"))
    }

    /// Has one message acknowledged at a random door.
    fn publish(&mut self, (mqtt_topic, topic): (&'static str, &str)) {
        self.acknowledged += 1;
        let number = self.acknowledged;
        let (short, long) = (number.to_string(), format!("{number:300}"));
        let text = if self.rng.u8(..5) == 0 { &long } else { &short };
        match self.rng.u8(..5) {
            0 => {
                let expiry_s = (self.rng.u8(..3) == 0).then_some(1);
                produce(&self.gateway, topic, record_for(mqtt_topic, text, expiry_s));
            }
            1 => {
                let (address, sensor) = (self.gateway.device(), &mut self.sensor);
                sensor.publish(address, self.device_topics[mqtt_topic], &short);
                sensor.drive_until(address, |sensor| sensor.client.is_empty());
            }
            2 => drop(self.gateway.ask(&["publish", mqtt_topic, text])),
            _ => drop(self.connect().publish_acked(mqtt_topic, text.as_bytes())),
        }
        let readers = self.subscribers.iter_mut();
        for one in readers.filter(|one| mqtt_topic.starts_with(one.prefix)) {
            one.owed.insert(number);
        }
        self.group.1.extend((topic == "jobs").then_some(number));
        self.for_central += u64::from(FORWARDED.contains(&topic));
    }

    /// MQTT 3.1.1 cannot refuse a message, so it is acknowledged and dropped.
    fn publish_without_right(&mut self) {
        let deny = ["user", "set", "intruder", "--deny-publish", "plant/#"];
        self.gateway.ask(&deny);
        let hello = Hello::v3("mute").login("intruder", &self.intruder_password);
        Client::connect(self.gateway.mqtt(), &hello).publish_acked("plant/temp", b"0");
        self.missing += 1;
        self.explained.insert("not_permitted");
    }

    /// A subscriber reads all that waits, and acknowledges the first `acknowledges` of it.
    fn read(&mut self, at: usize, expiry_s: u32, mut acknowledges: usize) {
        self.explained
            .extend(["expired", "too_large", "read_denied"]);
        let end = self.subscribers[at].end_topic();
        let mut publisher = self.connect();
        let one = &mut self.subscribers[at];
        let mut client = self.gateway.connect(&one.hello(expiry_s));
        let mark = self.rng.u64(..).to_string();
        publisher.publish_acked(&end, mark.as_bytes());
        loop {
            let packet = client.wait(Packet::is_publish);
            let Packet::Publish {
                topic, payload, id, ..
            } = packet
            else {
                unreachable!()
            };
            if topic == end {
                client.ack(0x40, id);
                if payload == mark.as_bytes() {
                    break;
                }
            } else if acknowledges > 0 {
                acknowledges -= 1;
                client.ack(0x40, id);
                let is_new = one.owed.remove(&number_of(&payload));
                assert!(
                    is_new || !self.is_exact,
                    "{payload:?} again: {:?}",
                    self.history
                );
            }
        }
        if acknowledges > 0 {
            self.missing += std::mem::take(&mut one.owed).len() as u64;
        }
        leave(&self.gateway, client, one.id);
    }

    fn commit(&mut self, offset: i64) {
        let committing = Member::outside("billing").committing("jobs", offset, "");
        assert_eq!(self.gateway.kafka().commit(&committing), ErrorCode::NONE);
        self.group.0 = offset;
    }

    /// The offsets that the Kafka group can still read.
    fn unread_by_group(&self) -> std::ops::Range<i64> {
        let mut client = self.gateway.kafka();
        let [start, end] = [-2, -1].map(|which| client.listed(&offset_at("jobs", which)).0);
        start.max(self.group.0)..end
    }

    fn read_as_group(&mut self) {
        let (mut unread, mut client) = (self.unread_by_group(), self.gateway.kafka());
        while !unread.is_empty() {
            let fetched = client.fetched(&fetching("jobs", unread.start));
            if ErrorCode(fetched.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
                unread = self.unread_by_group();
                continue;
            }
            for batch in batches(&fetched) {
                for record in batch.records(1 << 20).unwrap() {
                    self.group
                        .1
                        .remove(&number_of(&record.unwrap().1.value.unwrap()));
                }
                unread.start = batch.next_offset();
            }
        }
        self.missing += std::mem::take(&mut self.group.1).len() as u64;
        self.commit(unread.end);
    }

    fn end_session(&mut self, step: Step, at: usize) {
        let id = self.subscribers[at].id;
        let cause = match step {
            Step::Takeover => {
                let hello = Hello::v5(id).login("intruder", &self.intruder_password);
                leave(&self.gateway, self.gateway.connect(&hello), id);
                "session_taken"
            }
            Step::Forget => {
                self.gateway.ask(&["kick", id, "--forget"]);
                "session_deleted"
            }
            Step::EndWithConnection => {
                self.read(at, 0, 0);
                "session_expired"
            }
            _ => "clean_start",
        };
        self.explained.insert(cause);
        self.begin_session(at);
    }

    fn remove_records(&mut self, step: Step) {
        let topic = FORWARDED[self.rng.usize(..2)];
        match step {
            Step::DeleteRecords => delete_records(&self.gateway, topic, -1),
            Step::DeleteTopic => drop(self.gateway.ask(&["topic", "delete", topic])),
            Step::DeleteTopicByKafka => delete_topic(&self.gateway, topic),
            Step::Retention => drop(self.gateway.ask(&["topic", "set", topic, "retention.ms=1"])),
            _ => {}
        }
        if matches!(step, Step::DeleteTopic | Step::DeleteTopicByKafka) {
            self.gateway.ask(&["topic", "create", topic]);
            self.commit(if topic == "jobs" { 0 } else { self.group.0 });
        }
        if matches!(step, Step::Retention | Step::FillStore) {
            fill_store(&self.gateway);
            self.gateway
                .ask(&["topic", "set", topic, "retention.ms=-1"]);
            self.explained.extend([
                "retention",
                "storage_full",
                "overwritten_unread",
                "subscriber_gap",
            ]);
        }
        self.explained.extend(["removed_unread", "topic_deleted"]);
    }

    fn restart(&mut self, step: Step) {
        // The messages of the very last frame may come again after any restart.
        self.connect().publish_acked("tick", b"");
        let signal = match step {
            Step::Kill => rustix::process::Signal::KILL,
            _ => rustix::process::Signal::TERM,
        };
        self.gateway.signal(signal);
        wait_until("it has ended", SOON, || !self.gateway.is_running());
        self.gateway = self.setup.start();
        self.sensor.cut();
    }

    fn take(&mut self, step: Step) {
        // A member of a group gets only a few messages before it acknowledges one.
        let is_for_all = !matches!(step, Step::ReadSome | Step::EndWithConnection);
        let at = self
            .rng
            .usize(..self.subscribers.len() - usize::from(!is_for_all));
        self.history
            .push(format!("{step:?} {}", self.subscribers[at].id));
        self.is_exact &= !REPEATING_STEPS.contains(&step);
        match step {
            Step::Read => self.read(at, 3600, usize::MAX),
            Step::ReadSome => self.read(at, 3600, 1),
            Step::ReadAsGroup => self.read_as_group(),
            Step::CleanStart | Step::Takeover | Step::Forget | Step::EndWithConnection => {
                self.end_session(step, at);
            }
            Step::Overflow => (0..26).for_each(|_| self.publish(TOPICS[at])),
            Step::ChangeRights => {
                self.is_denied = !self.is_denied;
                let denied = if self.is_denied { "plant/secret" } else { "" };
                self.gateway
                    .ask(&["user", "set", "hmi", "--deny-subscribe", denied]);
                self.read(0, 3600, usize::MAX);
            }
            Step::PublishWithoutRight => self.publish_without_right(),
            Step::Restart => self.restart(step),
            Step::Kill => {
                // A kill loses the counts of its last moments, so an orderly stop writes them.
                self.restart(Step::Restart);
                TOPICS.into_iter().for_each(|topic| self.publish(topic));
                self.restart(step);
            }
            _ => self.remove_records(step),
        }
    }

    /// The invariant, or how it does not hold at this moment.
    fn balance(&mut self) -> Result<Counts, String> {
        let rows = sessions(&self.gateway);
        let mut missing = (self.missing + self.group.1.len() as u64) as i64;
        missing -= self.unread_by_group().count() as i64;
        for one in &self.subscribers {
            let waiting = one.waiting(&rows).ok_or("a backlog is not counted")?;
            missing += (one.owed.len() as i64 - waiting as i64).max(0);
        }
        let status = status(&self.gateway);
        let of_readers = counts(&status, |cause, _| !CAUSES_OF_CENTRAL.contains(&cause));
        let counted = of_readers.values().sum::<u64>() as i64;
        // Records that go while their reader is connected leave a gap of unknown size.
        let gaps = of_readers.get("subscriber_gap").copied().unwrap_or(0);
        if gaps > self.gaps.0 {
            (self.gaps, self.is_exact) = ((gaps, self.gaps.1.max(missing - counted)), false);
        }
        let counted = counted + self.gaps.1;
        if counted < missing || (counted > missing && self.is_exact) {
            return Err(format!(
                "{missing} are missing, the ledger has {of_readers:?}"
            ));
        }
        let is_forwarded = |topic: &str| FORWARDED.contains(&topic);
        let of_central = counts(&status, |cause, topic| {
            CAUSES_OF_CENTRAL.contains(&cause) && is_forwarded(topic)
        });
        let topics = status["topics"].as_array().unwrap().iter();
        let topics = topics.filter(|topic| is_forwarded(topic["name"].as_str().unwrap()));
        let waiting: u64 = topics.filter_map(|topic| topic["waiting"].as_u64()).sum();
        if waiting + of_central.values().sum::<u64>() != self.for_central {
            let all = self.for_central;
            return Err(format!(
                "of {all} for central {waiting} wait, the ledger has {of_central:?}"
            ));
        }
        let all = counts(&status, |_, _| true);
        if let Some(cause) = all
            .keys()
            .find(|cause| !self.explained.contains(cause.as_str()))
        {
            return Err(format!("no step explains {cause}"));
        }
        match has_drop_alarm(&status) == NOT_CHOSEN.iter().any(|cause| all.contains_key(*cause)) {
            true => Ok(all),
            false => Err(format!("the alarm does not fit {all:?}")),
        }
    }

    /// Waits until the invariant holds: the gateway counts a moment after it drops.
    fn check(&mut self) -> Counts {
        let until = Instant::now() + SOON;
        loop {
            match self.balance() {
                Ok(counts) => return counts,
                Err(why) => assert!(Instant::now() < until, "{why}\nafter {:?}", self.history),
            }
            // Counts are written with the next message, or else after a second.
            self.connect().publish_acked("tick", b"");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn run(&mut self, mut steps: Vec<Step>) {
        self.rng.shuffle(&mut steps);
        for step in steps {
            for topic in TOPICS {
                (0..self.rng.u8(..3)).for_each(|_| self.publish(topic));
            }
            self.check();
            self.take(step);
            self.check();
        }
    }
}

#[test]
fn every_acknowledged_message_is_delivered_or_waits_or_is_counted() {
    let setup = Setup::fresh()
        .local_anonymous()
        .config(&format!("{SMALL_STORE}{ROUTES}"));
    let setup = setup.args(&["--device", "127.0.0.1:0"]);
    let setup = setup.central(&reserved_address().to_string());
    let mut model = Model::new(setup, setting("LEDGER_SEED", 1));
    model.run(EXACT_STEPS.to_vec());
    for _ in 0..setting("LEDGER_ROUNDS", 1) {
        model.run([&EXACT_STEPS[..], &REPEATING_STEPS[..]].concat());
    }
    // Whatever the gateway said would wait has to come now.
    (0..model.subscribers.len()).for_each(|at| model.read(at, 3600, usize::MAX));
    model.read_as_group();
    let (counts, acknowledged) = (model.check(), model.acknowledged);
    proved!("ledger: {acknowledged} acknowledged, counted {counts:?}");
}
