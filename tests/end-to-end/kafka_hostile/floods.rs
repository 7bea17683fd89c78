//! Valid requests that would take all memory: by their number, their answers, or what they leave.

use std::time::{Duration, Instant};

use kafka_wire::protocol::*;
use kafka_wire::{Bytes, Compression};

use super::MOMENT;
use super::target::Target;
use test_support::raw_kafka::groups::{Member, initing, joining, offsets_of, subscribing};
use test_support::raw_kafka::topics::*;
use test_support::raw_kafka::{Client, End, TIMEOUT, frame_of, text};

/// So many connections that have each sent these bytes, and read nothing.
fn deaf(target: &Target, count: usize, bytes: &[u8]) -> Vec<Client> {
    let mut clients: Vec<Client> = (0..count).map(|_| target.client()).collect();
    for client in &mut clients {
        client.send_bytes(bytes, MOMENT);
    }
    std::thread::sleep(Duration::from_secs(1));
    clients
}

fn fill(client: &mut Client, topic: &str, batches: i64, bytes: usize) {
    let batch = batch_of(Compression::None, &[record(vec![7; bytes])]);
    for offset in 0..batches {
        assert_eq!(client.produce(topic, &batch), Ok(offset));
    }
}

#[test]
fn clients_that_fetch_and_never_read_hold_up_nobody() {
    let target = Target::start();
    target.client().create("long", 1, &[]);
    fill(&mut target.client(), "long", 20, 1_000_000);
    let mut all = fetching("long", 0);
    all.topics[0].partitions[0].partition_max_bytes = i32::MAX;
    let _deaf = deaf(&target, 200, &frame_of(12, &all).repeat(10));
    target.survived("200 clients that fetch 20 MB and never read");
}

/// The first batch of an answer comes whatever the limit, so the limit says nothing about memory.
#[test]
fn clients_that_ask_for_one_byte_of_a_large_batch_are_counted_by_the_batch() {
    let target = Target::start();
    fill(&mut target.client(), "t", 1, 7_000_000);
    let _deaf = deaf(
        &target,
        200,
        &frame_of(12, &fetching("t", 0).with_max_bytes(1)),
    );
    target.survived("200 clients that fetch one byte, get 7 MB and never read");
}

#[test]
fn large_requests_that_wait_hold_up_nobody() {
    let target = Target::start();
    // 30 KB on the wire and 1 MB when it is read; and one of 400 KB.
    let mut wide = fetching("t", 0).with_max_wait_ms(i32::MAX);
    let mut long = wide.clone();
    wide.topics.extend(vec![FetchTopic::default(); 10_000]);
    long.topics[0].partitions = vec![long.topics[0].partitions[0].clone(); 12_000];
    let _wide = deaf(&target, 300, &frame_of(12, &wide));
    let _long = deaf(&target, 300, &frame_of(12, &long));
    target.survived("600 long polls with 10,000 elements each");
}

#[test]
fn a_small_request_cannot_ask_for_a_huge_answer() {
    let target = Target::start();
    let mut client = target.client();
    client.create("wide", 1000, &[]);
    fill(&mut client, "t", 1, 500_000);
    client.join_alone("g", &Bytes::from(vec![7; 50_000]));
    let commit = Member::outside("o").committing("t", 1, &"m".repeat(4096));
    assert_eq!(client.commit(&commit), ErrorCode::NONE);
    for (name, frame) in repeating() {
        let mut client = target.client();
        client.send_bytes(&frame, TIMEOUT);
        assert_ne!(client.frame(TIMEOUT).err(), Some(End::Silent), "{name}");
    }
    target.survived("requests that name one thing 10,000 times");
}

/// Requests that name one large thing again and again.
fn repeating() -> Vec<(&'static str, Vec<u8>)> {
    fn repeat<T: Clone>(list: &mut Vec<T>, times: usize) {
        *list = vec![list[0].clone(); times];
    }
    let mut metadata = metadata_of("wide");
    repeat(metadata.topics.as_mut().unwrap(), 20_000);
    let mut configs = configs_of("t")
        .with_include_documentation(true)
        .with_include_synonyms(true);
    repeat(&mut configs.resources, 30_000);
    let mut offsets = offsets_of("o", "t");
    repeat(
        &mut offsets.topics.as_mut().unwrap()[0].partition_indexes,
        32_000,
    );
    let group = offset_fetch_request::OffsetFetchRequestGroup::default()
        .with_group_id(text("o"))
        .with_topics(None);
    let mut fetch = fetching("t", 0);
    repeat(&mut fetch.topics[0].partitions, 10_000);
    let mut times = offset_at("t", 1);
    repeat(&mut times.topics[0].partitions, 20_000);
    let topics = (0..20_000).map(|number| new_topic(&format!("n{number}"), 1, &[]));
    vec![
        ("Metadata", frame_of(12, &metadata)),
        ("DescribeConfigs", frame_of(4, &configs)),
        ("OffsetFetch", frame_of(7, &offsets)),
        (
            "OffsetFetch of groups",
            frame_of(
                8,
                &OffsetFetchRequest::default().with_groups(vec![group; 32_000]),
            ),
        ),
        (
            "DescribeGroups",
            frame_of(
                5,
                &DescribeGroupsRequest::default().with_groups(vec![text("g"); 30_000]),
            ),
        ),
        ("Fetch", frame_of(12, &fetch)),
        ("ListOffsets", frame_of(7, &times)),
        (
            "CreateTopics",
            frame_of(7, &creating(topics.collect()).with_validate_only(true)),
        ),
    ]
}

