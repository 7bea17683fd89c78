//! Reads a partition of central: offsets by ListOffsets, and batches by Fetch.
//!
//! The callers decide how far to read and what the batches mean. [`catch_up`] reads a whole
//! partition into a [`table`].

pub(crate) mod catch_up;
pub(crate) mod table;

use std::time::Duration;

use kafka_wire::{
    BatchError, Bytes, RecordBatch,
    protocol::{
        FetchPartition, FetchRequest, FetchResponse, FetchTopic, KafkaUuid, ListOffsetsPartition,
        ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, PartitionData,
    },
};
use uplink::{ConnectError, Stage};

use crate::{
    call::{CallError, call},
    connection::Connection,
    forwarder::outcome::NO_ANSWER,
};

/// The special timestamp that asks [`offset`] for the first offset of the partition.
pub(crate) const FIRST: i64 = -2;
/// The special timestamp that asks for the high watermark.
pub(crate) const END: i64 = -1;
/// How long the broker may wait for records that should be there.
const FETCH_WAIT_MS_MAX: i32 = 500;

const READ_COMMITTED: i8 = 1;

/// A partition of one topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Partition {
    pub topic: String,
    /// The topic's id, which changes when the topic is recreated. Nil if the cluster has no topic
    /// ids.
    pub topic_id: KafkaUuid,
    pub index: i32,
    /// The id of its cluster, if that is known.
    pub cluster_id: Option<String>,
}

/// The answer to one Fetch.
#[derive(Debug, Default)]
pub(crate) struct Fetched {
    /// The complete batches, including transaction markers and the batches of open and aborted
    /// transactions. The first may begin before the requested offset. Empty if the broker is
    /// throttling us.
    pub batches: Vec<RecordBatch>,
    /// The bytes of batches that crossed the link, including a last one that was cut short.
    pub bytes: usize,
}

/// The answer to a Fetch for committed records.
#[derive(Debug, Default)]
pub(crate) struct Polled {
    /// The committed batches. The first may begin before the requested offset.
    pub batches: Vec<RecordBatch>,
    /// The offset for the next fetch.
    pub next: i64,
}

/// The offset at [`FIRST`] or [`END`], or of the first record that is not older than a time in
/// milliseconds. It is -1 if all records are older.
///
/// A newly elected leader refuses this request until it knows the high watermark, and the request
/// is then retried. Fetch responses have no such safeguard (KIP-207).
pub(crate) async fn offset(
    leader: &mut Connection,
    partition: &Partition,
    timestamp_ms: i64,
) -> Result<i64, CallError> {
    let topics = vec![(partition.topic.clone(), vec![partition.index])];
    let request = offsets_request(topics, timestamp_ms);
    let code_and_offset = |answer: &ListOffsetsResponse| {
        let partition = answer.topics.first()?.partitions.first()?;
        Some((partition.error_code, partition.offset))
    };
    let code = |answer: &_| code_and_offset(answer).map_or(NO_ANSWER, |(code, _)| code);
    let answer = call(leader, 7, &request, code).await?;
    Ok(code_and_offset(&answer).map_or(0, |(_, offset)| offset))
}

/// A ListOffsets for these partitions of each topic.
pub(crate) fn offsets_request(
    topics: Vec<(String, Vec<i32>)>,
    timestamp_ms: i64,
) -> ListOffsetsRequest {
    let partition = |index| {
        let partition = ListOffsetsPartition::default().with_partition_index(index);
        partition.with_timestamp(timestamp_ms)
    };
    let topics = topics.into_iter().map(|(name, partitions)| {
        let topic = ListOffsetsTopic::default().with_name(name.into());
        topic.with_partitions(partitions.into_iter().map(partition).collect())
    });
    let request = ListOffsetsRequest::default().with_replica_id(-1);
    request.with_topics(topics.collect())
}

/// Fetches batches from an offset on, up to `bytes_max` or one batch if that is larger.
pub(crate) async fn fetch(
    leader: &mut Connection,
    partition: &Partition,
    from: i64,
    bytes_max: usize,
) -> Result<Fetched, CallError> {
    let answer = send_fetch(leader, partition, &request(partition, from, bytes_max)).await?;
    let bytes = answer.records.as_ref().map_or(0, Bytes::len);
    let batches = batches_of(leader, answer.records)?;
    Ok(Fetched { batches, bytes })
}

