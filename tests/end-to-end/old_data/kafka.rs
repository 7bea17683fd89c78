//! Kafka state of a fixture: topics, a producer's sequence, groups of both protocols, transactions.

use kafka_wire::protocol::*;
use kafka_wire::{Bytes, Compression, RecordBatch};

use super::archive::can_boot;
use test_support::gateway::Gateway;
use test_support::raw_kafka::groups::{Member, Transactor, initing, offsets_of, subscribing};
use test_support::raw_kafka::topics::*;
use test_support::raw_kafka::{Client, text};

const CODECS: [Compression; 5] = [
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

pub fn write(gateway: &Gateway, round: &str) {
    let mut client = gateway.kafka();
    write_topics(&mut client, round);
    write_groups(&mut client, round);
    write_transactions(&mut client, round);
}

pub fn check(gateway: &Gateway, round: &str) {
    let mut client = gateway.kafka();
    check_topics(&mut client, round);
    check_groups(&mut client, round);
    check_transactions(&mut client, round);
}

/// An idempotent producer writes a batch in each codec, and the first one is deleted.
fn write_topics(client: &mut Client, round: &str) {
    let topic = format!("{round}-orders");
    client.create(&topic, 3, &[("max.message.bytes", "200000")]);
    let producer = client.ask(4, &initing(None));
    for (sequence, codec) in (0..).zip(CODECS) {
        let batch = batch_of(codec, &[record("order ".repeat(40))]);
        let batch = batch.with_producer(producer.producer_id, producer.producer_epoch, sequence);
        client.produce(&topic, &batch).unwrap();
    }
    let deleted = client.ask(2, &deleting_records(&topic, 1));
    assert_eq!(deleted.topics[0].partitions[0].low_watermark, 1);

    let compacted = format!("{round}-schemas");
    client.create(&compacted, 1, &[("cleanup.policy", "compact")]);
    client.produce(&compacted, &batch(&["newest"])).unwrap();
}

fn check_topics(client: &mut Client, round: &str) {
    let topic = format!("{round}-orders");
    assert_eq!(client.listed(&offset_at(&topic, -2)).0, 1);
    let stored = batches(&client.fetched(&fetching(&topic, 1)));
    let codecs: Vec<Compression> = stored.iter().map(RecordBatch::compression).collect();
    assert_eq!(
        codecs,
        CODECS[1..],
        "a producer's batches stay as they came"
    );
    let producer = stored[0].header().producer();
    let again = batch(&["again"]).with_producer(producer.id, producer.epoch, 4);
    assert_eq!(
        client.produce(&topic, &again),
        Ok(4),
        "known by its sequence"
    );
    assert_eq!(client.listed(&offset_at(&topic, -1)).0, 5);
}

fn write_groups(client: &mut Client, round: &str) {
    let topic = format!("{round}-orders");
    let member = client.join_alone(&format!("{round}-classic"), &Bytes::from("its metadata"));
    let tool = Member::outside(&format!("{round}-empty"));
    for (who, offset) in [(member, 3), (tool, 2)] {
        let code = client.commit(&who.committing(&topic, offset, "a note"));
        assert_eq!(code, ErrorCode::NONE);
    }
    let joins = subscribing(&format!("{round}-consumers"), "member-1", &[&topic]);
    assert_eq!(client.ask(1, &joins).error_code, 0);
}

fn check_groups(client: &mut Client, round: &str) {
    let topic = format!("{round}-orders");
    for (group, offset) in [("classic", 3), ("empty", 2)] {
        let found = client.committed(&offsets_of(&format!("{round}-{group}"), &topic));
        let found = (found.committed_offset, found.metadata);
        assert_eq!(found, (offset, Some(text("a note"))), "{round}-{group}");
    }
    let ids = vec![text(&format!("{round}-classic"))];
    let described = client.ask(5, &DescribeGroupsRequest::default().with_groups(ids));
    let [member] = &described.groups[0].members[..] else {
        panic!("not one member: {described:?}");
    };
    assert_eq!(member.member_metadata, "its metadata");
    assert_eq!(member.member_assignment, member.member_id.as_bytes());

    let ids = vec![text(&format!("{round}-consumers"))];
    let described = client.ask(
        0,
        &ConsumerGroupDescribeRequest::default().with_group_ids(ids),
    );
    let [member] = &described.groups[0].members[..] else {
        panic!("not one member: {described:?}");
    };
    assert_eq!(member.member_id, text("member-1"));
    assert_eq!(member.assignment.topic_partitions[0].partitions, [0, 1, 2]);
}

/// One producer commits at offset 0, aborts at offset 2, and leaves offset 4 open. The open
/// transaction holds an offset of a group, too.
fn write_transactions(client: &mut Client, round: &str) {
    let topic = format!("{round}-payments");
    client.create(&topic, 1, &[]);
    let request = initing(Some(&topic)).with_transaction_timeout_ms(900_000);
    let producer = Transactor::of(&topic, &client.ask(4, &request));
    for (sequence, value) in (0..).zip(["committed", "aborted", "open"]) {
        assert_eq!(client.add(&producer, &topic), ErrorCode::NONE);
        let request = producer.producing(&topic, batch(&[value]), sequence);
        client.produced(&request).unwrap();
        if value != "open" {
            assert_eq!(client.end(&producer, value == "committed"), ErrorCode::NONE);
        }
    }
    assert_eq!(client.ask(3, &producer.adding_group(&topic)).error_code, 0);
    let answer = client.ask(3, &producer.committing(&topic, &topic, 1));
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
}

fn check_transactions(client: &mut Client, round: &str) {
    let topic = format!("{round}-payments");
    let read_committed = fetching(&topic, 0).with_isolation_level(1);
    let fetched = client.fetched(&read_committed);
    let first = batches(&fetched)[0].header().producer();
    let producer = Transactor {
        name: text(&topic),
        id: first.id,
        epoch: first.epoch,
    };
    let aborted = aborted(&fetched);
    if !can_boot() && aborted == [(producer.id, 2), (producer.id, 4)] {
        return println!("{topic}: the open transaction timed out by this machine's uptime");
    }
    assert_eq!(aborted, [(producer.id, 2)]);
    assert_eq!((fetched.last_stable_offset, fetched.high_watermark), (4, 5));

    let stable = offsets_of(&topic, &topic).with_require_stable(true);
    let code = ErrorCode(client.committed(&stable).error_code);
    assert_eq!(code, ErrorCode::UNSTABLE_OFFSET_COMMIT);
    assert_eq!(client.end(&producer, true), ErrorCode::NONE);
    assert_eq!(client.committed(&stable).committed_offset, 1);
    assert_eq!(client.fetched(&read_committed).last_stable_offset, 6);
}
