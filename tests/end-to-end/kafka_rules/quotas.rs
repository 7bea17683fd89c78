//! One user takes all the memory that it can get, and another one is served all the same.

use kafka_wire::protocol::*;
use rustix::process::Signal;

use super::metrics::{committing, limited};
use test_support::gateway::Gateway;
use test_support::raw_kafka::groups::{Transactor, initing, joining, subscribing};
use test_support::raw_kafka::topics::{batch, fetching, producing};
use test_support::raw_kafka::{Client, TIMEOUT, text};
use test_support::wait_until;

const REFUSED: ErrorCode = ErrorCode::POLICY_VIOLATION;

/// The name and the password of a user with all rights.
struct User(&'static str, String);

impl User {
    fn add(gateway: &Gateway, name: &'static str) -> User {
        User(name, gateway.add_user(name, ""))
    }

    fn connect(&self, gateway: &Gateway) -> Client {
        gateway.kafka().log_in(self.0, &self.1)
    }
}

/// Makes one thing of a size between 0 and 100, under an id.
type Make = fn(&mut Client, &str, usize) -> ErrorCode;

fn offsets(client: &mut Client, id: &str, size: usize) -> ErrorCode {
    client.commit(&committing(id, size.max(1) as i32, &"m".repeat(40 * size)))
}

fn member(client: &mut Client, id: &str, size: usize) -> ErrorCode {
    let join = joining(id, &["range"], &vec![7; 4000 * size].into());
    ErrorCode(
        client
            .ask(3, &join.with_session_timeout_ms(1_800_000))
            .error_code,
    )
}

fn consumer(client: &mut Client, id: &str, size: usize) -> ErrorCode {
    let names: Vec<String> = (0..10 * size).map(|at| format!("{at:0240}")).collect();
    let names = Vec::from_iter(names.iter().map(String::as_str).chain(["wide"]));
    ErrorCode(client.ask(1, &subscribing(id, "m", &names)).error_code)
}

/// A transactional id with offsets for a new group, which is made when the transaction commits.
fn transaction(client: &mut Client, id: &str, size: usize) -> ErrorCode {
    let begun = client.ask(4, &initing(Some(id)));
    if begun.error_code != 0 {
        return ErrorCode(begun.error_code);
    }
    let producer = Transactor::of(id, &begun);
    let added = client.ask(3, &producer.adding_group(id)).error_code;
    let mut commit = producer.committing(id, "wide", 0);
    let first = commit.topics[0].partitions[0].clone();
    let first = first.with_committed_metadata(Some(text(&"m".repeat(40 * size))));
    let all = (0..=size as i32).map(|at| first.clone().with_partition_index(at));
    commit.topics[0].partitions = all.collect();
    match (
        added,
        client.ask(3, &commit).topics[0].partitions[0].error_code,
    ) {
        (0, 0) => client.end(&producer, true),
        (0, code) | (code, _) => ErrorCode(code),
    }
}

/// Makes things until not even a small one is taken.
fn fill(client: &mut Client, make: Make, round: &str) {
    for size in [100, 10, 0] {
        let mut codes = (0..2000).map(|at| make(client, &format!("{round}-{size}-{at}"), size));
        assert_eq!(codes.find(|code| *code != ErrorCode::NONE), Some(REFUSED));
    }
}

const KINDS: [Make; 4] = [offsets, member, consumer, transaction];

#[test]
fn one_user_cannot_take_the_memory_of_all_groups_and_transactions() {
    // The consumers send no heartbeats, and those that expire would make room for more.
    let patient = "[kafka]\nmember_timeout_s = 1800";
    for greed in KINDS {
        let gateway = limited().config(patient).start();
        let [greedy, modest] = ["greedy", "modest"].map(|name| User::add(&gateway, name));
        let (mut greedy, mut modest) = (greedy.connect(&gateway), modest.connect(&gateway));
        greedy.create("wide", 101, &[]);
        fill(&mut greedy, greed, "greedy");
        for (number, make) in KINDS.into_iter().enumerate() {
            assert_eq!(
                make(&mut modest, &format!("modest-{number}"), 100),
                ErrorCode::NONE
            );
        }
        let alarm = gateway.alarm("memory.pressure").unwrap();
        test_support::assert_contains(&alarm.to_string(), "kick CLIENT --forget");
    }
}

#[test]
fn a_user_is_charged_for_its_groups_after_a_restart_until_it_deletes_them() {
    let setup = limited();
    let mut gateway = setup.start();
    let [greedy, modest] = ["greedy", "modest"].map(|name| User::add(&gateway, name));
    greedy.connect(&gateway).create("wide", 100, &[]);
    fill(&mut greedy.connect(&gateway), offsets, "greedy");
    // First from the log, then from a checkpoint.
    for (round, stop) in [Gateway::kill9, |gateway| _ = Gateway::stop(gateway)]
        .iter()
        .enumerate()
    {
        stop(gateway);
        gateway = setup.start();
        assert_eq!(
            offsets(&mut greedy.connect(&gateway), "greedy-more", 100),
            REFUSED
        );
        let id = format!("modest-{round}");
        assert_eq!(
            offsets(&mut modest.connect(&gateway), &id, 100),
            ErrorCode::NONE
        );
    }
    let mut greedy = greedy.connect(&gateway);
    let ids = (0..15).map(|at| text(&format!("greedy-100-{at}")));
    greedy.ask(
        2,
        &DeleteGroupsRequest::default().with_groups_names(ids.collect()),
    );
    wait_until("room again", TIMEOUT, || {
        offsets(&mut greedy, "greedy-more", 100) == ErrorCode::NONE
    });
}

#[test]
fn one_user_cannot_take_the_memory_of_all_fetch_sessions() {
    let gateway = limited().start();
    let [greedy, modest] = ["greedy", "modest"].map(|name| User::add(&gateway, name));
    greedy.connect(&gateway).create("wide", 1000, &[]);
    let session = |user: &User, partitions: i32| {
        let mut fetch = fetching("wide", 0).with_session_epoch(0);
        let first = fetch.topics[0].partitions[0].clone();
        let all = (0..partitions).map(|at| first.clone().with_partition(at));
        fetch.topics[0].partitions = all.collect();
        let mut client = user.connect(&gateway);
        (client.ask(12, &fetch).session_id != 0).then_some(client)
    };
    let mut held = Vec::new();
    for partitions in [4000, 500] {
        held.extend(std::iter::from_fn(|| session(&greedy, partitions)).take(100));
    }
    assert!((10..100).contains(&held.len()), "{} sessions", held.len());
    assert!(session(&modest, 1000).is_some());
    assert!(gateway.alarm("memory.pressure").is_some());
}

#[test]
fn a_crowd_of_producers_in_one_topic_makes_no_other_producer_forgotten() {
    let gateway = limited().start();
    let mut client = gateway.kafka();
    client.create("orders", 1, &[]);
    client.create("wide", 1000, &[]);
    let order = batch(&["order 1"]).with_producer(7, 0, 0);
    assert_eq!(client.produce("orders", &order), Ok(0));
    for id in 100..132 {
        let mut crowd = producing("wide", batch(&["v"]).with_producer(id, 0, 0).into_bytes());
        let first = crowd.topic_data[0].partition_data[0].clone();
        let all = (0..1000).map(|index| PartitionProduceData {
            index,
            ..first.clone()
        });
        crowd.topic_data[0].partition_data = all.collect();
        client.produced(&crowd).unwrap();
    }
    assert_eq!(client.produce("orders", &order), Ok(0), "a repeat");
}

#[test]
fn many_clients_that_ask_for_large_groups_at_once_take_turns() {
    let mut gateway = limited().start();
    let mut client = gateway.kafka();
    client.create("wide", 1000, &[]);
    let commit = committing("large", 1000, "");
    for some in commit.topics[0].partitions.chunks(100) {
        let mut commit = commit.clone();
        let long = some.iter().map(|one| {
            one.clone()
                .with_committed_metadata(Some(text(&"m".repeat(4000))))
        });
        commit.topics[0].partitions = long.collect();
        assert_eq!(client.commit(&commit), ErrorCode::NONE);
    }
    // An answer has 4 MB, and nobody reads it.
    let all = OffsetFetchRequest::default()
        .with_group_id(text("large"))
        .with_topics(None);
    let mut deaf: Vec<_> = (0..300).map(|_| gateway.kafka()).collect();
    deaf.iter_mut()
        .for_each(|one| _ = one.ask(0, &ApiVersionsRequest::default()));
    gateway.signal(Signal::STOP);
    deaf.iter_mut().for_each(|one| one.send(7, &all));
    gateway.signal(Signal::CONT);
    assert_eq!(client.commit(&committing("small", 1, "")), ErrorCode::NONE);
    assert!(gateway.is_running() && gateway.memory_bytes() < 200 << 20);
}
