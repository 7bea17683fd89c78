//! A gateway without a leader serves its own clients: the table in `docs/replication.md`.
//!
//! The same clients run in each situation in which nobody leads. Each must get its messages at
//! once, and none of them again when the log catches up.

use std::net::SocketAddr;
use std::thread::{scope, sleep};
use std::time::Duration;

use kafka_wire::protocol::ErrorCode;

use crate::plant::Plant;
use crate::reader::Reader;
use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, all_may_fail, both_vote, raises, sees_lead};
use test_support::lan::Lan;
use test_support::mqtt::{Client, End, Hello};
use test_support::raw_kafka::groups::Member;
use test_support::raw_kafka::topics::{batch, producing};
use test_support::{assert_contains, eventually, proved, scratch, wait_until};

/// The leader takes over the sessions of a silent gateway within each test.
const SETTINGS: &str = "[mqtt]\nwill_after_s = 2\n\
    [[route]]\nfilter = \"lines/+\"\ntopic = \"line-{1}\"\n\
    [[route]]\nfilter = \"safe\"\ntopic = \"safe\"\nack = \"site\"\n";

/// Something that has not happened after this time waits.
const WAITS: Duration = Duration::from_secs(2);

/// The clients of one gateway.
struct Clients {
    address: SocketAddr,
    press: Client,
    /// Subscribers of `data/#`: connected, away, and in a shared group.
    panel: Reader,
    archive: Reader,
    worker: Reader,
    /// Those that came while nobody led.
    newcomers: Vec<Reader>,
}

impl Clients {
    /// Connects while the site is whole.
    fn connect(address: SocketAddr) -> Clients {
        let kept = |id: &str, filter| Reader::new(address, Hello::v3(id).persistent(), filter);
        let mut all = Clients {
            address,
            press: Client::connect(address, &Hello::v3("press")),
            panel: kept("panel", "data/#"),
            archive: kept("archive", "data/#"),
            worker: kept("worker", "$share/workers/data/#"),
            newcomers: Vec::new(),
        };
        all.press.retain_acked("state/valve", b"closed");
        all.press.retain_acked("state/fault", b"jam");
        all.press.publish_acked("data/1", b"before");
        for reader in [&mut all.panel, &mut all.archive, &mut all.worker] {
            reader.gets(&["before"]);
        }
        all.archive.leave();
        // The places of the sessions reach the log.
        sleep(Duration::from_secs(3));
        all
    }

    fn reader(&self, hello: Hello, filter: &'static str) -> Reader {
        Reader::new(self.address, hello, filter)
    }

    fn subscribers_are_served(&mut self) {
        self.press.publish_acked("data/1", b"one");
        self.panel.gets(&["one"]);
        self.worker.gets(&["one"]);
        self.archive.gets(&["one"]);
        self.archive.leave();
        for (payload, qos) in [("on", 1), ("off", 0), ("on again", 1)] {
            self.press
                .publish("data/light", payload.as_bytes(), qos, false);
        }
        self.panel.gets(&["on", "off", "on again"]);
        self.worker.gets(&["on", "off", "on again"]);
        self.archive.gets(&["on", "on again"]);
        self.archive.leave();
    }

    fn newcomers_are_served(&mut self) {
        let mut kept = self.reader(Hello::v3("kept").persistent(), "data/#");
        let mut clean = self.reader(Hello::v5("clean"), "data/#");
        let mut member = self.reader(Hello::v3("member"), "$share/new/jobs");
        kept.leave();
        self.press.publish_acked("data/1", b"two");
        self.press.publish_acked("jobs", b"job");
        for reader in [&mut self.panel, &mut self.worker, &mut kept, &mut clean] {
            reader.gets(&["two"]);
        }
        member.gets(&["job"]);
        self.newcomers.extend([kept, clean]);
    }

    fn retained_messages_and_wills_are_served(&mut self) {
        self.press.retain_acked("state/valve", b"ajar");
        self.press.retain_acked("state/valve", b"open");
        self.press.retain_acked("state/fault", b"");
        let mut display = self.reader(Hello::v3("display").persistent(), "state/#");
        display.gets(&["retained open"]);
        let sensor = Hello::v3("sensor").will("state/sensor", "offline", 1, false);
        drop(Client::connect(self.address, &sensor));
        display.gets(&["offline"]);
        display.gets_nothing();
    }

    fn a_new_topic_takes_messages(&mut self) {
        let mut line = self.reader(Hello::v3("line"), "lines/+");
        for payload in ["first", "second"] {
            self.press.publish_acked("lines/7", payload.as_bytes());
            line.gets(&[payload]);
        }
    }

    /// Everything in the first part of the table.
    fn are_served(&mut self) {
        self.subscribers_are_served();
        self.newcomers_are_served();
        self.retained_messages_and_wills_are_served();
        self.a_new_topic_takes_messages();
    }

    /// The log has caught up, and has repeated nothing.
    fn get_nothing_again(mut self, gateway: &Gateway) {
        has_the_new_topic(gateway);
        wait_until("the spool is empty", AGREED, || {
            gateway.alarm("site.spooling").is_none()
        });
        let mut readers = vec![self.panel, self.worker];
        readers.append(&mut self.newcomers);
        // Connections whose sessions the leader has taken are closed by now.
        sleep(WAITS);
        readers.iter_mut().for_each(Reader::gets_nothing);
        let mut press = Client::connect(self.address, &Hello::v3("press"));
        press.publish_acked("data/1", b"after");
        readers.iter_mut().for_each(|one| one.gets(&["after"]));
        self.archive.gets(&["two", "after"]);
        Reader::new(self.address, Hello::v3("late"), "state/#").gets(&["retained open"]);
    }
}

