//! Kafka Streams, Kafka Connect, MirrorMaker 2 and Spring, with a gateway as their only broker.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::time::Duration;

use crate::broker::{Broker, create_topic, metric};
use crate::clients::{JAVA_4, consume, produce, sorted};
use test_support::bridged::Subscriber;
use test_support::kafka::short_lived_jvm;
use test_support::process::{Process, TIMEOUT};
use test_support::tools::installed;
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

/// Starts a worker with these connectors.
fn connect(broker: &Broker, connectors: &[&str]) -> Process {
    let (address, dir) = (&broker.address, broker.path(""));
    let strings = "org.apache.kafka.connect.storage.StringConverter";
    let worker = format!(
        "bootstrap.servers={address}\nkey.converter={strings}\nvalue.converter={strings}\n\
         offset.storage.file.filename=offsets\noffset.flush.interval.ms=200\n\
         listeners=http://127.0.0.1:0\nplugin.discovery=service_load\n"
    );
    let mut java = JAVA_4.program("org.apache.kafka.connect.cli.ConnectStandalone");
    java.arg(broker.file("worker.properties", &worker));
    for (number, text) in connectors.iter().enumerate() {
        java.arg(broker.file(&format!("{number}.properties"), text));
    }
    Process::start(java.current_dir(dir))
}

#[test]
fn connect_carries_a_file_through_a_topic_into_another_file() {
    let broker = Broker::start();
    let mut input = fs::File::create(broker.path("in.txt")).unwrap();
    let source = "name=source\nconnector.class=FileStreamSource\nfile=in.txt\ntopic=piped\n";
    let sink = "name=sink\nconnector.class=FileStreamSink\nfile=out.txt\ntopics=piped\n";
    let mut worker = connect(&broker, &[source, sink]);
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

/// Switches a heater on and off, lets a consumer fail, and checks that the heater got nothing more.
fn heater_stays_off_after(consume_and_fail: impl FnOnce(&Broker)) {
    let broker = Broker::start();
    let mut heater = Subscriber::new(broker.gateway.mqtt(), &["hall/#"]);
    broker.gateway.command("publish hall/heater/set ON");
    broker.gateway.command("publish hall/heater/set OFF");
    consume_and_fail(&broker);
    produce(
        &broker.address,
        "-t orders -H mqtt.topic=hall/light/set",
        "on\n",
    );
    assert_eq!(
        heater.take(3),
        [
            "hall/heater/set ON",
            "hall/heater/set OFF",
            "hall/light/set on"
        ]
    );
}

#[test]
fn the_retries_of_a_spring_listener_switch_no_device() {
    heater_stays_off_after(|broker| {
        let mut java = short_lived_jvm();
        java.current_dir(installed("spring"))
            .args(["-cp", ".:*", "Retries"]);
        java.arg(format!("bootstrap.servers={}", broker.address));
        Process::start(&mut java).until("the dead letter", |lines| {
            lines.iter().find(|it| *it == "dead letter ON").map(drop)
        });
    });
}

#[test]
fn the_dead_letters_of_a_connect_sink_and_mirrored_records_switch_no_device() {
    let sink = "name=sink\nconnector.class=FileStreamSink\nfile=out.txt\ntopics=mqtt\n\
                value.converter=org.apache.kafka.connect.json.JsonConverter\n\
                errors.tolerance=all\nerrors.deadletterqueue.topic.name=letters\n\
                errors.deadletterqueue.context.headers.enable=true\n";
    heater_stays_off_after(|broker| {
        create_topic(&broker.gateway, "letters", 1);
        let (address, bytes) = (&broker.address, "org.apache.kafka.connect.converters");
        let mirror = format!(
            "name=mirror\nconnector.class=MirrorSourceConnector\ntopics=mqtt\n\
             source.cluster.alias=north\nsource.cluster.bootstrap.servers={address}\n\
             target.cluster.alias=south\ntarget.cluster.bootstrap.servers={address}\n\
             key.converter={bytes}.ByteArrayConverter\nvalue.converter={bytes}.ByteArrayConverter\n"
        );
        let mut worker = connect(broker, &[sink, &mirror]);
        for topic in ["topic=\"letters\"", "topic=\"north.mqtt\""] {
            worker.until(&format!("both copies with {topic}"), |_| {
                let name = "kafka_topic_partition_current_offset";
                metric(&broker.gateway, name, &[topic]).filter(|end| *end == 2)
            });
        }
        expect_withheld(broker, &[("north.mqtt", 2)]);
    });
}

/// Checks that `status` names these topics and the header to remove, and raises no alarm.
fn expect_withheld(broker: &Broker, counts: &[(&str, u64)]) {
    let gateway = &broker.gateway;
    gateway.expect_counted("withheld_copy", counts.iter().map(|it| it.1).sum());
    let status = gateway.command("status");
    for (topic, count) in counts {
        assert_contains(&status, &format!("{count} of {topic}: withheld from MQTT"));
    }
    assert_contains(&status, "remove the header mqtt.client_id");
    assert_eq!(gateway.alarm("messages.dropped"), None);
}

#[test]
fn a_stream_job_publishes_by_its_last_header_and_its_withheld_copies_are_counted() {
    let broker = Broker::start();
    create_topic(&broker.gateway, "orders", 1);
    let mut hall = Subscriber::new(broker.gateway.mqtt(), &["hall/#"]);
    broker.gateway.command("publish hall/celsius 20");
    let mut java = JAVA_4.program("Thermostat");
    let mut job = Process::start(java.arg(&broker.address).arg(broker.path("state")));
    for (topic, end) in [("topic=\"mqtt\"", 3), ("topic=\"orders\"", 2)] {
        job.until(&format!("the outputs with {topic}"), |_| {
            let name = "kafka_topic_partition_current_offset";
            metric(&broker.gateway, name, &[topic]).filter(|it| *it == end)
        });
    }
    broker.gateway.command("publish hall/end 1");
    let published = [
        "hall/blind/set down",
        "hall/celsius 20",
        "hall/light/set off",
    ];
    assert_eq!(sorted(hall.until("hall/end 1")), published);
    expect_withheld(&broker, &[("mqtt", 1), ("orders", 1)]);
}
