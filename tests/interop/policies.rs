//! A real Kafka with rules of its own: strict defaults for new topics, retention, and a quota.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, time::Duration};

use kafka_wire::{Compression, Record};

use crate::forwarding::{read_until, versions};
use test_support::clock::wall_ms;
use test_support::gateway::{Gateway, Setup};
use test_support::kafka::Kafka;
use test_support::mqtt::Hello;
use test_support::raw_kafka::Client;
use test_support::raw_kafka::topics::{batch_of, configs_of, record};
use test_support::relay::Link;
use test_support::{assert_contains, eventually, proved, scratch, tools, wait_until};

const TIME: Duration = Duration::from_secs(120);
/// Each of these defaults refuses one of the records below.
const STRICT: &str = "message.max.bytes=100000\nlog.cleanup.policy=compact\n\
                      log.message.timestamp.before.max.ms=3600000\n";

/// A policy like those of hosted clusters, which limit messages and let nobody tune segments.
const POLICY: &str = r#"
public class Hosted implements org.apache.kafka.server.policy.CreateTopicPolicy {
  public void configure(java.util.Map<String, ?> settings) {}
  public void close() {}
  public void validate(RequestMetadata topic) {
    if (topic.configs().containsKey("segment.bytes"))
      throw new org.apache.kafka.common.errors.PolicyViolationException("not segment.bytes");
    if (Integer.parseInt(topic.configs().getOrDefault("max.message.bytes", "0")) > 2097164)
      throw new org.apache.kafka.common.errors.PolicyViolationException("too large");
  }
}
"#;

/// A folder with the jars of Kafka and of the policy.
fn jars_with_policy(dir: &Path) -> PathBuf {
    let jars = dir.join("jars");
    fs::create_dir(&jars).unwrap();
    let installed = tools::installed(&format!("kafka-{}", versions()[0]));
    for jar in fs::read_dir(installed.canonicalize().unwrap())
        .unwrap()
        .flatten()
    {
        std::os::unix::fs::symlink(jar.path(), jars.join(jar.file_name())).unwrap();
    }
    fs::write(jars.join("Hosted.java"), POLICY).unwrap();
    let build = "javac --release 25 -proc:none -cp './*' Hosted.java &&
                 jar cf hosted.jar Hosted.class";
    tools::stdout_of(Command::new("sh").args(["-c", build]).current_dir(&jars));
    jars
}

fn setting_of(kafka: &Kafka, topic: &str, key: &str) -> String {
    eventually("central has the topic", TIME, || {
        let told = Client::connect(kafka.door).ask(4, &configs_of(topic));
        let setting = told.results[0]
            .configs
            .iter()
            .find(|it| it.name.as_str() == key);
        Some(setting?.value.as_ref()?.to_string())
    })
}

/// Text that hardly compresses.
fn noise(bytes: usize) -> String {
    (0..bytes).map(|_| fastrand::alphanumeric()).collect()
}

fn alarm_text(gateway: &Gateway, code: &str) -> String {
    let alarm = eventually(code, TIME, || gateway.alarm(code));
    alarm["message"].as_str().unwrap().to_owned()
}

#[test]
fn a_strict_cluster_gets_every_record_in_the_codec_that_is_set() {
    let scratch = scratch();
    let jars = jars_with_policy(scratch.path());
    let strict = format!("{STRICT}create.topic.policy.class.name=Hosted\n");
    let mut kafka = Kafka::new(&scratch.path().join("kafka"), &jars, "", &strict, &[]);
    kafka.resume();
    let setup = Setup::on(&scratch.path().join("data")).central(&kafka.address());
    let setup = setup.config("[central]\ndrain_jitter_s = 0\ncompression = \"gzip\"\n");
    let gateway = setup.start();
    let of_status = |key| setting_of(&kafka, "edge-status", key);
    assert_eq!(of_status("message.timestamp.type"), "LogAppendTime");
    assert_eq!(of_status("min.cleanable.dirty.ratio"), "0.1");
    gateway.command("topic create large max.message.bytes=2000000");
    gateway.command("topic create old");
    gateway.ask(&["publish", "plant/press1", &"71.3 ".repeat(100)]);
    let large = Record {
        key: None,
        ..record(noise(1_800_000))
    };
    let old = Record {
        timestamp_ms: wall_ms() - 8 * 86_400_000,
        ..record("old")
    };
    for (topic, records) in [("large", vec![large]), ("old", vec![old; 10])] {
        let batch = batch_of(Compression::Lz4, &records);
        gateway.kafka().produce(topic, &batch).unwrap();
    }

    assert_eq!(
        read_until(&kafka, "large", 1, TIME)[0].payload.len(),
        1_800_000
    );
    read_until(&kafka, "mqtt", 1, TIME);
    assert_eq!(setting_of(&kafka, "mqtt", "max.message.bytes"), "1048588");
    assert_eq!(kafka.stored("mqtt")[0].compression(), Compression::Gzip);
    let said = alarm_text(&gateway, "central.retention");
    assert_contains(&said, "central may delete 10 records of old");
    assert_contains(&said, "8 days old, and its retention.ms is 7 days");
    wait_until("central has taken all", TIME, || {
        gateway.status()["topics"]
            .as_array()
            .unwrap()
            .iter()
            .any(|topic| topic["name"] == "old" && topic["partitions"][0]["forwarded"] == 10)
    });
    assert!(gateway.status()["letters"].is_null());
    gateway.command("central retry old");
    assert_eq!(gateway.alarm("central.retention"), None);
    proved!(
        "a cluster with strict defaults took a record of 1.8 MB without a key, a lone message in \
         gzip, and ten records of eight days ago with an alarm"
    );
}

/// Kafka answers the first large request, and then reads nothing for 40 s. The second one waits in
/// the socket for longer than a link may be silent.
#[test]
fn long_a_quota_is_named_and_is_no_outage() {
    let scratch = scratch();
    let kafka = Kafka::start(&scratch.path().join("kafka"), &versions()[0]);
    let quota = "--alter --entity-type clients --entity-name edge-broker \
                 --add-config producer_byte_rate=500";
    kafka.tool("org.apache.kafka.tools.ConfigCommand", quota);
    let relay = kafka.relay(Link::Far(Duration::from_millis(600)));
    let config = "[central]\ndrain_jitter_s = 0\ncompression = \"none\"\nlinger_ms = 2000\n";
    let setup = Setup::on(&scratch.path().join("data")).central(&relay.address.to_string());
    let gateway = setup.config(config).start();
    let mut device = gateway.connect(&Hello::v3("camera"));
    let values = ["first".to_owned(), noise(26_000), noise(26_000)];
    device.publish_acked("a", values[0].as_bytes());
    read_until(&kafka, "mqtt", 1, TIME);
    let connections = relay.connections();
    for value in &values[1..] {
        device.publish_acked("a", value.as_bytes());
    }

    wait_until("the quota is waited out", TIME, || {
        assert_eq!(gateway.alarm("central.unreachable"), None);
        std::thread::sleep(Duration::from_millis(500));
        kafka.stored("mqtt").len() >= values.len()
    });
    assert_contains(
        &alarm_text(&gateway, "central.quota"),
        "a quota at broker 1",
    );
    assert_eq!(relay.connections(), connections, "none was given up");
    let got = kafka.read("mqtt").into_iter().map(|record| record.payload);
    assert!(got.eq(values), "once each, in order");
    proved!("a quota of 500 bytes a second raised central.quota, and cost no connection");
}
