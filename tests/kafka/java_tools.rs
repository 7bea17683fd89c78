//! The command-line tools that come with Apache Kafka, in the versions 4 and 3.
//!
//! The console producer is in `introduction`.

use crate::broker::{Broker, create_topic, metric};
use crate::clients::{JAVA_3, JAVA_4, Java, consume};
use crate::verifiable::{Copier, Traffic};
use test_support::process::TIMEOUT;
use test_support::{assert_contains, proved, wait_until};

fn topics_are_made_changed_and_deleted(java: Java) {
    let broker = Broker::start();
    let topics = |args| broker.tool(java, "topics", &format!("--topic orders {args}"));
    let configs = |args| broker.tool(java, "configs", &format!("--topic orders {args}"));
    topics("--create --partitions 2 --replication-factor 1 --config retention.ms=3600000");
    topics("--alter --partitions 3");
    configs("--alter --add-config cleanup.policy=compact --delete-config retention.ms");
    let described = topics("--describe");
    assert_contains(&described, "PartitionCount: 3 ReplicationFactor: 1");
    assert_contains(&described, "Partition: 2 Leader: 1 Replicas: 1 Isr: 1");
    let settings = configs("--describe");
    assert_contains(&settings, "cleanup.policy=compact sensitive=false");
    assert!(!settings.contains("retention.ms"), "{settings}");
    let own = broker.gateway.ask(&["topic", "describe", "orders"]);
    assert_contains(&own, "compact");
    topics("--delete");
    let listed = broker.tool(java, "topics", "--list");
    assert!(!listed.contains("orders"), "{listed}");

    let versions = broker.tool(java, "broker-api-versions", "");
    assert_contains(&versions, &format!("{} (id: 1 ", broker.address));
    for request in ["Produce(0): 0 to ", "Fetch(1): 4 to ", "EndTxn(26): 0 to "] {
        assert_contains(&versions, request);
    }
    has_worked(java, "topics, configs, broker-api-versions");
}

fn a_group_is_described_reset_and_deleted(java: Java) {
    let broker = Broker::start();
    let groups = |args| broker.tool(java, "consumer-groups", &format!("--group audit {args}"));
    create_topic(&broker.gateway, "load", 1);
    let args = "acks=all --topic load --num-records 1000 --payload-monotonic --throughput -1";
    let summary = broker.tool(java, "producer-perf-test", args);
    assert_contains(&summary, "1000 records sent");
    let sent: Vec<String> = (0..1000).map(|n| format!("{n} {n}")).collect();
    assert_eq!(consume(&broker.address, "load", "%o %s"), sent);
    let ends = broker.tool(java, "get-offsets", "--topic load");
    assert_eq!(ends, "load:0:1000\n");

    let args = "--topic load --group audit --from-beginning --max-messages";
    let read = |count| broker.tool(java, "console-consumer", &format!("{args} {count}"));
    assert_eq!(read(400).lines().last(), Some("399"));
    assert_contains(&groups("--describe"), "audit load 0 400 1000 600 ");
    shows_lag(&broker, Some(400));
    groups("--reset-offsets --topic load --to-offset 998 --execute");
    shows_lag(&broker, Some(998));
    assert_eq!(read(2), "998\n999\n");
    assert_eq!(broker.tool(java, "consumer-groups", "--list"), "audit\n");
    assert_contains(&groups("--delete"), "was successful");
    shows_lag(&broker, None);
    has_worked(
        java,
        "producer-perf, get-offsets, consumer-groups; lag in /metrics",
    );
}

/// Waits until `/metrics` has the group `audit` at this offset of 1000, or not at all.
fn shows_lag(broker: &Broker, offset: Option<i64>) {
    let labels = [
        "consumergroup=\"audit\"",
        "topic=\"load\"",
        "partition=\"0\"",
    ];
    let value = |name, labels| metric(&broker.gateway, name, labels);
    wait_until(&format!("the group at {offset:?}"), TIMEOUT, || {
        value("kafka_consumergroup_current_offset", &labels[..]) == offset
    });
    let lag = value("kafka_consumergroup_lag", &labels[..]);
    assert_eq!(lag, offset.map(|offset| 1000 - offset));
    let ends = ["oldest", "current"].map(|end| format!("kafka_topic_partition_{end}_offset"));
    let ends = ends.map(|name| metric(&broker.gateway, &name, &labels[1..]));
    assert_eq!(ends, [Some(0), Some(1000)]);
}

fn records_are_verified_and_copied(java: Java) {
    let broker = Broker::start();
    create_topic(&broker.gateway, "numbers", 3);
    let mut traffic = Traffic::start(java, &broker.address, &broker.path(""));
    traffic.goes_on();
    let args = "--describe --group readers --members";
    let members = broker.tool(java, "consumer-groups", args);
    assert_contains(&members, "127.0.0.1 consumer-readers-1 3\n");
    traffic.settle(&broker.address);
    Copier::start(java, &broker.address, 300).settle(&broker.address);
    let transactions = broker.tool(java, "transactions", "list");
    let copier = transactions.lines().find(|line| line.starts_with("copier"));
    assert_contains(copier.expect(&transactions), "CompleteCommit");
    has_worked(
        java,
        "verifiable producer and consumer, transactional copier, transactions",
    );
}

fn has_worked(Java(version): Java, tools: &str) {
    proved!("tools of Kafka {version}: {tools}");
}

#[test]
fn kafka_4_makes_changes_and_deletes_topics() {
    topics_are_made_changed_and_deleted(JAVA_4);
}

#[test]
fn kafka_4_describes_resets_and_deletes_a_group() {
    a_group_is_described_reset_and_deleted(JAVA_4);
}

#[test]
fn kafka_4_verifies_and_copies_records() {
    records_are_verified_and_copied(JAVA_4);
}

#[test]
fn kafka_3_makes_changes_and_deletes_topics() {
    topics_are_made_changed_and_deleted(JAVA_3);
}

#[test]
fn kafka_3_describes_resets_and_deletes_a_group() {
    a_group_is_described_reset_and_deleted(JAVA_3);
}

#[test]
fn kafka_3_verifies_and_copies_records() {
    records_are_verified_and_copied(JAVA_3);
}
