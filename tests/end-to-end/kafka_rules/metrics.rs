//! `/metrics`, whose lines and labels are up to the Kafka clients.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use kafka_wire::protocol::{ErrorCode, OffsetCommitRequest};

use super::Door;
use test_support::gateway::{Gateway, Setup};
use test_support::raw_kafka::groups::Member;
use test_support::raw_kafka::topics::{batch, creating, new_topic, producing};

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

/// The lines of one metric, without its name.
fn lines_of(gateway: &Gateway, name: &str) -> Vec<String> {
    let start = format!("{name}{{");
    let lines = scrape(gateway).filter(|line| line.starts_with(&start));
    lines.map(|line| line[name.len()..].to_owned()).collect()
}

#[test]
fn brokers_partitions_and_the_lag_in_a_whole_topic_have_the_labels_of_kafka_exporter() {
    let (door, mut client) = Door::open();
    client.create("wide", 3, &[]);
    for partition in 0..3 {
        let mut request = producing("wide", batch(&["a", "b", "c"]).bytes().clone());
        request.topic_data[0].partition_data[0].index = partition;
        client.produced(&request).unwrap();
    }
    client.produce("t", &batch(&["a", "b"])).unwrap();
    for commit in [
        committing("all", 3, ""),
        Member::outside("all").committing("t", 1, ""),
        committing("some", 2, ""),
    ] {
        assert_eq!(client.commit(&commit), ErrorCode::NONE);
    }
    let lines = |name| lines_of(&door.gateway, name);
    assert_eq!(lines("kafka_brokers"), ["{} 1.0"]);
    let partitions = lines("kafka_topic_partitions");
    assert!(partitions.contains(&r#"{topic="wide"} 3.0"#.to_owned()));
    let mut sums = lines("kafka_consumergroup_lag_sum");
    sums.sort();
    // As in kafka_exporter, a partition without a committed offset does not count.
    let expected = [
        r#"{consumergroup="all",topic="t"} 1.0"#,
        r#"{consumergroup="all",topic="wide"} 9.0"#,
        r#"{consumergroup="some",topic="wide"} 6.0"#,
    ];
    assert_eq!(sums, expected);
}

#[test]
fn each_topic_has_one_line_although_the_lines_fill_several_pages() {
    let gateway = Gateway::fresh();
    let mut client = gateway.kafka();
    let names: Vec<String> = (0..300).map(|number| format!("{number:0240}")).collect();
    let topics = names.iter().map(|name| new_topic(name, 2, &[]));
    client.ask(7, &creating(topics.collect()));
    for group in ["first", "second"] {
        let each = |name: &String| Member::outside(group).committing(name, 0, "");
        let mut commit = each(&names[0]);
        commit.topics = names.iter().flat_map(|name| each(name).topics).collect();
        assert_eq!(client.commit(&commit), ErrorCode::NONE);
    }
    // The topic `mqtt` exists from the start.
    for (name, count) in [
        ("kafka_topic_partitions", 301),
        ("kafka_consumergroup_lag_sum", 600),
    ] {
        let lines = lines_of(&gateway, name);
        let distinct: BTreeSet<&String> = lines.iter().collect();
        assert_eq!([lines.len(), distinct.len()], [count; 2], "{name}");
    }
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
    let (mut counts, mut last) = ([0; 4], String::new());
    for line in scrape(&gateway) {
        let names = [
            "consumergroup_lag{",
            "consumergroup_lag_sum",
            "consumergroup_members",
            "topic_partition_oldest",
        ];
        for (count, name) in counts.iter_mut().zip(names) {
            let rest = line.strip_prefix("kafka_");
            *count += usize::from(rest.is_some_and(|rest| rest.starts_with(name)));
        }
        last = line;
    }
    assert_eq!(counts, [GROUPS * 1000, GROUPS, GROUPS, 1001]);
    assert_eq!(last, "# EOF");
    let grown = gateway.memory_bytes().saturating_sub(before);
    assert!(grown < 40 << 20, "{grown} bytes more");
}