fn has_the_new_topic(gateway: &Gateway) {
    eventually("the new topic has its records", AGREED, || {
        let values = gateway.log_now("line-7")?.into_iter().map(|one| one.value);
        values.eq(["first", "second"]).then_some(())
    });
}

/// Starts everything that waits for the site, and lets `heal` end the fault while it waits.
fn the_rest_waits<T>(gateway: &Gateway, address: SocketAddr, heal: impl FnOnce() -> T) -> T {
    let publisher = |id: &str, topic: &str, qos: u8| {
        let mut client = Client::connect(address, &Hello::v3(id));
        client.publish(topic, b"waits", qos, false);
        client
    };
    let mut publishers = [publisher("once", "once", 2), publisher("safe", "safe", 1)];
    let mut kafka = [(); 2].map(|()| gateway.kafka());
    kafka[0].send(9, &producing("mqtt", batch(&["waits"]).bytes().clone()));
    let commit = Member::outside("group").committing("mqtt", 0, "");
    assert_eq!(
        kafka[1].ask(8, &commit).topics[0].partitions[0].error_code,
        ErrorCode::COORDINATOR_NOT_AVAILABLE.0
    );
    scope(|scope| {
        let creation = scope.spawn(|| gateway.run(&["topic", "create", "by-hand"]));
        sleep(WAITS);
        assert!(!creation.is_finished(), "a topic was created");
        assert!(kafka[0].is_waiting(), "a Kafka producer was answered");
        for publisher in &mut publishers {
            assert_eq!(publisher.next(Duration::from_millis(50)), Err(End::Silent));
        }
        heal()
    })
}

/// `fault` leaves this gateway without a leader, until `heal` ends that.
fn goes_on_alone<T>(
    gateway: &Gateway,
    address: SocketAddr,
    fault: impl FnOnce(),
    heal: impl FnOnce() -> T,
) {
    let mut clients = Clients::connect(address);
    fault();
    let alarm = raises(gateway, "site.spooling");
    assert_contains(alarm["message"].as_str().unwrap(), "rules, QoS 2, Kafka");
    let status = gateway.status().to_string();
    assert_contains(&status, "Devices can still publish, except");
    clients.are_served();
    let _healed = the_rest_waits(gateway, address, heal);
    clients.get_nothing_again(gateway);
}

fn pair(network: &Network, settings: &str) -> (Gateway, Gateway) {
    let (first, second) = network.pair(settings);
    both_vote(&second);
    (first, second)
}

#[test]
fn a_gateway_that_is_cut_off_goes_on_alone() {
    let plant = Plant::new(2, SETTINGS);
    plant.running().for_each(|(_, one)| all_may_fail(one, 2));
    let place = 3 - plant.leader();
    plant.lan.run_at(place, || {
        let (cut, heal) = (|| plant.cut_off(place), || plant.rejoin(place));
        goes_on_alone(plant.gateway(place), Lan::door(place), cut, heal);
    });
    proved!("a gateway that is cut off serves its own clients");
}

#[test]
fn a_gateway_without_a_referee_goes_on_alone_when_its_leader_dies() {
    let (network, settings) = (Network::new(), format!("referee = \"none\"\n{SETTINGS}"));
    let (first, second) = pair(&network, &settings);
    let heal = || network.start(1, &settings);
    goes_on_alone(&second, second.mqtt(), || first.kill9(), heal);
}

#[test]
fn a_leader_goes_on_alone_when_central_and_its_follower_are_gone() {
    let (network, folder) = (Network::new(), scratch());
    let central = Gateway::start(folder.path());
    let bootstrap = format!("[central]\nbootstrap = [\"{}\"]\n", central.kafka_address());
    let settings = bootstrap + SETTINGS;
    let (first, second) = pair(&network, &settings);
    all_may_fail(&first, 2);
    sees_lead(&first, "gw1");
    let fault = || [central, second].into_iter().for_each(Gateway::kill9);
    goes_on_alone(&first, first.mqtt(), fault, || network.start(2, &settings));
}

#[test]
fn a_crash_without_a_leader_may_repeat_messages_but_loses_none() {
    let (network, settings) = (Network::new(), format!("referee = \"none\"\n{SETTINGS}"));
    let (first, second) = pair(&network, &settings);
    let mut clients = Clients::connect(second.mqtt());
    first.kill9();
    raises(&second, "site.spooling");
    clients.press.publish_acked("data/1", b"one");
    clients.press.retain_acked("state/valve", b"open");
    clients.press.publish_acked("lines/7", b"first");
    second.kill9();

    let second = network.start(2, &settings);
    clients.archive.gets(&["one"]);
    let mut display = clients.reader(Hello::v3("display"), "state/valve");
    display.gets(&["retained open"]);
    let mut press = second.connect(&Hello::v3("press"));
    press.publish_acked("lines/7", b"second");
    let first = network.start(1, &settings);
    has_the_new_topic(&first);
    display.gets_nothing();
    clients.archive.gets_nothing();
}
