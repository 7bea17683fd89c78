//! `/metrics`, whose lines and labels are up to the Kafka clients.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use kafka_wire::protocol::{ErrorCode, OffsetCommitRequest};

use super::Door;
use test_support::gateway::{Gateway, Setup};
use test_support::raw_kafka::groups::Member;
use test_support::raw_kafka::topics::batch;

/// A gateway whose allocations fail beyond 512 MiB.
pub(super) fn limited() -> Setup {
    Setup::fresh().memory_limit(512 << 20)
}

/// A commit of the first partitions of the topic `wide`.
pub(super) fn committing(group: &str, partitions: i32, metadata: &str) -> OffsetCommitRequest {
    let mut commit = Member::outside(group).committing("wide", 0, metadata);
    let first = commit.topics[0].partitions[0].clone();
    let all = (0..partitions).map(|at| first.clone().with_partition_index(at));
    commit.topics[0].partitions = all.collect();
    commit
}

/// A scrape by HTTP/1.0, whose answer has no chunks.
fn scrape(gateway: &Gateway) -> impl Iterator<Item = String> + use<> {
    let mut stream = TcpStream::connect(gateway.http()).unwrap();
    write!(stream, "GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    BufReader::new(stream).lines().map_while(Result::ok)
}

#[test]
fn the_lag_of_a_group_has_the_name_that_dashboards_know() {
    let (door, mut client) = Door::open();
    client.produce("t", &batch(&["a", "b", "c"])).unwrap();
    let commit = Member::outside("a\"b\\c\n# EOF").committing("t", 1, "");
    assert_eq!(client.commit(&commit), ErrorCode::NONE);
    let (_, text) = door.gateway.get("/metrics");
    let (group, place) = (
        r#"consumergroup="a\"b\\c\n# EOF""#,
        r#"topic="t",partition="0""#,
    );
    for line in [
        "edge_kafka_connections{} 1.0".to_owned(),
        "# TYPE kafka_consumergroup_lag gauge".to_owned(),
        format!("kafka_topic_partition_current_offset{{{place}}} 3.0"),
        format!("kafka_consumergroup_current_offset{{{group},{place}}} 1.0"),
        format!("kafka_consumergroup_lag{{{group},{place}}} 2.0"),
        format!("kafka_consumergroup_members{{{group}}} 0.0"),
    ] {
        assert!(text.lines().any(|one| one == line), "no {line} in {text}");
    }
    assert!(text.ends_with("\n# EOF\n"));
}

#[test]
fn many_large_groups_are_scraped_whole_in_little_memory() {
    const GROUPS: usize = 63;
    let gateway = limited().start();
    let mut client = gateway.kafka();
    client.create("wide", 1000, &[]);
    for number in 0..GROUPS {
        let commit = committing(&format!("{number:01000}"), 1000, "");
        assert_eq!(client.commit(&commit), ErrorCode::NONE, "group {number}");
    }
    let before = gateway.memory_bytes();
    // Scrapers that stop reading after the first line.
    let mut stalled: Vec<_> = (0..20).map(|_| scrape(&gateway)).collect();
    assert!(stalled.iter_mut().all(|lines| lines.next().is_some()));
    let (mut counts, mut last) = ([0; 3], String::new());
    for line in scrape(&gateway) {
        let names = [
            "consumergroup_lag",
            "consumergroup_members",
            "topic_partition_oldest",
        ];
        for (count, name) in counts.iter_mut().zip(names) {
            let rest = line.strip_prefix("kafka_");
            *count += usize::from(rest.is_some_and(|rest| rest.starts_with(name)));
        }
        last = line;
    }
    assert_eq!((counts, &*last), ([GROUPS * 1000, GROUPS, 1001], "# EOF"));
    let grown = gateway.memory_bytes().saturating_sub(before);
    assert!(grown < 40 << 20, "{grown} bytes more");
}
