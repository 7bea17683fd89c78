//! One tour through a broker, written for each client library. All have to see the same.
//!
//! A tour logs in, and prints one fact a line:
//!
//! 1. It makes `tour` (3 partitions), `copies` and `scrap`, deletes `scrap`, and reads a `setting`.
//! 2. An idempotent producer sends the messages 0 to 29, compressed. Each is `acked`.
//! 3. A member of the group `tourists` has `read` them. It commits, and leaves.
//! 4. The messages 30 to 32 follow. The next member has `resumed` with them, and does not commit.
//! 5. A reader has `sought` the first message of partition 0 from the time of message 10 on.
//! 6. Three transactions write to `copies`. The second moves the group in partition 2 and aborts.
//!    The third moves it in the other two. A reader sees each committed `copy`.
//! 7. It prints the `committed` offsets of the group, and each `topic`.
//!
//! Message 7 is in partition 1 at offset 2, with key `k7`, value `v7` and the header `n` = `7`.

use std::ops::Range;
use std::process::Command;

use crate::broker::{Broker, create_topic};
use crate::clients::{consume, go, kcat, node, produce, python};
use crate::clients::{facts, sorted};
use test_support::gateway::Setup;
use test_support::process::run;
use test_support::{proved, scratch};

/// The timestamp of message 0; each further one is a millisecond later.
const TIME_MS: u64 = 1_700_000_000_000;

/// Runs a tour, checks what all clients can do, and gives the printed lines.
fn tour(mut client: Command, mechanism: &str) -> Vec<String> {
    let broker = Broker::start();
    let rights = "--group default --publish $kafka/cluster";
    let password = broker.gateway.add_user("tourist", rights);
    let lines = run(client.args([&broker.address, mechanism, "tourist", &password]));
    let placed = each(0..33, |n| format!("{} {} v{n}", n % 3, n / 3));
    assert_eq!(facts(&lines, "acked"), placed);
    let whole = |n| format!("{} {} k{n} v{n} {n} {}", n % 3, n / 3, TIME_MS + n);
    assert_eq!(facts(&lines, "read"), each(0..30, whole));
    assert_eq!(facts(&lines, "resumed"), ["v30", "v31", "v32"]);
    assert_eq!(facts(&lines, "sought"), ["v12"]);
    // The end of each transaction takes an offset.
    assert_eq!(facts(&lines, "copy"), ["0 first", "4 second"]);
    assert_eq!(facts(&lines, "committed"), ["0 11", "1 11", "2 10"]);
    let mut topics = facts(&lines, "topic");
    topics.retain(|name| !name.starts_with('_') && name != "mqtt");
    assert_eq!(topics, ["copies", "tour"]);
    let log = broker.gateway.log("tour").into_iter();
    let log = log.map(|one| format!("{} {} {}", one.partition, one.offset, one.value));
    assert_eq!(sorted(log), placed);
    lines
}

/// The same for a client that can describe the settings of a topic.
fn whole_tour(name: &str, client: Command, mechanism: &str) {
    let settings = facts(&tour(client, mechanism), "setting");
    for setting in ["retention.ms -1", "cleanup.policy delete"] {
        assert!(settings.iter().any(|one| one == setting), "{settings:?}");
    }
    has_toured(name, mechanism);
}

fn has_toured(name: &str, mechanism: &str) {
    let what = "topics, idempotent producer, group, seek, transactions";
    proved!("{name}: {what}, {mechanism}");
}

fn each(numbers: Range<u64>, line: impl Fn(u64) -> String) -> Vec<String> {
    sorted(numbers.map(line))
}

#[test]
fn kafkajs_makes_the_tour() {
    let client = node("kafkajs", "tests/kafka/js/kafkajs_tour.js");
    whole_tour("KafkaJS", client, "SCRAM-SHA-256");
}

#[test]
fn kafkajs_sends_ten_megabytes_at_once_and_passes_a_hole() {
    let folder = scratch();
    let setup = Setup::on(&folder.path().join("data"));
    let gateway = setup.start();
    create_topic(&gateway, "wide", 12);
    produce(&gateway.kafka_address().to_string(), "-t holed", "before");
    gateway.stop();
    // A store that has lost its identity lets the offsets of all partitions jump.
    std::fs::remove_file(folder.path().join("data/identity")).unwrap();
    let gateway = setup.start();
    let mut client = node("kafkajs", "tests/kafka/js/extremes.js");
    let lines = run(client.arg(gateway.kafka_address().to_string()));
    let expected = ["partitions 12", "refused MESSAGE_TOO_LARGE", "read before"];
    assert_eq!(lines, expected);
    let stored = gateway.log("wide");
    assert!(stored.len() == 1000 && stored.iter().all(|one| one.offset >= 1 << 32));
    proved!("KafkaJS: 10 MB in one request, MESSAGE_TOO_LARGE for 9 MiB, a hole in the log");
}

#[test]
fn confluent_kafka_for_python_makes_the_tour() {
    let client = python("confluent_tour.py");
    whole_tour("confluent-kafka for Python", client, "SCRAM-SHA-512");
}

#[test]
fn confluent_kafka_for_python_makes_the_tour_with_the_consumer_protocol() {
    let mut client = python("confluent_tour.py");
    client.env("GROUP_PROTOCOL", "consumer");
    whole_tour("confluent-kafka, group.protocol=consumer", client, "PLAIN");
}

#[test]
fn kafka_python_makes_the_tour() {
    let client = python("kafka_python_tour.py");
    whole_tour("kafka-python", client, "SCRAM-SHA-256");
}

#[test]
fn aiokafka_makes_the_tour() {
    whole_tour("aiokafka", python("aiokafka_tour.py"), "PLAIN");
}

#[test]
fn franz_go_makes_the_tour() {
    whole_tour("franz-go", go(), "SCRAM-SHA-512");
}

#[test]
fn long_confluent_for_javascript_makes_the_tour() {
    let client = node("confluent-js", "tests/kafka/js/confluent_tour.js");
    tour(client, "PLAIN");
    has_toured("Confluent's client for JavaScript", "PLAIN");
}

/// kcat is no library, so its tour is its own. The topic is made by the first message.
#[test]
fn kcat_writes_with_every_codec_and_reads_alone_and_in_a_group() {
    let broker = Broker::start();
    let address = &broker.address;
    // librdkafka compresses only where that saves bytes.
    let value = "temperature".repeat(20);
    let codecs = ["none", "gzip", "snappy", "lz4", "zstd"];
    for codec in codecs {
        let args = format!("-t readings -K: -z {codec} -H by=kcat -X enable.idempotence=true");
        produce(address, &args, &format!("{codec}:{value}"));
    }
    let expected = (0..).zip(codecs);
    let expected = expected.map(|(offset, key)| format!("{offset} {key} by=kcat {value}"));
    let expected: Vec<String> = expected.collect();
    assert_eq!(consume(address, "readings", "%o %k %h %s"), expected);
    let log = broker.gateway.log("readings");
    assert!(log.len() == 5 && log.iter().all(|one| one.value == value));
    let last_two = r"-C -t readings -o -2 -e -f %k\n";
    assert_eq!(run(&mut kcat(address, last_two)), ["lz4", "zstd"]);

    let member = r"-G cats -X auto.offset.reset=earliest -e -f %k\n readings";
    assert_eq!(run(&mut kcat(address, member)), codecs);
    produce(address, "-t readings -K: -X acks=0", "unanswered:1");
    let member = member.replace("-e ", "-c 1 ");
    assert_eq!(run(&mut kcat(address, &member)), ["unanswered"]);
    proved!("kcat: five codecs, headers, acks=0, a group");
}