/// Eight connections send what `frame` makes of a new number each time.
///
/// A connection that gets no answer soon is left for a new one, as a member that waits to join.
fn flood(target: &Target, count: usize, frame: impl Fn(usize) -> Vec<u8> + Sync) {
    let until = Instant::now() + FLOOD_MAX;
    target.at_once(8, |thread| {
        let mut client = target.client();
        for number in (thread..count)
            .step_by(8)
            .take_while(|_| Instant::now() < until)
        {
            client.send_bytes(&frame(number), TIMEOUT);
            if client.frame(4 * MOMENT).is_err() {
                client = target.client();
            }
        }
    });
}

/// A flood ends after so long on a slow machine.
const FLOOD_MAX: Duration = Duration::from_secs(2);

/// A name of 200 bytes, or for each second number of 30,000.
fn name(number: usize) -> String {
    format!("{number:0width$}", width = [200, 30_000][number % 2])
}

#[test]
fn a_flood_of_groups_and_members_is_bounded() {
    let target = Target::start();
    let metadata = Bytes::from(vec![7; 400_000]);
    let join = |group: &str, number: usize| {
        // Large ones may be refused by their size; small ones must be by their sum.
        let metadata = metadata.slice(..[400_000, 60_000][number % 2]);
        joining(group, &["a"], &metadata).with_session_timeout_ms(1_800_000)
    };
    flood(&target, 1000, |number| {
        frame_of(3, &join(&format!("g{number}"), number))
    });
    flood(&target, 1000, |number| frame_of(3, &join("crowd", number)));
    let pending = |number| joining(&name(number), &["a"], &Bytes::new());
    flood(&target, 10_000, |number| frame_of(5, &pending(number)));
    target.survived("floods of groups and members");
}

#[test]
fn a_flood_of_members_that_the_gateway_assigns_is_bounded() {
    let target = Target::start();
    target.client().create("wide", 1000, &[]);
    flood(&target, 2000, |number| {
        let joins = subscribing("crowd", &number.to_string(), &["wide"]);
        frame_of(
            1,
            &joins.with_subscribed_topic_regex(Some(text("(.?){400}x"))),
        )
    });
    flood(&target, 10_000, |number| {
        frame_of(
            1,
            &subscribing(&number.to_string(), "m", &["wide", &name(number)]),
        )
    });
    target.survived("floods of members with 1,000 partitions and costly patterns");
}

/// Each of these short requests stands for a subscription of half a megabyte.
#[test]
fn heartbeats_and_descriptions_of_a_large_member_are_bounded() {
    let target = Target::start();
    let names: Vec<String> = (0..16).map(|number| name(2 * number + 1)).collect();
    let joins = subscribing(
        "large",
        "m",
        &Vec::from_iter(names.iter().map(String::as_str)),
    );
    let joins = joins.with_subscribed_topic_regex(Some(text("(.?){400}x")));
    let epoch = target.client().ask(1, &joins).member_epoch;
    assert_eq!(epoch, 1);
    let beats = subscribing("large", "m", &[]).with_member_epoch(epoch);
    let beats = frame_of(1, &beats.with_subscribed_topic_names(None));
    let describes = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text("large")]);
    let _deaf = deaf(&target, 400, &[beats, frame_of(1, &describes)].concat());
    target.survived("400 clients that speak for one member with 500 KB of topics");
}

#[test]
fn a_flood_of_offsets_is_bounded() {
    let target = Target::start();
    target.client().create("wide", 100, &[]);
    let mut commit = Member::outside("").committing("wide", 1, &"m".repeat(4096));
    let first = commit.topics[0].partitions[0].clone();
    commit.topics[0].partitions = (0..100)
        .map(|at| first.clone().with_partition_index(at))
        .collect();
    flood(&target, 500, |number| {
        frame_of(
            8,
            &commit.clone().with_group_id(text(&format!("g{number}"))),
        )
    });
    target.survived("a flood of offsets with 4 KB of metadata");
}

#[test]
fn a_flood_of_producers_and_fetch_sessions_is_bounded() {
    let target = Target::start();
    flood(&target, 10_000, |number| {
        frame_of(4, &initing(Some(&name(number))))
    });
    flood(&target, 10_000, |number| {
        let batch = batch(&["v"]).with_producer(1 << 40 | number as i64, 0, 0);
        frame_of(9, &producing("t", batch.into_bytes()))
    });
    let mut session = fetching("t", 0).with_session_epoch(0);
    let first = session.topics[0].partitions[0].clone();
    session.topics[0].partitions = (0..5000)
        .map(|at| first.clone().with_partition(at))
        .collect();
    let session = frame_of(12, &session);
    flood(&target, 200, |_| session.clone());
    target.survived("floods of transactional ids, producers and fetch sessions");
}

#[test]
fn a_flood_of_topics_is_bounded() {
    let target = Target::start();
    flood(&target, 200, |number| {
        let topics = (0..20).map(|at| new_topic(&format!("n{number}-{at}"), 1000, &[]));
        frame_of(4, &creating(topics.collect()))
    });
    let mut client = target.client();
    client.send(12, &MetadataRequest::default().with_topics(None));
    assert!(
        client.frame(TIMEOUT).is_ok(),
        "all topics can still be listed"
    );
    target.survived("a flood of topics with 1,000 partitions");
}
