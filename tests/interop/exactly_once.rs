//! Exactly once into a real Kafka that is 150 ms away: kills, power cuts and takeovers.
//!
//! Central is compared with the gateways' logs, so a message that a device repeated is expected
//! twice, and is counted apart. `EDGE_DEATHS` and `EDGE_TAKEOVERS` scale the long tests.

mod replaced;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fastrand::Rng;
use kafka_wire::protocol::DescribeProducersRequest;
use kafka_wire::protocol::describe_producers_request::TopicRequest;
use rustix::process::Signal;

use crate::forwarding::versions;
use test_support::gateway::{Gateway, Setup, Stored};
use test_support::gateways::{Network, all_may_fail, found, leads};
use test_support::image::{Disk, PAIRS};
use test_support::kafka::Kafka;
use test_support::load::{Load, Plan, Report, identity};
use test_support::raw_kafka::{Client, text};
use test_support::recording::{Folder, Recording};
use test_support::relay::{Link, Relay};
use test_support::shim::Shim;
use test_support::{eventually, proved, scratch, seed, setting, tools, wait_until};

const TIMEOUT: Duration = Duration::from_secs(180);
const CONFIG: &str = "[storage]\nslice_bytes = \"1MiB\"\nwear_gb_per_day = 0\n\
                      [central]\nlinger_ms = 20\ndrain_jitter_s = 0\n";
/// The messages of each gateway have numbers of their own, from a multiple of this on.
const NUMBERS: u32 = 1_000_000;

/// A Kafka that looks for producers to forget five times a second, and the way to it.
fn far_kafka(dir: &Path) -> (Kafka, Relay) {
    let jars = tools::installed(&format!("kafka-{}", versions()[0]));
    let sweeps = "producer.id.expiration.check.interval.ms=200\n";
    let mut kafka = Kafka::new(&dir.join("kafka"), &jars, "", sweeps, &[]);
    kafka.resume();
    let relay = kafka.relay(Link::Far(Duration::from_millis(150)));
    (kafka, relay)
}

fn plan(number: u32) -> Plan {
    Plan {
        rate: 200,
        payload_bytes: 100,
        from: number * NUMBERS,
        ..Plan::default()
    }
}

/// A single gateway whose changes to its folder are recorded, so that its power can be cut.
struct Mortal {
    gateway: Gateway,
    dir: PathBuf,
    central: String,
    /// The folder as it was at the start.
    before: Folder,
}

impl Mortal {
    fn start(dir: PathBuf, central: String) -> Mortal {
        fs::create_dir_all(&dir).unwrap();
        let (before, trace) = (Folder::read(&dir), dir.with_extension("trace"));
        let _ = fs::remove_file(&trace);
        let shim = Shim::watching(&dir).recording_to(&trace);
        let setup = Setup::on(&dir).config(CONFIG).central(&central).shim(&shim);
        Mortal {
            gateway: setup.start(),
            dir,
            central,
            before,
        }
    }

    /// Kills it, and starts it again after `meanwhile`. With a seed, its disk is left as a power
    /// cut might leave it.
    fn die(self, power_cut: Option<u64>, load: &Load, meanwhile: impl FnOnce()) -> Mortal {
        assert_nothing_counted(&self.gateway);
        self.gateway.kill9();
        if let Some(seed) = power_cut {
            let recording = Recording::read(self.before, &self.dir.with_extension("trace"));
            let mut disk = Disk::before(&recording, seed);
            disk.advance_to(recording.events.len());
            let (data, names) = PAIRS[seed as usize % PAIRS.len()];
            fs::remove_dir_all(&self.dir).unwrap();
            disk.image(data, names).write(&self.dir);
        }
        meanwhile();
        let next = Mortal::start(self.dir, self.central);
        load.moved_to(next.gateway.mqtt());
        next
    }
}

fn assert_nothing_counted(gateway: &Gateway) {
    let said = gateway.said();
    assert_eq!(said.iter().find(|line| line.contains("arrive twice")), None);
}

/// Waits until records have flowed for several round trips, so that batches are in flight.
fn await_flow(gateway: &Gateway) {
    let mut counts = BTreeSet::new();
    wait_until("records are forwarded", TIMEOUT, || {
        // Each query starts a process, and a Kafka that starts again needs the CPU.
        std::thread::sleep(Duration::from_millis(100));
        counts.insert(gateway.status()["forward"]["forwarded"].as_u64());
        counts.len() > 6
    });
}

