//! A round without a fault, in which publishers at all gateways share a few topics.
//!
//! Unless a gateway has spooled, each command has to arrive exactly once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant, SystemTime};

use test_support::gateways::AGREED;
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, End, Hello, Packet};

use crate::last_values::LastValues;
use crate::plant::Plant;
use crate::recorder::{Messages, REPEATED_WITHIN, Recorder};
use crate::sessions::site::{Retained, retained};

const SPEAKING: Duration = Duration::from_secs(4);
const SPOOL_AFTER: Duration = Duration::from_secs(1);
/// Gateways need not know the order of two messages that are closer together than this.
const SAME_MOMENT: Duration = Duration::from_secs(1);
/// If a busy machine delays a sync by more than this, the cards are slower than the round has
/// asked.
const HICCUP_MAX: Duration = Duration::from_millis(60);
/// If the gateways' threads together wait so long for a core, that alone can make them spool.
const STARVED_MAX: Duration = Duration::from_millis(500);
const PROBE_PAUSE: Duration = Duration::from_millis(50);
const PUBLISHERS: u8 = 6;
/// With this pause of each publisher, they send 20 messages a second.
const PAUSE_MS: std::ops::Range<u64> = 0..600;
/// Commands are not retained, and states are. Each topic has its range of QoS.
const TOPICS: [(&str, bool, [u8; 2]); 5] = [
    ("command/1", false, [1, 1]),
    ("command/2", false, [1, 2]),
    ("state/0", true, [0, 0]),
    ("state/1", true, [0, 1]),
    ("state/2", true, [1, 2]),
];

#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    pub sync_ms: u64,
    pub lost_percent: u8,
}

impl Conditions {
    /// Six numbers in a row give all conditions.
    pub fn nth(number: u64) -> Conditions {
        Conditions {
            sync_ms: [150, 400, 10][number as usize % 3],
            lost_percent: [0, 2][number as usize % 2],
        }
    }

    fn apply(self, plant: &mut Plant) {
        plant.slow_cards(self.sync_ms);
        (plant.places.iter()).for_each(|place| plant.lan.lose(*place, self.lost_percent));
    }
}

struct Sent {
    topic: String,
    payload: String,
    qos: u8,
    is_retained: bool,
    at: Instant,
    waited: Duration,
}

/// Runs a round, and returns what went wrong.
pub fn round(
    plant: &mut Plant,
    readers: &LastValues,
    conditions: Conditions,
    number: u32,
    rng: &mut fastrand::Rng,
) -> Vec<String> {
    let prefix = format!("calm/{number}/");
    let filter = format!("{prefix}#");
    let mut recorders = BTreeMap::new();
    for &place in &plant.places {
        let kept = Hello::v3(&format!("calm-{number}-{place}")).persistent();
        for (hello, qos) in [(Hello::v5(""), 1), (kept, 2)] {
            let recorder = Recorder::start(plant, place, hello, (&filter, qos));
            recorders.insert(format!("QoS {qos} at gw{place}"), recorder);
        }
    }
    conditions.apply(plant);
    let (begun, starved_before) = (SystemTime::now(), time_without_core(plant));
    let (sent, hiccup) = speak(plant, &prefix, rng);
    let starved = time_without_core(plant).saturating_sub(starved_before);
    let slowest = sent.iter().map(|it| it.waited).max().unwrap();
    let is_written = |place: &u8| is_written_since(&plant.disk(*place).join("spool"), begun);
    let has_spooled = slowest >= SPOOL_AFTER && plant.places.iter().any(is_written);
    let topics = Vec::from_iter(BTreeSet::from_iter(sent.iter().map(|it| it.topic.clone())));
    let states = topics.iter().filter(|it| it.contains("state"));
    let states = Vec::from_iter(states.map(String::as_str));

    let gives_up_at = Instant::now() + AGREED / 4;
    let mut found = loop {
        sleep(REPEATED_WITHIN);
        let mut values = readers.read(plant, &topics);
        let of = |(who, it): (&String, &Recorder)| (who.clone(), it.messages());
        let got = recorders.iter().map(of).collect();
        for &place in &plant.places {
            let retained = retained(plant, place, &filter, states.len());
            values.insert(format!("retained at gw{place}"), retained);
        }
        let found = judge(has_spooled, &sent, &got, &values);
        if found.is_empty() || Instant::now() > gives_up_at {
            break found;
        }
    };
    Conditions {
        sync_ms: 0,
        lost_percent: 0,
    }
    .apply(plant);
    let mut cleaner = readers.connect(plant, 1);
    (states.iter()).for_each(|topic| _ = cleaner.retain_acked(topic, b""));
    let is_machine_busy = hiccup > HICCUP_MAX || starved > STARVED_MAX;
    if has_spooled && conditions.sync_ms <= 150 && !is_machine_busy {
        found.push(format!("a gateway has spooled, and took {slowest:?}"));
    }
    let count = sent.len();
    let machine = format!("a hiccup of {hiccup:.1?} and {starved:.1?} without a core");
    let times = format!("acknowledged in {slowest:.1?}, with {machine}");
    println!("calm round {number}, {conditions:?}: {count} messages, {times}");
    found
}

/// For how long the threads of all gateways have been ready to run without running.
fn time_without_core(plant: &Plant) -> Duration {
    let tasks = plant
        .running()
        .map(|(_, it)| format!("/proc/{}/task", it.pid()));
    let tasks = tasks.flat_map(|folder| std::fs::read_dir(folder).unwrap().flatten());
    let waited_ns = tasks.filter_map(|task| {
        let counts = std::fs::read_to_string(task.path().join("schedstat")).ok()?;
        counts.split(' ').nth(1)?.parse::<u64>().ok()
    });
    Duration::from_nanos(waited_ns.sum())
}

