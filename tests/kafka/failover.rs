//! Clients have all three gateways of a site as bootstrap servers, and lose the one that they use.
//!
//! That gateway also leads the site, so it is the coordinator of groups and transactions. Each
//! gateway has a network namespace, and the test runs in that of the clients.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::broker::create_topic;
use crate::clients::{JAVA_4, consume, kcat, node, python};
use crate::clients::{facts, sorted};
use crate::verifiable::{Copier, Traffic};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{AGREED, all_may_fail, found, site_status};
use test_support::lan::{CLIENTS, Lan};
use test_support::machines::{AGE, Machines};
use test_support::process::{Process, run};
use test_support::{assert_contains, proved, scratch, tools, wait_until};

const ORIGINALS: u64 = 1500;
const PLACES: [u8; 3] = [1, 2, 3];
const OPEN: &str = "[[kafka.listener]]\naddress = \":9092\"\nallow_anonymous = \"yes\"";
/// The default listener, which only programs on the gateway itself reach.
const LOCAL: &str = "[[kafka.listener]]\naddress = \"localhost:9092\"";
/// A client has gone on when it has read this many records more.
const MORE: usize = 20;

/// A site of three gateways, eight days old.
struct Site<'a> {
    lan: &'a Lan,
    gateways: Vec<Option<Gateway>>,
    machines: Machines,
    folder: tempfile::TempDir,
}

/// Runs a test at the place of the clients. Each gateway has one of these Kafka listeners.
fn at_a_site(listeners: [&str; 3], test: impl FnOnce(&mut Site) + Send) {
    let lan = Lan::new(3);
    lan.run_at(CLIENTS, || {
        let mut site = Site {
            lan: &lan,
            gateways: vec![None, None, None],
            machines: Machines::new(),
            folder: scratch(),
        };
        site.machines.begin_earlier();
        for (place, listener) in PLACES.into_iter().zip(listeners) {
            site.start(place, listener);
        }
        found(PLACES.map(|place| site.gateway(place)));
        site.machines.run_for(AGE, site.gateways.iter().flatten());
        for place in PLACES {
            all_may_fail(site.gateway(place), 3);
        }
        test(&mut site);
    });
}

fn address(place: u8) -> String {
    format!("{}:9092", Lan::address(place))
}

fn bootstrap() -> String {
    PLACES.map(address).join(",")
}

impl Site<'_> {
    fn start(&mut self, place: u8, listener: &str) {
        let wrapper = self.lan.at(place);
        let setup = Setup::on(&self.folder.path().join(format!("gw{place}")));
        let setup = setup.config("[site]\nname = \"plant\"").config(listener);
        let setup = setup.clock(self.machines.clocks(place));
        self.gateways[usize::from(place) - 1] = Some(setup.under(&wrapper).start());
    }

    fn gateway(&self, place: u8) -> &Gateway {
        self.gateways[usize::from(place) - 1].as_ref().unwrap()
    }

    fn leader(&self) -> u8 {
        let status = site_status(self.gateway(1));
        let mut members = status["members"].as_array().unwrap().iter();
        let name = &members.find(|one| one["leads"] == true).unwrap()["name"];
        name.as_str().unwrap()["gw".len()..].parse().unwrap()
    }

    fn kill(&mut self, place: u8) {
        let gateway = self.gateways[usize::from(place) - 1].take();
        gateway.unwrap().kill9();
    }

    /// As a kill, but its clients get no reset of their connections.
    fn cut_power(&mut self, place: u8) {
        run(self
            .lan
            .command(place, "ip")
            .args(["link", "set", "eth0", "down"]));
        self.kill(place);
    }
}

/// Starts clients while they can reach only one gateway, so that they all use that one.
fn started_at<T>(place: u8, start: impl FnOnce() -> T) -> T {
    let route = |verb: &str| {
        for other in PLACES.into_iter().filter(|other| *other != place) {
            let other = Lan::address(other).to_string();
            tools::output_of("ip", &["route", verb, "unreachable", &other]);
        }
    };
    route("add");
    let clients = start();
    route("del");
    clients
}

/// The addresses of the brokers that a gateway lists to a client that does not name its library.
fn listed_at(place: u8) -> Vec<String> {
    let nameless = "-L -X api.version.request=false -X broker.version.fallback=0.9.0";
    let lines = run(&mut kcat(&address(place), nameless));
    let brokers = lines.iter().filter(|line| line.starts_with("  broker "));
    sorted(brokers.map(|line| line.split_whitespace().nth(3).unwrap().to_owned()))
}

fn wait_until_listed(at: u8, places: &[u8]) {
    let expected: Vec<String> = places.iter().copied().map(address).collect();
    wait_until(&format!("gw{at} lists {expected:?}"), AGREED, || {
        listed_at(at) == expected
    });
}

/// A script that produces numbers and reads them in a group, at a topic of its own.
struct Script {
    name: String,
    running: Process,
}

impl Script {
    fn start(site: &Site, client: &str, settings: &str) -> Script {
        let topic = format!("{client}-{}", settings.len());
        create_topic(site.gateway(1), &topic, 1);
        let mut command = match client {
            "KafkaJS" => node("kafkajs", "tests/kafka/js/failover.js"),
            _ => python("failover.py"),
        };
        command.args((client != "KafkaJS").then_some(client));
        command.args([bootstrap(), topic]);
        let running = Process::start(command.args(settings.split_whitespace()));
        let name = format!("{client} {settings}").trim().to_owned();
        Script { name, running }
    }