/// Fetches committed batches from an offset on. The broker waits up to `wait` for the first one.
pub(crate) async fn poll(
    leader: &mut Connection,
    partition: &Partition,
    from: i64,
    bytes_max: usize,
    wait: Duration,
) -> Result<Polled, CallError> {
    let request = request(partition, from, bytes_max).with_isolation_level(READ_COMMITTED);
    let request = request.with_max_wait_ms(wait.as_millis() as i32);
    leader.expect_wait(wait).await?;
    let answer = send_fetch(leader, partition, &request).await?;
    let mut batches = batches_of(leader, answer.records)?;
    let next = batches
        .last()
        .map_or(from, |last| last.next_offset().max(from));
    let aborted = answer.aborted_transactions.into_iter().flatten();
    keep_committed(
        &mut batches,
        aborted
            .map(|it| (it.producer_id, it.first_offset))
            .collect(),
    );
    Ok(Polled { batches, next })
}

/// Removes transaction markers and aborted batches. `aborted` lists the producer id and first
/// offset of each aborted transaction.
fn keep_committed(batches: &mut Vec<RecordBatch>, mut aborted: Vec<(i64, i64)>) {
    batches.retain(|batch| {
        let header = batch.header();
        let contains_batch =
            |&(id, first): &(i64, i64)| id == header.producer_id && first <= header.base_offset;
        if header.is_control() {
            aborted.retain(|transaction| !contains_batch(transaction));
        }
        !(header.is_control() || header.is_transactional() && aborted.iter().any(contains_batch))
    });
}

fn batches_of(
    leader: &Connection,
    records: Option<Bytes>,
) -> Result<Vec<RecordBatch>, ConnectError> {
    let batches = whole_batches(records.unwrap_or_default());
    batches.map_err(|error| ConnectError::new(Stage::Protocol, &leader.address, error))
}

async fn send_fetch(
    leader: &mut Connection,
    partition: &Partition,
    request: &FetchRequest,
) -> Result<PartitionData, CallError> {
    // From version 13 on, Fetch identifies the topic by its id.
    let has_id = partition.topic_id != KafkaUuid::default();
    let version_max = if has_id { 13 } else { 12 };
    let code = |answer: &FetchResponse| match first(answer) {
        _ if answer.error_code != 0 => answer.error_code,
        Some(partition) => partition.error_code,
        // A broker that throttles us returns no partitions.
        None => 0,
    };
    let answer = call(leader, version_max, request, code).await?;
    leader.throttled(answer.throttle_time_ms);
    Ok(first(&answer).cloned().unwrap_or_default())
}

/// A Fetch for one partition.
pub(crate) fn request(partition: &Partition, from: i64, bytes_max: usize) -> FetchRequest {
    let bytes_max = i32::try_from(bytes_max).unwrap_or(i32::MAX);
    let requested = FetchPartition::default()
        .with_partition(partition.index)
        .with_fetch_offset(from)
        .with_partition_max_bytes(bytes_max);
    let topic = FetchTopic::default()
        .with_topic(partition.topic.clone().into())
        .with_topic_id(partition.topic_id)
        .with_partitions(vec![requested]);
    FetchRequest::default()
        .with_max_wait_ms(FETCH_WAIT_MS_MAX)
        .with_min_bytes(1)
        .with_max_bytes(bytes_max)
        .with_topics(vec![topic])
}

fn first(answer: &FetchResponse) -> Option<&PartitionData> {
    answer.responses.first()?.partitions.first()
}

/// Splits off the complete batches. The last batch of a response may be truncated, but the first
/// never is (KIP-74).
fn whole_batches(mut records: Bytes) -> Result<Vec<RecordBatch>, BatchError> {
    let mut batches = Vec::new();
    loop {
        match RecordBatch::split_first(&mut records) {
            Ok(Some(batch)) => batches.push(batch),
            Ok(None) | Err(BatchError::Truncated { .. }) => return Ok(batches),
            Err(error) => return Err(error),
        }
    }
}
