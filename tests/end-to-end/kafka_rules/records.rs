//! Produce, Fetch and ListOffsets.

use std::time::{Duration, Instant};

use kafka_wire::protocol::*;
use kafka_wire::{Compression, Record, RecordBatch};

use super::Door;
use test_support::clock::wall_ms;
use test_support::raw_kafka::groups::initing;
use test_support::raw_kafka::topics::*;

fn offsets(fetched: &PartitionData) -> Vec<i64> {
    batches(fetched)
        .iter()
        .map(RecordBatch::base_offset)
        .collect()
}

fn at(timestamp_ms: i64) -> Record {
    Record {
        timestamp_ms,
        ..record("v")
    }
}

#[test]
fn batches_are_served_as_they_were_produced() {
    let (_door, mut client) = Door::open();
    let id = client.ask(4, &initing(None)).producer_id;
    let sent = Compression::ALL
        .map(|codec| batch_of(codec, &[record(vec![7; 500])]).with_producer(id, 0, codec as i32));
    for (batch, offset) in sent.iter().zip(0..) {
        assert_eq!(client.produce("t", batch), Ok(offset));
    }
    let served = batches(&client.fetched(&fetching("t", 0)));
    let as_sent = served
        .into_iter()
        .map(|batch| batch.with_base_offset(0, -1));
    assert_eq!(as_sent.collect::<Vec<_>>(), sent);
}

#[test]
fn a_fetch_inside_a_batch_gets_the_whole_batch_even_above_its_limit() {
    let (_door, mut client) = Door::open();
    client.produce("t", &batch(&["a", "b", "c"])).unwrap();
    client.produce("t", &batch(&["d"])).unwrap();
    assert_eq!(offsets(&client.fetched(&fetching("t", 2))), [0, 3]);
    let mut tiny = fetching("t", 1).with_max_bytes(1);
    tiny.topics[0].partitions[0].partition_max_bytes = 1;
    let fetched = client.fetched(&tiny);
    assert_eq!(offsets(&fetched), [0]);
    assert_eq!((fetched.high_watermark, fetched.last_stable_offset), (4, 4));
}

#[test]
fn only_the_first_batch_of_an_answer_may_exceed_its_limit() {
    let (_door, mut client) = Door::open();
    client.create("u", 1, &[]);
    client.produce("t", &batch(&["a"])).unwrap();
    client.produce("u", &batch(&["b"])).unwrap();
    let mut both = fetching("u", 0).with_max_bytes(1);
    both.topics.extend(fetching("t", 0).topics);
    let answer = client.ask(12, &both).responses;
    let found = answer
        .iter()
        .map(|topic| (topic.topic.as_str(), offsets(&topic.partitions[0])));
    assert_eq!(found.collect::<Vec<_>>(), [("u", vec![0]), ("t", vec![])]);
}

#[test]
fn a_fetch_at_the_end_waits_and_one_beyond_it_is_out_of_range() {
    let (door, mut client) = Door::open();
    let begun = Instant::now();
    let empty = client.fetched(
        &fetching("t", 0)
            .with_max_wait_ms(300)
            .with_isolation_level(1),
    );
    assert!(begun.elapsed() >= Duration::from_millis(250));
    assert_eq!((empty.error_code, empty.last_stable_offset), (0, 0));
    assert_eq!(empty.records, Some("".into()), "empty, and not null");
    let beyond = client.fetched(&fetching("t", 1).with_max_wait_ms(60_000));
    assert_eq!(ErrorCode(beyond.error_code), ErrorCode::OFFSET_OUT_OF_RANGE);

    client.send(
        12,
        &fetching("t", 0)
            .with_max_wait_ms(60_000)
            .with_min_bytes(1000),
    );
    door.client().produce("t", &batch(&["small"])).unwrap();
    assert!(client.is_waiting(), "min_bytes is not reached");
    let large = batch_of(Compression::None, &[record(vec![0; 1000])]);
    door.client().produce("t", &large).unwrap();
    let woken = client.receive::<FetchRequest>(12);
    assert_eq!(offsets(&woken.responses[0].partitions[0]), [0, 1]);
}