fn is_written_since(path: &Path, time: SystemTime) -> bool {
    let mut inner = path.read_dir().into_iter().flatten().flatten();
    let modified = path.metadata().and_then(|it| it.modified());
    modified.is_ok_and(|it| it > time) || inner.any(|it| is_written_since(&it.path(), time))
}

/// Returns what was sent, and the longest time that the machine took for a sync of the test's own.
fn speak(plant: &Plant, prefix: &str, rng: &mut fastrand::Rng) -> (Vec<Sent>, Duration) {
    let connect = |number: u8| {
        let place = plant.places[usize::from(number) % plant.places.len()];
        let connect = || Client::connect(Lan::door(place), &Hello::v3(""));
        (
            format!("{number} at gw{place}"),
            plant.lan.run_at(CLIENTS, connect),
        )
    };
    let clients: Vec<_> = (0..PUBLISHERS).map(connect).collect();
    scope(|scope| {
        let spawn = |(name, client): (String, Client)| {
            let rng = rng.fork();
            scope.spawn(move || publish(client, &name, prefix, rng))
        };
        let threads: Vec<_> = clients.into_iter().map(spawn).collect();
        let probe = File::create(plant.disk(1).with_extension("probe")).unwrap();
        let mut hiccup = Duration::ZERO;
        while !threads.iter().all(|it| it.is_finished()) {
            let due_at = Instant::now() + PROBE_PAUSE;
            sleep(PROBE_PAUSE);
            probe.write_all_at(b"1", 0).unwrap();
            probe.sync_data().unwrap();
            hiccup = hiccup.max(due_at.elapsed());
        }
        let sent = threads.into_iter().map(|it| it.join().unwrap());
        (sent.flatten().collect(), hiccup)
    })
}

/// Publishes without waiting for answers, and ends when it has them all.
fn publish(mut client: Client, name: &str, prefix: &str, mut rng: fastrand::Rng) -> Vec<Sent> {
    let (mut sent, mut open) = (Vec::<Sent>::new(), BTreeMap::new());
    let begun = Instant::now();
    let mut next_at = begun + Duration::from_millis(rng.u64(PAUSE_MS));
    while next_at < begun + SPEAKING || !open.is_empty() {
        let time = match next_at < begun + SPEAKING {
            true => next_at.saturating_duration_since(Instant::now()),
            false => AGREED,
        };
        match client.next(time) {
            Ok(Packet::Puback { id, .. }) => {
                let one: &mut Sent = &mut sent[open.remove(&id).unwrap()];
                one.waited = one.at.elapsed();
            }
            Ok(Packet::Pubrec { id, .. }) => {
                let one: &mut Sent = &mut sent[open[&id]];
                one.waited = one.at.elapsed();
                client.ack(0x62, id);
            }
            Ok(Packet::Pubcomp { id }) => _ = open.remove(&id),
            Err(End::Silent) if time < AGREED => {
                let (topic, is_retained, qos) = TOPICS[rng.usize(..TOPICS.len())];
                let one = Sent {
                    topic: format!("{prefix}{topic}"),
                    payload: format!("message {} of {name}", sent.len()),
                    qos: qos[rng.usize(..2)],
                    is_retained,
                    at: Instant::now(),
                    waited: Duration::ZERO,
                };
                let id = client.publish(&one.topic, one.payload.as_bytes(), one.qos, is_retained);
                open.extend((one.qos > 0).then_some((id, sent.len())));
                sent.push(one);
                next_at += Duration::from_millis(rng.u64(PAUSE_MS));
            }
            other => panic!("publisher {name} gets {other:?}"),
        }
    }
    client.disconnect();
    sent
}

/// `got` has the messages of each subscriber, and `values` the values of each other reader.
fn judge(
    has_spooled: bool,
    sent: &[Sent],
    got: &BTreeMap<String, Messages>,
    values: &BTreeMap<String, Retained>,
) -> Vec<String> {
    let mut found = Vec::new();
    for one in sent.iter().filter(|it| !it.is_retained) {
        for (who, messages) in got {
            let all = messages.get(&one.topic).into_iter().flatten();
            let times = all.filter(|it| **it == one.payload).count();
            if times == 0 || times > 1 && (!has_spooled || one.qos == 2) {
                found.push(format!("{who} gets {:?} {times} times", one.payload));
            }
        }
    }
    let mut in_order: Vec<&Sent> = sent.iter().collect();
    in_order.sort_by_key(|it| (&it.topic, it.at));
    for of_topic in in_order.chunk_by(|one, other| one.topic == other.topic) {
        let last = of_topic[of_topic.len() - 1];
        let mut ends: BTreeMap<Option<&String>, Vec<&String>> = BTreeMap::new();
        for (who, values) in values {
            if last.is_retained || !who.starts_with("retained") {
                ends.entry(values.get(&last.topic)).or_default().push(who);
            }
        }
        for (who, messages) in got.iter().filter(|_| last.is_retained) {
            let end = messages.get(&last.topic).and_then(|all| all.last());
            ends.entry(end).or_default().push(who);
        }
        // A message that had no answer yet can count as later than the last one.
        let is_newest = |it: &&Sent| {
            it.at + it.waited.max(SAME_MOMENT) > last.at && ends.contains_key(&Some(&it.payload))
        };
        if ends.len() > 1 || !of_topic.iter().any(is_newest) {
            let describe = |it: &&Sent| (last.at - it.at, it.qos, it.payload.clone());
            let newest = Vec::from_iter(of_topic.iter().rev().take(5).map(describe));
            found.push(format!("{} ends on {ends:?} after {newest:?}", last.topic));
            for (who, messages) in got {
                println!("{who} got {:?}", messages.get(&last.topic));
            }
        }
    }
    found
}