/// The log of a gateway once central has all of it. It has every acknowledged message.
pub fn final_log(gateway: &Gateway, devices: &Report) -> Vec<Stored> {
    // In a site, messages that were acknowledged without a leader are submitted later.
    wait_until("the log has all that was acknowledged", TIMEOUT, || {
        let values = gateway.values("mqtt");
        let stored: BTreeSet<_> = values.iter().filter_map(|one| identity(one)).collect();
        devices.acked.is_subset(&stored)
    });
    wait_until("nothing waits", TIMEOUT, || {
        gateway.status()["forward"]["waiting"] == 0
    });
    assert_nothing_counted(gateway);
    gateway.log("mqtt")
}

/// Central has the records of each log, and no others, in the order of their partitions. Returns a
/// sentence with the counts.
pub fn assert_each_once(kafka: &Kafka, logs: &[Vec<Stored>]) -> String {
    let mut lists = BTreeMap::<(u32, u64), [Vec<String>; 2]>::new();
    let here = logs.iter().flatten();
    let here = here.map(|one| (0, one.partition.into(), one.value.clone()));
    let there = kafka.read("mqtt").into_iter();
    let mut surplus = BTreeMap::<String, i64>::new();
    for (side, partition, value) in here.chain(there.map(|one| (1, one.partition, one.payload))) {
        *surplus.entry(value.clone()).or_default() += [-1, 1][side];
        let gateway = identity(&value).unwrap().1 / NUMBERS;
        lists.entry((gateway, partition)).or_default()[side].push(value);
    }
    let twice: i64 = surplus.values().map(|more| more.max(&0)).sum();
    let lost: i64 = surplus.values().map(|more| -more.min(&0)).sum();
    let records: usize = logs.iter().map(Vec::len).sum();
    assert_eq!((twice, lost), (0, 0), "twice and lost, of {records}");
    assert!(lists.values().all(|[here, there]| here == there), "order");
    let repeats = records - surplus.len();
    format!("{records} records, 0 twice, 0 lost, in order; devices repeated {repeats}")
}

/// Makes Kafka forget all producers from now on, as it does those of a backlog that is a day old.
fn forget_producers(kafka: &Kafka) {
    let args = "--alter --entity-type brokers --entity-name 1 \
                --add-config producer.id.expiration.ms=1";
    kafka.tool("org.apache.kafka.tools.ConfigCommand", args);
}

fn await_forgotten(kafka: &Kafka) {
    let topic = TopicRequest::default().with_name(text("mqtt"));
    let topics = vec![topic.with_partition_indexes(vec![0])];
    let request = DescribeProducersRequest::default().with_topics(topics);
    wait_until("Kafka has forgotten the producers", TIMEOUT, || {
        let answer = Client::connect(kafka.door).ask(0, &request);
        answer.topics[0].partitions[0].active_producers.is_empty()
    });
}

fn has_read_back(gateway: &Gateway) -> bool {
    let said = gateway.said();
    said.iter()
        .any(|line| line.contains("were found at central"))
}

#[test]
fn kills_power_cuts_and_a_forgotten_producer_repeat_nothing() {
    let (scratch, mut rng) = (scratch(), Rng::with_seed(seed()));
    let (kafka, relay) = far_kafka(scratch.path());
    let mut mortal = Mortal::start(scratch.path().join("data"), relay.address.to_string());
    let load = Load::start(mortal.gateway.mqtt(), plan(0));
    for power_cut in [None, Some(rng.u64(..))] {
        await_flow(&mortal.gateway);
        mortal = mortal.die(power_cut, &load, || ());
    }
    await_flow(&mortal.gateway);
    forget_producers(&kafka);
    // It takes another death if Kafka had stored no batch that was without an answer.
    let mut deaths = 2;
    while !has_read_back(&mortal.gateway) {
        assert!(deaths < 20, "nothing is found by reading back");
        mortal = mortal.die(None, &load, || await_forgotten(&kafka));
        await_flow(&mortal.gateway);
        deaths += 1;
    }
    let log = final_log(&mortal.gateway, &load.wind_down(TIMEOUT));
    let counts = assert_each_once(&kafka, &[log]);
    proved!("{deaths} kills and power cuts, 150 ms from a Kafka that forgets: {counts}");
}

