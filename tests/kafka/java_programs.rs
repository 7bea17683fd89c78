//! Kafka Streams and Kafka Connect, with a gateway as their only broker.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::time::Duration;

use crate::broker::{Broker, create_topic, metric};
use crate::clients::{JAVA_4, consume, produce};
use test_support::process::{Process, TIMEOUT};
use test_support::{assert_contains, eventually, proved};

const LINES: &str = "all streams lead to kafka\nhello kafka streams\njoin kafka summit\n";

/// Starts `java/WordCount.java` with an empty folder for its state.
fn word_count(broker: &Broker, state: &str) -> Process {
    let mut java = JAVA_4.program("WordCount");
    // RocksDB unpacks its library, and a killed program leaves it behind.
    java.env("ROCKSDB_SHAREDLIB_DIR", broker.path(""));
    Process::start(java.arg(&broker.address).arg(broker.path(state)))
}

/// Waits until the last count of each word is that of [`LINES`], so many times.
fn has_counted(program: &mut Process, broker: &Broker, times: u64) {
    let mut expected = BTreeMap::<String, u64>::new();
    for word in LINES.split_whitespace() {
        *expected.entry(word.to_owned()).or_default() += times;
    }
    let counts = program.until("all words are counted", |_| {
        std::thread::sleep(Duration::from_millis(200));
        let mut counts = BTreeMap::<String, u64>::new();
        for line in consume(&broker.address, "counts", "%k %s") {
            let (word, count) = line.split_once(' ').unwrap();
            let before = counts.insert(word.to_owned(), count.parse().unwrap());
            assert!(before < Some(counts[word]), "{line} after {before:?}");
        }
        (counts.values().sum::<u64>() >= expected.values().sum()).then_some(counts)
    });
    assert_eq!(counts, expected);
}

#[test]
fn streams_counts_each_word_once_though_it_is_killed_and_loses_its_state() {
    let broker = Broker::start();
    create_topic(&broker.gateway, "lines", 2);
    create_topic(&broker.gateway, "counts", 1);
    let write = |times| produce(&broker.address, "-t lines", &LINES.repeat(times));
    write(100);
    let mut first = word_count(&broker, "first");
    has_counted(&mut first, &broker, 100);
    // Streams deletes the records of its repartition topic when it is done with them.
    eventually("records are deleted", TIMEOUT, || {
        let topic = ["topic=\"count-words-repartition\""];
        let name = "kafka_topic_partition_oldest_offset";
        metric(&broker.gateway, name, &topic).filter(|oldest| *oldest > 0)
    });
    write(100);
    drop(first);
    let mut second = word_count(&broker, "second");
    write(100);
    has_counted(&mut second, &broker, 300);
    let changelog = ["topic", "describe", "count-words-changelog"];
    assert_contains(&broker.gateway.ask(&changelog), "compact");
    proved!(
        "Kafka Streams with exactly_once_v2 counts 3,300 words, though killed without its state"
    );
}

/// Starts a worker with a source of the file `in.txt` and a sink into `out.txt`.
fn connect(broker: &Broker) -> Process {
    let (address, dir) = (&broker.address, broker.path(""));
    let strings = "org.apache.kafka.connect.storage.StringConverter";
    let worker = format!(
        "bootstrap.servers={address}\nkey.converter={strings}\nvalue.converter={strings}\n\
         offset.storage.file.filename=offsets\noffset.flush.interval.ms=200\n\
         listeners=http://127.0.0.1:0\nplugin.discovery=service_load\n"
    );
    let source = "name=source\nconnector.class=FileStreamSource\nfile=in.txt\ntopic=piped\n";
    let sink = "name=sink\nconnector.class=FileStreamSink\nfile=out.txt\ntopics=piped\n";
    let mut java = JAVA_4.program("org.apache.kafka.connect.cli.ConnectStandalone");
    for (name, text) in [("worker", &*worker), ("source", source), ("sink", sink)] {
        java.arg(broker.file(&format!("{name}.properties"), text));
    }
    Process::start(java.current_dir(dir))
}

#[test]
fn connect_carries_a_file_through_a_topic_into_another_file() {
    let broker = Broker::start();
    let mut input = fs::File::create(broker.path("in.txt")).unwrap();
    let mut worker = connect(&broker);
    let mut written = String::new();
    for numbers in [0..500, 500..1000] {
        let lines: String = numbers.map(|number| format!("line {number}\n")).collect();
        input.write_all(lines.as_bytes()).unwrap();
        written += &lines;
        let output = worker.until("the lines in out.txt", |_| {
            let output = fs::read_to_string(broker.path("out.txt")).ok();
            output.filter(|output| output.len() >= written.len())
        });
        assert_eq!(output, written);
    }
    worker.until("the commit of the sink", |_| {
        let (name, group) = ("kafka_consumergroup_current_offset", ["\"connect-sink\""]);
        metric(&broker.gateway, name, &group).filter(|offset| *offset == 1000)
    });
    let log = broker.gateway.log("piped");
    assert!(log.iter().map(|one| &one.value).eq(written.lines()));
    proved!("Kafka Connect carries 1,000 lines from a file through a topic into a file");
}
