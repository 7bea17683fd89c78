//! A restored gateway and its central. The group `interop` plays the same with Apache Kafka.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use test_support::clock::Clocks;
use test_support::gateway::{Gateway, Setup, ask_on, program};
use test_support::machines::Machines;
use test_support::{assert_contains, scratch, tools, wait_until};

pub const QUICK: &str = "[topics]\npartitions = 1\n[central]\nlinger_ms = 0\ndrain_jitter_s = 0";

/// A Kafka cluster.
pub trait Central {
    fn address(&self) -> String;
    /// It takes requests and answers none, until it is told to go on.
    fn set_paused(&self, is_paused: bool);
    fn values(&self, topic: &str) -> Vec<String>;
}

impl Central for Gateway {
    fn address(&self) -> String {
        self.kafka_address().to_string()
    }

    fn set_paused(&self, is_paused: bool) {
        self.signal(if is_paused {
            Signal::STOP
        } else {
            Signal::CONT
        });
    }

    fn values(&self, topic: &str) -> Vec<String> {
        Gateway::values(self, topic)
    }
}

pub fn wait_until_sent(gateway: &Gateway) {
    wait_until("central has everything", Duration::from_secs(90), || {
        gateway.status()["forward"]["waiting"] == 0
    });
}

fn start(data: &Path, clocks: &Clocks, topic: &str, central: &impl Central) -> Gateway {
    let route = format!("[[route]]\nfilter = '#'\ntopic = '{topic}'");
    let setup = Setup::on(data).config(&route).config(QUICK).clock(clocks);
    setup.central(&central.address()).start()
}

/// Publishes numbers, each in a batch of its own.
fn send(gateway: &Gateway, numbers: std::ops::Range<u32>) {
    for number in numbers {
        gateway.command(&format!("publish --mqtt a {number}"));
        wait_until_sent(gateway);
    }
}

/// Runs the command that a restore prints for the adoption, as it is printed.
fn adopt(printed: &str) -> String {
    let line = printed.lines().find(|line| line.contains("verify --adopt"));
    let words = line.unwrap().trim().strip_prefix("edge-broker").unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("\"$0\"{words}")]);
    tools::stdout_of(shell.arg(program().get_program()))
}

/// The backup has a batch on its way and more that waits. The old card sends them, and then more
/// batches under the same producer id than Kafka remembers. Returns what central has in the end.
fn move_to_a_new_card(central: &impl Central, topic: &str, adopts: bool) -> Vec<u32> {
    let top = scratch();
    let [old, file, new] = ["old", "gw7.ebk", "new"].map(|name| top.path().join(name));
    let (machines, file) = (Machines::new(), file.to_str().unwrap());
    let [gateway] = machines.aged(|| [start(&old, machines.clocks(1), topic, central)]);
    send(&gateway, 0..2);
    central.set_paused(true);
    for number in 2..10 {
        gateway.command(&format!("publish --mqtt a {number}"));
    }
    gateway.ask(&["backup", file]);
    central.set_paused(false);
    send(&gateway, 10..17);
    gateway.kill9();

    let printed = ask_on(&new, &["restore", file]);
    assert_contains(
        &printed,
        &format!("messages of {topic} for central, from offset"),
    );
    if adopts {
        assert_contains(&adopt(&printed), "missing 0, twice 0");
    }
    central.set_paused(true);
    let gateway = start(&new, machines.clocks(2), topic, central);
    let waiting = gateway.status()["forward"]["waiting"].as_u64().unwrap();
    assert!(
        waiting <= 10,
        "the jump of the offsets is no backlog: {waiting}"
    );
    central.set_paused(false);
    send(&gateway, 17..24);
    assert_eq!(gateway.status()["ledger"]["lost"], 0);
    let values = central.values(topic).into_iter();
    values.map(|value| value.parse().unwrap()).collect()
}

pub fn nothing_comes_twice_after_adoption(central: &impl Central) {
    let all = Vec::from_iter(0..24);
    assert_eq!(move_to_a_new_card(central, "adopted", true), all);
}

pub fn nothing_new_is_dropped_without_adoption(central: &impl Central) {
    let mut arrived = move_to_a_new_card(central, "repeated", false);
    let mut repeated = arrived.drain(17..arrived.len() - 7);
    assert!(repeated.all(|number| number < 10));
    drop(repeated);
    assert_eq!(arrived, Vec::from_iter(0..24));
}