/// Lets one gateway die so often. Returns its log, and how often it found batches by reading back.
fn many_deaths(dir: PathBuf, relay: &Relay, number: u32, mut rng: Rng) -> (Vec<Stored>, usize) {
    let mut mortal = Mortal::start(dir, relay.address.to_string());
    let load = Load::start(mortal.gateway.mqtt(), plan(number));
    let mut read_back = 0;
    for death in 0..setting("EDGE_DEATHS", 200).div_ceil(GATEWAYS.into()) {
        // Every fourth death comes at any step of the recovery from the one before.
        let most_ms = if death % 4 == 3 { 1_800 } else { 300 };
        if death % 4 != 3 {
            await_flow(&mortal.gateway);
        }
        std::thread::sleep(Duration::from_millis(rng.u64(..most_ms)));
        read_back += usize::from(has_read_back(&mortal.gateway));
        mortal = mortal.die(rng.bool().then(|| rng.u64(..)), &load, || ());
    }
    let log = final_log(&mortal.gateway, &load.wind_down(TIMEOUT));
    (log, read_back)
}

/// They share the partitions at central.
const GATEWAYS: u32 = 4;

#[test]
fn long_two_hundred_kills_and_power_cuts_repeat_nothing() {
    let (scratch, mut rng) = (scratch(), Rng::with_seed(seed()));
    let (mut kafka, relay) = far_kafka(scratch.path());
    let mut restarts = 0;
    let results: Vec<_> = std::thread::scope(|scope| {
        let run = |number| {
            let (dir, rng) = (scratch.path().join(format!("data{number}")), rng.fork());
            let relay = &relay;
            scope.spawn(move || many_deaths(dir, relay, number, rng))
        };
        let runs: Vec<_> = (0..GATEWAYS).map(run).collect();
        while restarts < 2 && !runs.iter().any(|run| run.is_finished()) {
            std::thread::sleep(Duration::from_secs(20));
            kafka.kill();
            kafka.spawn();
            wait_until("Kafka listens again", TIMEOUT, || {
                std::net::TcpStream::connect(kafka.door).is_ok()
            });
            restarts += 1;
        }
        runs.into_iter().map(|run| run.join().unwrap()).collect()
    });
    let (logs, read_back): (Vec<_>, Vec<_>) = results.into_iter().unzip();
    let (counts, deaths) = (assert_each_once(&kafka, &logs), setting("EDGE_DEATHS", 200));
    proved!(
        "{deaths} kills and power cuts of {GATEWAYS} gateways on one topic, 150 ms from Kafka, \
         {restarts} kills of Kafka, read back {} times: {counts}",
        read_back.iter().sum::<usize>()
    );
}

/// A leader that was frozen wakes up and sends on, before it learns of its successor.
#[test]
fn long_takeovers_in_a_site_repeat_nothing() {
    let (scratch, network) = (scratch(), Network::new());
    let (kafka, relay) = far_kafka(scratch.path());
    let central = relay.address.to_string();
    let start = |place: usize| {
        network
            .setup(place as u8 + 1, CONFIG)
            .central(&central)
            .start()
    };
    let mut gateways: Vec<_> = (0..3).map(start).collect();
    found(&gateways);
    let load = Load::start_at(gateways.iter().map(Gateway::mqtt).collect(), plan(0));
    let leader_but = |gateways: &[Gateway], but: Option<usize>| {
        let mut others = (0..gateways.len())
            .filter(|place| Some(*place) != but)
            .cycle();
        eventually("a leader", TIMEOUT, || {
            others.next().filter(|at| leads(&gateways[*at]))
        })
    };
    let takeovers = setting("EDGE_TAKEOVERS", 30);
    for takeover in 0..takeovers {
        let leader = leader_but(&gateways, None);
        all_may_fail(&gateways[leader], 3);
        await_flow(&gateways[leader]);
        gateways.iter().for_each(assert_nothing_counted);
        if takeover % 3 == 0 {
            gateways[leader].signal(Signal::STOP);
            leader_but(&gateways, Some(leader));
            gateways[leader].signal(Signal::CONT);
            wait_until("it steps down", TIMEOUT, || !leads(&gateways[leader]));
            continue;
        }
        match takeover % 3 {
            1 => gateways.remove(leader).kill9(),
            _ => drop(gateways.remove(leader).stop()),
        }
        leader_but(&gateways, None);
        gateways.insert(leader, start(leader));
    }
    let devices = load.wind_down(TIMEOUT);
    let leader = &gateways[leader_but(&gateways, None)];
    let counts = assert_each_once(&kafka, &[final_log(leader, &devices)]);
    proved!("{takeovers} takeovers by freeze, kill and stop, 150 ms from Kafka: {counts}");
}
