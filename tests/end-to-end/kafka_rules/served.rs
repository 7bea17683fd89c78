//! The form in which batches are served: the gateway's own uncompressed, a producer's as they came.

use kafka_wire::protocol::FetchRequest;
use kafka_wire::{Compression, RecordBatch};

use super::Door;
use crate::old_data::archive::unpack;
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::Hello;
use test_support::raw_kafka::topics::{batch_of, batches, fetching, record};

/// A reading of a machine, of about 1 KB, that compresses well.
fn reading(number: usize) -> String {
    let channel = |at| format!(r#"{{"channel":{at},"unit":"degC","quality":"good","value":71.3}}"#);
    let channels: Vec<String> = (0..18).map(channel).collect();
    format!(
        r#"{{"number":{number},"channels":[{}]}}"#,
        channels.join(",")
    )
}

fn publish(gateway: &Gateway, count: usize) {
    let mut device = gateway.connect(&Hello::v3("press"));
    for first in (0..count).step_by(20) {
        for number in first..first + 20 {
            device.publish("plant/press/state", reading(number).as_bytes(), 1, false);
        }
        for _ in 0..20 {
            device.puback();
        }
    }
}

/// The batches of each answer, up to the end of the partition.
fn answers(gateway: &Gateway, version: i16, mut request: FetchRequest) -> Vec<Vec<RecordBatch>> {
    let (mut client, mut answers) = (gateway.kafka(), Vec::new());
    loop {
        let answer = &client.ask(version, &request).responses[0].partitions[0];
        assert_eq!(answer.error_code, 0, "{answer:?}");
        let Some(last) = batches(answer).pop() else {
            return answers;
        };
        request.topics[0].partitions[0].fetch_offset = last.next_offset();
        answers.push(batches(answer));
    }
}

/// The values in these answers, none of which may be compressed.
fn plain_values(answers: &[Vec<RecordBatch>]) -> Vec<String> {
    let records = answers.iter().flatten().flat_map(|batch| {
        assert_eq!(batch.compression(), Compression::None);
        batch.records(usize::MAX).unwrap()
    });
    let values = records.map(|record| record.unwrap().1.value.unwrap_or_default());
    values
        .map(|value| String::from_utf8_lossy(&value).into_owned())
        .collect()
}

fn bytes_of(answer: &[RecordBatch]) -> usize {
    answer.iter().map(|batch| batch.bytes().len()).sum()
}

#[test]
fn mqtt_messages_are_served_uncompressed_within_the_limits_of_the_request() {
    const COUNT: usize = 3000;
    let sent: Vec<String> = (0..COUNT).map(reading).collect();
    for codec in ["lz4", "zstd"] {
        let setup = Setup::fresh().config(&format!("[storage]\ncompression = '{codec}'"));
        let gateway = setup.start();
        publish(&gateway, COUNT);
        // Version 4 is older than zstd.
        assert!(plain_values(&answers(&gateway, 4, fetching("mqtt", 0))) == sent);
        gateway.kill9();

        let gateway = setup.start();
        for (bytes_max, partition_bytes_max, limit) in [
            (100_000, i32::MAX, 100_000),
            (i32::MAX, 300_000, 300_000),
            (i32::MAX, i32::MAX, 2 << 20),
        ] {
            let mut request = fetching("mqtt", 0).with_max_bytes(bytes_max);
            request.topics[0].partitions[0].partition_max_bytes = partition_bytes_max;
            let answers = answers(&gateway, 12, request);
            assert!(plain_values(&answers) == sent);
            assert!(answers.iter().all(|answer| bytes_of(answer) <= limit));
            assert!(bytes_of(&answers[0]) > limit / 2, "answers are filled");
        }
        let answers = answers(&gateway, 12, fetching("mqtt", 0).with_max_bytes(1));
        assert!(answers.iter().all(|answer| answer.len() == 1));
        assert!(plain_values(&answers) == sent, "one batch always comes");
    }
}

#[test]
fn a_producers_batch_stays_as_it_came_among_those_of_the_gateway() {
    let (door, mut client) = Door::open();
    publish(&door.gateway, 20);
    for codec in Compression::ALL {
        let sent = batch_of(codec, &[record(reading(0))]);
        let offset = client.produce("mqtt", &sent).unwrap();
        let served = batches(&client.fetched(&fetching("mqtt", 0)));
        let (first, last) = (&served[0], served.last().unwrap());
        assert_eq!(first.compression(), Compression::None);
        assert_eq!((last.base_offset(), last.compression()), (offset, codec));
        let records = kafka_wire::BATCH_HEADER_BYTES..;
        assert_eq!(last.bytes()[records.clone()], sent.bytes()[records]);
    }
}

#[test]
fn what_version_0_1_stored_is_served_uncompressed() {
    let dir = unpack("data-0.1");
    let gateway = Gateway::start(&dir.path().join("d"));
    for topic in ["mqtt", "states"] {
        let mut stored = gateway.log(topic);
        let partition = stored[0].partition;
        stored.retain(|record| record.partition == partition);
        let mut request = fetching(topic, stored[0].offset);
        request.topics[0].partitions[0].partition = partition.cast_signed();
        let served = plain_values(&answers(&gateway, 12, request));
        assert_eq!(served.len(), stored.len(), "{topic}");
    }
}

#[test]
fn answers_arrive_whole_after_they_have_filled_the_socket() {
    const ANSWERS: usize = 20;
    let gateway = Setup::fresh().start();
    publish(&gateway, 1000);
    let request = fetching("mqtt", 0);
    let expected = gateway.kafka().ask(11, &request).responses;
    let mut slow = gateway.kafka();
    (0..ANSWERS).for_each(|_| slow.send(11, &request));
    // Meanwhile another consumer gets as much, so the first one's socket is full.
    let mut quick = gateway.kafka();
    (0..ANSWERS).for_each(|_| drop(quick.ask(11, &request)));
    for _ in 0..ANSWERS {
        assert!(slow.receive::<FetchRequest>(11).responses == expected);
    }
}
