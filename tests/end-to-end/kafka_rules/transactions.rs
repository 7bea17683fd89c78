//! Transactions, as a producer writes them and as a `read_committed` consumer sees them.

use kafka_wire::RecordBatch;
use kafka_wire::protocol::*;

use super::Door;
use test_support::raw_kafka::Client;
use test_support::raw_kafka::groups::{Member, Transactor, initing, offsets_of};
use test_support::raw_kafka::topics::*;

/// Adds `t` to the transaction and writes one record; gives its offset.
fn write(client: &mut Client, producer: &Transactor, sequence: i32) -> i64 {
    assert_eq!(client.add(producer, "t"), ErrorCode::NONE);
    client
        .produced(&producer.producing("t", batch(&["v"]), sequence))
        .unwrap()
}

fn read_committed(client: &mut Client, offset: i64) -> PartitionData {
    client.fetched(&fetching("t", offset).with_isolation_level(1))
}

#[test]
fn an_open_transaction_holds_back_all_records_behind_it() {
    let (door, mut client) = Door::open();
    let producer = client.transactor("x");
    client.produce("t", &batch(&["before"])).unwrap();
    write(&mut client, &producer, 0);
    client.produce("t", &batch(&["behind"])).unwrap();
    let held = read_committed(&mut client, 0);
    assert_eq!((held.last_stable_offset, held.high_watermark), (1, 3));
    assert_eq!(batches(&held).len(), 1);
    assert_eq!(
        client.listed(&offset_at("t", -1).with_isolation_level(1)).0,
        1
    );

    let mut reader = door.client();
    reader.send(
        12,
        &fetching("t", 1)
            .with_isolation_level(1)
            .with_max_wait_ms(60_000),
    );
    assert!(reader.is_waiting());
    assert_eq!(client.end(&producer, true), ErrorCode::NONE);
    let woken = &reader.receive::<FetchRequest>(12).responses[0].partitions[0];
    let markers: Vec<_> = batches(woken)
        .iter()
        .map(RecordBatch::marker_commits)
        .collect();
    assert_eq!(markers, [None, None, Some(true)]);
    assert_eq!((woken.last_stable_offset, aborted(woken)), (4, vec![]));
}

#[test]
fn an_aborted_transaction_is_named_from_its_middle_too_and_after_a_kill() {
    let (door, mut client) = Door::open();
    let producer = client.transactor("x");
    write(&mut client, &producer, 0);
    write(&mut client, &producer, 1);
    assert_eq!(client.end(&producer, false), ErrorCode::NONE);
    assert_eq!(write(&mut client, &producer, 2), 3);
    assert_eq!(client.end(&producer, true), ErrorCode::NONE);
    let (_door, mut client) = door.killed_and_started();
    assert_eq!(aborted(&read_committed(&mut client, 0)), [(producer.id, 0)]);
    assert_eq!(aborted(&read_committed(&mut client, 1)), [(producer.id, 0)]);
    // Here it would hide the committed record.
    assert_eq!(aborted(&read_committed(&mut client, 3)), []);
}

#[test]
fn a_successor_aborts_the_open_transaction_and_fences_its_producer() {
    let (_door, mut client) = Door::open();
    let zombie = client.transactor("x");
    write(&mut client, &zombie, 0);
    let successor = client.transactor("x");
    assert!(successor.id == zombie.id && successor.epoch > zombie.epoch);
    assert_eq!(aborted(&read_committed(&mut client, 0)), [(zombie.id, 0)]);
    let late = client.produced(&zombie.producing("t", batch(&["v"]), 1));
    assert_eq!(late, Err(ErrorCode::INVALID_PRODUCER_EPOCH));
    assert_eq!(client.add(&zombie, "t"), ErrorCode::PRODUCER_FENCED);
    assert_eq!(client.end(&zombie, true), ErrorCode::PRODUCER_FENCED);
}

/// Such a batch would open a transaction that nobody ends.
#[test]
fn a_batch_outside_of_its_transaction_is_refused() {
    let (_door, mut client) = Door::open();
    let producer = client.transactor("x");
    let stray = |sequence| producer.producing("t", batch(&["v"]), sequence);
    assert_eq!(
        client.produced(&stray(0)),
        Err(ErrorCode::INVALID_TXN_STATE)
    );
    write(&mut client, &producer, 0);
    assert_eq!(client.end(&producer, true), ErrorCode::NONE);
    assert_eq!(
        client.produced(&stray(1)),
        Err(ErrorCode::INVALID_TXN_STATE)
    );
    assert_eq!(client.end(&producer, true), ErrorCode::NONE, "sent again");
    assert_eq!(client.end(&producer, false), ErrorCode::INVALID_TXN_STATE);
    assert_eq!(read_committed(&mut client, 0).last_stable_offset, 2);
}

#[test]
fn the_timeout_of_a_transaction_is_checked_and_kept() {
    let (_door, mut client) = Door::open();
    let timed = |ms| initing(Some("x")).with_transaction_timeout_ms(ms);
    for ms in [0, i32::MAX] {
        let code = ErrorCode(client.ask(4, &timed(ms)).error_code);
        assert_eq!(code, ErrorCode::INVALID_TRANSACTION_TIMEOUT);
    }
    let producer = Transactor::of("x", &client.ask(4, &timed(1500)));
    write(&mut client, &producer, 0);
    let ended = client.fetched(
        &fetching("t", 0)
            .with_isolation_level(1)
            .with_max_wait_ms(9000),
    );
    assert_eq!(aborted(&ended), [(producer.id, 0)]);
}

#[test]
fn offsets_in_a_transaction_are_unstable_until_it_ends() {
    let (_door, mut client) = Door::open();
    let producer = client.transactor("x");
    let stable = offsets_of("g", "t").with_require_stable(true);
    for (offset, commits) in [(5, true), (9, false)] {
        assert_eq!(client.ask(3, &producer.adding_group("g")).error_code, 0);
        client.ask(3, &producer.committing("g", "t", offset));
        let code = ErrorCode(client.committed(&stable).error_code);
        assert_eq!(code, ErrorCode::UNSTABLE_OFFSET_COMMIT);
        assert_ne!(
            client.committed(&offsets_of("g", "t")).committed_offset,
            offset
        );
        assert_eq!(client.end(&producer, commits), ErrorCode::NONE);
        assert_eq!(client.committed(&stable).committed_offset, 5);
    }
}

/// The second round commits the group's present offset again, which also has to win.
#[test]
fn a_plain_commit_wins_over_an_earlier_offset_in_a_transaction() {
    let (mut door, mut client) = Door::open();
    let producer = client.transactor("x");
    for pending in [5, 12] {
        let adding = producer.adding_group("g");
        client.ask_coordinator(3, &adding, |answer| answer.error_code);
        client.ask(3, &producer.committing("g", "t", pending));
        let plain = Member::outside("g").committing("t", 9, "");
        assert_eq!(client.commit(&plain), ErrorCode::NONE);
        (door, client) = door.killed_and_started();
        assert_eq!(client.end(&producer, true), ErrorCode::NONE);
        assert_eq!(client.committed(&offsets_of("g", "t")).committed_offset, 9);
    }
}