#[test]
fn a_fetch_session_remembers_its_partitions_and_counts_its_epochs() {
    let (_door, mut client) = Door::open();
    let id = client
        .ask(12, &fetching("t", 0).with_session_epoch(0))
        .session_id;
    assert_ne!(id, 0);
    client.produce("t", &batch(&["a"])).unwrap();
    let next = |id, epoch| {
        FetchRequest::default()
            .with_session_id(id)
            .with_session_epoch(epoch)
    };
    assert_eq!(offsets(&client.fetched(&next(id, 1))), [0]);
    let mut code = |id, epoch| ErrorCode(client.ask(12, &next(id, epoch)).error_code);
    assert_eq!(code(id, 7), ErrorCode::INVALID_FETCH_SESSION_EPOCH);
    assert_eq!(code(id ^ 0x5555, 1), ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
}

#[test]
fn a_partition_takes_exactly_one_whole_batch() {
    let (_door, mut client) = Door::open();
    let good = batch(&["v"]).into_bytes();
    let mut flipped = good.to_vec();
    flipped[65] ^= 1;
    let marker = RecordBatch::marker(1, 0, true, wall_ms()).into_bytes();
    assert!(client.produced(&producing("t", marker)).is_err());
    let cases = [
        (good.repeat(2).into(), ErrorCode::INVALID_RECORD),
        (flipped.into(), ErrorCode::CORRUPT_MESSAGE),
    ];
    for (records, code) in cases {
        assert_eq!(client.produced(&producing("t", records)), Err(code));
    }
    let two_acks = ProduceRequest {
        acks: 2,
        ..producing("t", good)
    };
    assert_eq!(
        client.produced(&two_acks),
        Err(ErrorCode::INVALID_REQUIRED_ACKS)
    );
    assert_eq!(client.listed(&offset_at("t", -1)).0, 0);
}

#[test]
fn max_message_bytes_counts_the_compressed_batch() {
    let (_door, mut client) = Door::open();
    client.create("small", 1, &[("max.message.bytes", "2000")]);
    let mut produce = |codec| client.produce("small", &batch_of(codec, &[record(vec![0; 5000])]));
    assert_eq!(
        produce(Compression::None),
        Err(ErrorCode::MESSAGE_TOO_LARGE)
    );
    assert_eq!(produce(Compression::Gzip), Ok(0));
}

#[test]
fn a_compacted_topic_names_the_record_without_a_key() {
    let (_door, mut client) = Door::open();
    client.create("table", 1, &[("cleanup.policy", "compact")]);
    let keyless = Record {
        key: None,
        ..record(vec![0; 500])
    };
    let sent = batch_of(Compression::Lz4, &[record("v"), keyless]);
    let answer = client.ask(8, &producing("table", sent.into_bytes()));
    let refused = &answer.responses[0].partition_responses[0];
    assert_eq!(ErrorCode(refused.error_code), ErrorCode::INVALID_RECORD);
    assert_eq!(
        (refused.base_offset, refused.record_errors[0].batch_index),
        (-1, 1)
    );
}

#[test]
fn log_append_time_replaces_the_time_of_the_producer() {
    let (_door, mut client) = Door::open();
    client.create("stamped", 1, &[("message.timestamp.type", "LogAppendTime")]);
    let sent = batch_of(Compression::None, &[at(1000)]);
    let answer = client.ask(8, &producing("stamped", sent.into_bytes()));
    let stamp = answer.responses[0].partition_responses[0].log_append_time_ms;
    assert!((wall_ms() - stamp).abs() < 60_000, "{stamp}");
    let header = batches(&client.fetched(&fetching("stamped", 0)))[0].header();
    assert!(header.is_log_append_time() && header.max_timestamp_ms == stamp);
}

#[test]
fn the_last_five_batches_of_a_producer_are_known_again_after_a_kill() {
    let (door, mut client) = Door::open();
    let id = client.ask(4, &initing(None)).producer_id;
    let numbered = |epoch, sequence| batch(&["v"]).with_producer(id, epoch, sequence);
    for sequence in 0..6 {
        assert_eq!(
            client.produce("t", &numbered(0, sequence)),
            Ok(sequence.into())
        );
    }
    let (_door, mut client) = door.killed_and_started();
    assert_ne!(client.ask(4, &initing(None)).producer_id, id);
    let mut produce = |epoch, sequence| client.produce("t", &numbered(epoch, sequence));
    assert_eq!((produce(0, 1), produce(0, 5)), (Ok(1), Ok(5)));
    assert_eq!(produce(0, 7), Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
    assert_eq!(produce(1, 6), Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
    assert_eq!(produce(1, 0), Ok(6));
    assert_eq!(produce(0, 6), Err(ErrorCode::INVALID_PRODUCER_EPOCH));
}

#[test]
fn an_unknown_producer_may_begin_anywhere_and_its_sequence_wraps() {
    let (_door, mut client) = Door::open();
    let id = client.ask(4, &initing(None)).producer_id;
    let numbered = |sequence| batch(&["a", "b"]).with_producer(id, 0, sequence);
    assert_eq!(client.produce("t", &numbered(i32::MAX)), Ok(0));
    assert_eq!(client.produce("t", &numbered(1)), Ok(2));
}

#[test]
fn an_offset_is_found_by_the_time_of_its_record() {
    let (_door, mut client) = Door::open();
    let t = wall_ms() - 1000;
    for times in [[10, 30, 20], [15, 50, 40], [41, 42, 43]] {
        // As Sarama writes it: without the largest timestamp in the header.
        let sent = batch_of(Compression::None, &times.map(|ms| at(t + ms))).with_max_timestamp(-1);
        client.produce("t", &sent).unwrap();
    }
    let mut find = |time| client.listed(&offset_at("t", time));
    assert_eq!(find(t), (0, t + 10));
    assert_eq!(find(t + 20), (1, t + 30));
    assert_eq!(find(t + 31), (4, t + 50));
    assert_eq!(find(t + 51), (-1, -1));
    assert_eq!(find(-3), (4, t + 50), "the largest timestamp");
    assert_eq!(
        [-1, -2, -4, -5].map(|special| find(special).0),
        [9, 0, 0, -1]
    );
}

#[test]
fn deleted_records_move_the_start_also_into_a_batch() {
    let (_door, mut client) = Door::open();
    client.produce("t", &batch(&["a", "b", "c"])).unwrap();
    let mut delete = |offset| {
        let answer = &client.ask(2, &deleting_records("t", offset)).topics[0].partitions[0];
        (ErrorCode(answer.error_code), answer.low_watermark)
    };
    assert_eq!(delete(4).0, ErrorCode::OFFSET_OUT_OF_RANGE);
    assert_eq!(delete(2), (ErrorCode::NONE, 2));
    assert_eq!(client.listed(&offset_at("t", -2)).0, 2);
    assert_eq!(client.listed(&offset_at("t", 0)).0, 2);
    let gone = client.fetched(&fetching("t", 1));
    assert_eq!(ErrorCode(gone.error_code), ErrorCode::OFFSET_OUT_OF_RANGE);
    assert_eq!(client.fetched(&fetching("t", 2)).log_start_offset, 2);
}

#[test]
fn a_partition_that_fills_its_limit_counts_whole_towards_min_bytes() {
    let (_door, mut client) = Door::open();
    let large = batch_of(Compression::None, &[record(vec![0; 400_000])]);
    (0..3).for_each(|_| assert!(client.produce("t", &large).is_ok()));
    let waiting = |offset| {
        let request = fetching("t", offset).with_max_wait_ms(60_000);
        request.with_min_bytes(1 << 20)
    };
    assert_eq!(offsets(&client.fetched(&waiting(0))), [0, 1]);
    client.send(12, &waiting(1));
    assert!(client.is_waiting(), "there is room for more");
}
