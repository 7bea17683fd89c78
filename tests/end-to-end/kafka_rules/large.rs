//! Produce requests that are too large to be held in memory, and those beyond the limit.

use kafka_wire::protocol::*;
use kafka_wire::{Compression, RecordBatch};

use test_support::assert_contains;
use test_support::gateway::{Gateway, Setup};
use test_support::raw_kafka::topics::{batch, batch_of, batches, fetching, producing, record};
use test_support::raw_kafka::{End, TIMEOUT};

fn of_size(bytes: usize) -> RecordBatch {
    batch_of(Compression::None, &[record(vec![7; bytes])])
}

/// A request with these batches for the first partitions of a topic.
fn spread(topic: &str, all: &[&RecordBatch]) -> ProduceRequest {
    let part = |(index, batch): (i32, &&RecordBatch)| PartitionProduceData {
        index,
        records: Some(batch.bytes().clone()),
        producer: None,
    };
    let mut request = producing(topic, "".into());
    request.topic_data[0].partition_data = (0..).zip(all).map(part).collect();
    request
}

fn outcomes(response: &ProduceResponse) -> Vec<Result<i64, ErrorCode>> {
    let topics = response.responses.iter();
    let all = topics.flat_map(|topic| &topic.partition_responses);
    let outcome = |one: &PartitionProduceResponse| match ErrorCode(one.error_code) {
        ErrorCode::NONE => Ok(one.base_offset),
        code => Err(code),
    };
    all.map(outcome).collect()
}

#[test]
fn each_batch_of_a_large_request_has_its_own_outcome() {
    let gateway = Gateway::fresh();
    let mut client = gateway.kafka();
    client.create("t", 3, &[]);
    let (fits, huge) = (of_size(900_000), of_size(9 << 20));
    let mut request = spread("t", &[&fits, &huge, &fits, &fits]);
    let other = spread("none", &[&fits]);
    request.topic_data.extend(other.topic_data);
    let unknown = Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let too_large = Err(ErrorCode::MESSAGE_TOO_LARGE);
    for (offset, version) in [(0, 3), (1, 11)] {
        let expected = [Ok(offset), too_large, Ok(offset), unknown, unknown];
        assert_eq!(outcomes(&client.ask(version, &request)), expected);
        let stored = batches(&client.fetched(&fetching("t", offset))).remove(0);
        let records = kafka_wire::BATCH_HEADER_BYTES..;
        assert!(stored.bytes()[records.clone()] == fits.bytes()[records]);
    }
}

#[test]
fn a_request_beyond_the_limit_gets_an_error_and_keeps_its_connection() {
    let setup = Setup::fresh().config("[kafka]\nrequest_bytes_max = '64KiB'");
    let gateway = setup.start();
    let mut client = gateway.kafka();
    client.create("t", 2, &[]);
    let half = of_size(40_000);
    let mut request = spread("t", &[&half, &half]);
    let refused = client.ask(9, &request);
    assert_eq!(outcomes(&refused), [Err(ErrorCode::MESSAGE_TOO_LARGE); 2]);
    let message = &refused.responses[0].partition_responses[0].error_message;
    let limit = "kafka.request_bytes_max is 65536";
    assert_contains(message.as_ref().unwrap().as_str(), limit);
    gateway.wait_for_line(limit, TIMEOUT);
    assert_eq!(client.produce("t", &batch(&["next"])), Ok(0));

    request.acks = 0;
    client.send(9, &request);
    assert_eq!(client.frame(TIMEOUT), Err(End::Closed));
    gateway.expect_counted("queue_limit", 2);
}
