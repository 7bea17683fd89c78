//! Reads back every record of a topic at central, partition by partition.
//!
//! This is a consumer without a group, which connects directly and bypasses the relays. It shares
//! no logic with the forwarder, so that a bug there is not repeated here.

use std::io;

use bytes::Bytes;
use kafka_wire::protocol::{
    ErrorCode, FetchPartition, FetchRequest, FetchTopic, MetadataRequest, MetadataRequestTopic,
    Request, parse_response, request_frame,
};
use kafka_wire::{BatchError, DECOMPRESSED_BYTES_MAX, RecordBatch};

use super::wire::{SIZE_BYTES, Wire};
use crate::payloads::{PayloadDigest, payload_digest};

/// Kafka supports this version and `FETCH_VERSION` from 2.4 on.
const METADATA_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 11;
const FETCH_BYTES: i32 = 8 << 20;
const FETCH_WAIT_MS: i32 = 500;

/// Everything in a topic, from offset 0 to the high watermarks.
pub async fn read_topic(bootstrap: &str, topic: &str) -> io::Result<Vec<Vec<PayloadDigest>>> {
    let wanted = MetadataRequestTopic::default().with_name(Some(topic.to_owned().into()));
    let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
    let mut connection = Wire::connect(bootstrap).await?;
    let response = ask(&mut connection, METADATA_VERSION, &request).await?;
    let found = response.topics.into_iter().next();
    let found = found.ok_or_else(|| io::Error::other("no answer about the topic"))?;
    check_code(found.error_code)?;
    let mut partitions = Vec::new();
    for partition in found.partitions {
        let mut brokers = response.brokers.iter();
        let leader = brokers.find(|broker| broker.node_id == partition.leader_id);
        let leader = leader.ok_or_else(|| io::Error::other("a partition has no leader"))?;
        let mut leader = Wire::connect(&format!("{}:{}", leader.host, leader.port)).await?;
        partitions.push(read_partition(&mut leader, topic, partition.partition_index).await?);
    }
    Ok(partitions)
}

async fn read_partition(
    leader: &mut Wire,
    topic: &str,
    partition: i32,
) -> io::Result<Vec<PayloadDigest>> {
    let mut seen = Vec::new();
    let mut next_offset = 0;
    loop {
        let request = fetch(topic, partition, next_offset);
        let response = ask(leader, FETCH_VERSION, &request).await?;
        let topics = response.responses.into_iter();
        let found = topics.flat_map(|topic| topic.partitions).next();
        let found = found.ok_or_else(|| io::Error::other("no answer about the partition"))?;
        check_code(found.error_code)?;
        let records = found.records.unwrap_or_default();
        decode_batches(records, &mut next_offset, &mut seen).map_err(io::Error::other)?;
        if next_offset >= found.high_watermark {
            return Ok(seen);
        }
    }
}

/// Sends one request and waits for its answer.
pub async fn ask<R: Request>(
    wire: &mut Wire,
    version: i16,
    request: &R,
) -> io::Result<R::Response> {
    let frame = request_frame(version, 0, Some("edge-broker-demo"), request);
    wire.send(&frame.map_err(io::Error::other)?[SIZE_BYTES..])
        .await?;
    let answer = wire.next().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let (_, response) = parse_response::<R>(version, answer).map_err(io::Error::other)?;
    Ok(response)
}

fn fetch(topic: &str, partition: i32, fetch_offset: i64) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(fetch_offset)
        .with_partition_max_bytes(FETCH_BYTES);
    let topic = FetchTopic::default()
        .with_topic(topic.to_owned().into())
        .with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(FETCH_WAIT_MS)
        .with_min_bytes(1)
        .with_max_bytes(FETCH_BYTES)
        .with_topics(vec![topic])
}

/// Decodes the complete batches in `records`. A truncated last batch is ignored, and fetched again.
fn decode_batches(
    mut records: Bytes,
    next_offset: &mut i64,
    seen: &mut Vec<PayloadDigest>,
) -> Result<(), BatchError> {
    loop {
        let batch = match RecordBatch::split_first(&mut records) {
            Ok(Some(batch)) => batch,
            Ok(None) | Err(BatchError::Truncated { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };
        for record in batch.records(DECOMPRESSED_BYTES_MAX)? {
            let (offset, record) = record?;
            // There are no control records to skip, because the demo uses no transactions.
            if offset >= *next_offset {
                seen.push(payload_digest(record.value.as_deref().unwrap_or_default()));
            }
        }
        *next_offset = batch.next_offset().max(*next_offset);
    }
}

fn check_code(error: i16) -> io::Result<()> {
    match ErrorCode(error) {
        ErrorCode::NONE => Ok(()),
        error => Err(io::Error::other(error.to_string())),
    }
}
