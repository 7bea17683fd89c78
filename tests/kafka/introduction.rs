//! The first steps that every introduction to Kafka shows, with nothing configured on either side.
//!
//! Each gateway here has a network of its own, where the port 9092 is free. The program for KafkaJS
//! is the one in `examples`.

use std::path::Path;

use crate::broker::{Broker, create_topic};
use crate::clients::{JAVA_3, JAVA_4, Java, node, produce};
use crate::clients::{facts, sorted};
use test_support::gateway::{Gateway, Setup};
use test_support::lan::{CLIENTS, Lan};
use test_support::process::{Process, TIMEOUT, run};
use test_support::{assert_contains, eventually, proved, scratch};

const HELLO: &str = "Hello KafkaJS user!";
const EVENTS: [&str; 2] = ["This is my first event", "This is my second event"];

/// Starts a gateway at place 1. No flag names a door, but for those given.
fn start(lan: &Lan, dir: &Path, flags: &[&str]) -> Gateway {
    lan.run_at(1, || Setup::on(dir).usual_ports().args(flags).start())
}

/// Runs the example until it has read a message, and gives the lines about messages.
fn example(address: &[&str]) -> Vec<String> {
    let mut example = Process::start(node("kafkajs", "examples/kafkajs.js").args(address));
    let is_message = |line: &String| line.starts_with("my-topic[");
    example.until("a message", |lines| lines.iter().position(is_message));
    example.interrupt();
    example.finish().into_iter().filter(is_message).collect()
}

/// The messages of `my-topic` in the gateway's log, as the example prints them.
fn stored(gateway: &Gateway) -> Vec<String> {
    let log = gateway.log("my-topic").into_iter();
    sorted(log.map(|one| format!("my-topic[{}]@{} {}", one.partition, one.offset, one.value)))
}

/// Steps 3 to 5 of Apache Kafka's quickstart.
fn quickstart(java: Java, address: &str, gateway: &Gateway) {
    let tool = |script, args| java.tool(script, address, &format!("--topic events {args}"));
    assert_eq!(
        run(&mut tool("topics", "--create")),
        ["Created topic events."]
    );
    let described = run(&mut tool("topics", "--describe")).concat();
    assert_contains(&described, "PartitionCount: 1\tReplicationFactor: 1");
    let input = EVENTS.join("\n");
    Process::fed(&mut tool("console-producer", ""), &input).finish();
    let mut consumer = tool("console-consumer", "--from-beginning --max-messages 2");
    assert_eq!(run(&mut consumer), EVENTS);
    assert_eq!(gateway.values("events"), EVENTS);
}

#[test]
fn kafkajs_needs_no_setting_on_the_gateway_itself() {
    let (lan, dir) = (Lan::new(1), scratch());
    let gateway = start(&lan, dir.path(), &[]);
    let first = lan.run_at(1, || example(&[]));
    assert!(first[0].ends_with(&format!("]@0 {HELLO}")), "{first:?}");
    assert_eq!(first, stored(&gateway));
    // The group has kept its place, so the second run gets its own message only.
    let second = lan.run_at(1, || example(&[]));
    assert_eq!(sorted([first, second].concat()), stored(&gateway));
    assert_eq!(stored(&gateway).len(), 2);
    proved!("the introduction to KafkaJS runs at localhost:9092, with nothing configured");
}

#[test]
fn the_quickstart_needs_no_setting_on_the_gateway_itself() {
    let (lan, dir) = (Lan::new(1), scratch());
    let gateway = start(&lan, dir.path(), &[]);
    lan.run_at(1, || quickstart(JAVA_4, "localhost:9092", &gateway));
}

/// A broker that calls itself `localhost` would send these clients to their own machine.
#[test]
fn the_introduction_works_from_another_machine() {
    let (lan, dir) = (Lan::new(1), scratch());
    let gateway = start(&lan, dir.path(), &["--kafka", ":9092", "--allow-anonymous"]);
    let address = format!("{}:9092", Lan::address(1));
    lan.run_at(CLIENTS, || quickstart(JAVA_4, &address, &gateway));
    let read = lan.run_at(CLIENTS, || example(&[&address]));
    assert_eq!(read, stored(&gateway));
    proved!("the quickstart and KafkaJS work from another machine, with no advertised address set");
}

#[test]
fn the_quickstart_works_with_the_tools_of_kafka_3() {
    let broker = Broker::start();
    quickstart(JAVA_3, &broker.address, &broker.gateway);
}

/// The partitions that a member was given last.
fn share(lines: &[String]) -> Vec<u32> {
    let last = lines.iter().rev().find_map(|l| l.strip_prefix("share"));
    let numbers = last.unwrap_or_default().split_whitespace();
    numbers.map(|number| number.parse().unwrap()).collect()
}

/// Produces one message to each of the four partitions: `a0` to `a3` in the round `a`.
fn produce_round(broker: &Broker, round: char) {
    for partition in 0..4 {
        let args = format!("-t work -p {partition}");
        produce(&broker.address, &args, &format!("{round}{partition}"));
    }
}

/// Waits until a member has read exactly these messages, each once.
fn has_read(member: &mut Process, rounds: &[(char, &[u32])]) {
    let of = |(round, share): &(char, &[u32])| -> Vec<String> {
        share.iter().map(|p| format!("{round}{p}")).collect()
    };
    let expected = sorted(rounds.iter().flat_map(of));
    let read = member.until("its messages", |lines| {
        Some(facts(lines, "read")).filter(|read| read.len() >= expected.len())
    });
    assert_eq!(read, expected);
}

#[test]
fn two_members_of_kafkajs_share_a_topic_and_one_takes_over() {
    const ALL: &[u32] = &[0, 1, 2, 3];
    let broker = Broker::start();
    create_topic(&broker.gateway, "work", 4);
    let join = || Process::start(node("kafkajs", "tests/kafka/js/member.js").arg(&broker.address));
    let mut first = join();
    produce_round(&broker, 'a');
    has_read(&mut first, &[('a', ALL)]);

    let mut second = join();
    let shares = eventually("two partitions each", TIMEOUT, || {
        let shares = [share(&first.printed()), share(&second.printed())];
        shares.iter().all(|one| one.len() == 2).then_some(shares)
    });
    assert_eq!(sorted(shares.concat()), ALL);
    produce_round(&broker, 'b');
    has_read(&mut first, &[('a', ALL), ('b', &shares[0])]);
    has_read(&mut second, &[('b', &shares[1])]);

    first.interrupt();
    produce_round(&broker, 'c');
    has_read(&mut second, &[('b', &shares[1]), ('c', ALL)]);
    proved!("two members of a group share a topic, one takes over, and each message is read once");
}