    fn numbers(&self, word: &str) -> BTreeSet<String> {
        facts(&self.running.printed(), word).into_iter().collect()
    }

    /// Waits until it has read more, and all that was acknowledged before.
    fn goes_on(&mut self) {
        let (acked, read) = (self.numbers("acked"), self.numbers("read").len());
        self.running
            .until(&format!("{} reads", self.name), |lines| {
                let now: BTreeSet<String> = facts(lines, "read").into_iter().collect();
                (now.len() >= read.max(acked.len()) + MORE && now.is_superset(&acked)).then_some(())
            });
    }
}

#[test]
fn python_and_javascript_clients_go_on_when_their_gateway_is_killed() {
    at_a_site([OPEN; 3], |site| {
        PLACES.iter().for_each(|at| wait_until_listed(*at, &PLACES));
        let leader = site.leader();
        let mut scripts = started_at(leader, || {
            let clients = ["kafka-python", "aiokafka", "KafkaJS"];
            let mut scripts = clients.map(|client| Script::start(site, client, ""));
            scripts.iter_mut().for_each(Script::goes_on);
            scripts
        });
        let groups = run(python("failover.py").args(["groups", &bootstrap(), "-"]));
        let each_once = ["KafkaJS-0", "aiokafka-0", "kafka-python-0"];
        assert_eq!(facts(&groups, "group"), each_once);
        site.kill(leader);
        scripts.iter_mut().for_each(Script::goes_on);
        let others: Vec<u8> = PLACES.into_iter().filter(|at| *at != leader).collect();
        wait_until_listed(others[0], &others);
    });
    proved!("kafka-python, aiokafka and KafkaJS go on when their gateway is killed");
}

#[test]
fn a_client_is_told_only_of_gateways_that_it_can_reach() {
    at_a_site([OPEN, OPEN, LOCAL], |_| {
        wait_until_listed(1, &[1, 2]);
        wait_until_listed(2, &[1, 2]);
        // A client that returns to its bootstrap servers sees what it sees at a single gateway.
        let lines = run(&mut kcat(&address(1), "-L")).join("\n");
        let alone = format!(" 1 brokers:\n  broker 1 at {}", address(1));
        assert_contains(&lines, &alone);
    });
}

/// Waits until a gateway serves the same records as the one at `reference`.
fn serves_the_same(place: u8, reference: &str) {
    for topic in ["numbers", "copies"] {
        let expected = sorted(consume(reference, topic, "%p %o %s"));
        wait_until(&format!("the same {topic}"), AGREED, || {
            sorted(consume(&address(place), topic, "%p %o %s")) == expected
        });
    }
}

#[test]
fn java_clients_go_on_when_their_gateway_is_killed() {
    at_a_site([OPEN; 3], |site| {
        let (leader, dir) = (site.leader(), scratch());
        let (next, last) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        create_topic(site.gateway(leader), "numbers", 3);
        let (mut traffic, mut copier) = started_at(leader, || {
            let mut traffic = Traffic::start(JAVA_4, &bootstrap(), dir.path());
            traffic.goes_on();
            let mut copier = Copier::start(JAVA_4, &bootstrap(), ORIGINALS);
            copier.left();
            (traffic, copier)
        });
        site.kill(leader);
        assert!(copier.left() > 10, "the copier was done before the kill");
        copier.settle(&address(next));
        traffic.goes_on();
        let numbers = traffic.settle(&address(next));
        site.start(leader, OPEN);
        serves_the_same(last, &address(next));
        serves_the_same(leader, &address(next));
        proved!(
            "Java clients lose their gateway, the leader of three: {numbers} records are produced \
             and read once, and {ORIGINALS} are copied once in transactions"
        );
    });
}

/// The clients that `docs/kafka-clients.md` has times for, each with the settings that it advises.
const TIMEOUTS: [(&str, &str); 3] = [
    (
        "librdkafka",
        "socket.timeout.ms=5000 socket.connection.setup.timeout.ms=5000",
    ),
    ("kafka-python", "request_timeout_ms=5000"),
    ("aiokafka", "request_timeout_ms=5000"),
];

#[test]
fn long_clients_go_on_when_their_gateway_loses_power() {
    at_a_site([OPEN; 3], |site| {
        PLACES.iter().for_each(|at| wait_until_listed(*at, &PLACES));
        let leader = site.leader();
        let mut scripts = started_at(leader, || {
            let both =
                |(client, settings)| ["", settings].map(|it| Script::start(site, client, it));
            let mut scripts: Vec<Script> = TIMEOUTS.into_iter().flat_map(both).collect();
            scripts.iter_mut().for_each(Script::goes_on);
            scripts
        });
        site.cut_power(leader);
        let cut = Instant::now();
        std::thread::sleep(Duration::from_millis(500));
        let acked = |script: Script| (script.numbers("acked").len(), script);
        let mut waiting: Vec<_> = scripts.drain(..).map(acked).collect();
        wait_until("all clients go on", 3 * AGREED, || {
            std::thread::sleep(Duration::from_millis(200));
            let reads_new =
                |(acked, it): &mut (usize, Script)| it.numbers("read").len() > *acked + 1;
            for (_, mut script) in waiting.extract_if(.., reads_new) {
                let (name, took_s) = (script.name.clone(), cut.elapsed().as_secs());
                proved!("{took_s} s after a power cut: {name}");
                script.goes_on();
            }
            waiting.is_empty()
        });
    });
}
