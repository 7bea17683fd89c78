//! Encodes the forwarder's inquiries as Kafka requests, and decodes the responses into findings.
//!
//! This module makes no decisions. Error codes are passed to the forwarder's core unchanged.

use std::collections::BTreeMap;

use kafka_wire::{
    BatchHeader, Bytes,
    protocol::{
        DescribeProducersRequest, FetchRequest, FetchResponse, ListOffsetsRequest, MetadataRequest,
        ProtocolError, describe_producers_request::TopicRequest, parse_response,
    },
};

use crate::{
    connection::{FrameWriter, Versions},
    control::metadata_request,
    fetch::{self, END, Partition},
    forwarder::{
        outcome::{NO_ANSWER, UNSUPPORTED_FOR_MESSAGE_FORMAT},
        types::{
            FetchedHeader, Finding, Identity, Inquiry, LastBatch, Query, Subject, TopicIds,
            fingerprint,
        },
    },
};

/// The last version of Fetch that identifies topics by name.
const FETCH_VERSION_MAX: i16 = 12;
/// The size of a batch's base offset and length fields, which the batch length does not include.
const LENGTH_PREFIX_BYTES: usize = 12;
/// The version of the record batch format that carries a producer id.
const MAGIC: i8 = 2;

/// The API version to use for `query`, or `None` if the broker does not support the request.
pub(super) fn version(query: Query, versions: &Versions) -> Option<i16> {
    match query {
        Query::Topic => versions.pick::<MetadataRequest>(12),
        Query::Producers => versions.pick::<DescribeProducersRequest>(0),
        Query::End => versions.pick::<ListOffsetsRequest>(7),
        Query::Batches { .. } => versions.pick::<FetchRequest>(FETCH_VERSION_MAX),
    }
}

/// Encodes the Kafka request for `inquiry`.
pub(super) fn frame(
    inquiry: &Inquiry,
    version: i16,
    writer: &mut FrameWriter,
) -> Result<Bytes, ProtocolError> {
    let mut topics = Topics::new();
    for subject in &inquiry.subjects {
        let partitions = topics.entry(subject.central_topic.to_string()).or_default();
        partitions.push(subject.tp.partition as i32);
    }
    let frame = match inquiry.query {
        Query::Topic => {
            let names: Vec<_> = topics.into_keys().collect();
            writer.frame(version, &metadata_request(&names))
        }
        Query::Producers => writer.frame(version, &describe_producers(topics)),
        Query::End => writer.frame(
            version,
            &fetch::offsets_request(Vec::from_iter(topics), END),
        ),
        Query::Batches { from, bytes_max } => {
            let partition = inquiry.subjects.first().map(|subject| Partition {
                topic: subject.central_topic.to_string(),
                index: subject.tp.partition as i32,
                ..Partition::default()
            });
            let request = fetch::request(&partition.unwrap_or_default(), from, bytes_max);
            writer.frame(version, &request)
        }
    };
    frame.map(Bytes::from)
}

/// Partitions by the name of their topic.
type Topics = BTreeMap<String, Vec<i32>>;

fn describe_producers(topics: Topics) -> DescribeProducersRequest {
    let topics = topics.into_iter().map(|(name, partitions)| {
        let topic = TopicRequest::default().with_name(name.into());
        topic.with_partition_indexes(partitions)
    });
    DescribeProducersRequest::default().with_topics(topics.collect())
}

/// The correlation id of an answer, its `throttle_time_ms`, and a finding for each subject.
type Answer = (i32, i32, Vec<Finding>);

/// Reads the answer to an inquiry.
pub(super) fn findings(
    inquiry: &Inquiry,
    version: i16,
    frame: Bytes,
) -> Result<Answer, ProtocolError> {
    match inquiry.query {
        Query::Topic => ids(&inquiry.subjects, version, frame),
        Query::Producers => producers(&inquiry.subjects, version, frame),
        Query::End => ends(&inquiry.subjects, version, frame),
        Query::Batches { .. } => {
            let (correlation, answer) = parse_response::<FetchRequest>(version, frame)?;
            Ok((correlation, answer.throttle_time_ms, vec![batches(&answer)]))
        }
    }
}

fn ids(subjects: &[Subject], version: i16, frame: Bytes) -> Result<Answer, ProtocolError> {
    let (correlation, answer) = parse_response::<MetadataRequest>(version, frame)?;
    let cluster = answer.cluster_id.map(|id| fingerprint(id.as_str()));
    let finding = |subject: &Subject| {
        let name = Some(&*subject.central_topic);
        let mut topics = answer.topics.iter();
        match topics.find(|it| it.name.as_ref().map(|it| it.as_str()) == name) {
            Some(it) if it.error_code == 0 => Finding::Topic(TopicIds::new(cluster, it.topic_id)),
            Some(it) => Finding::Refused(it.error_code),
            None => Finding::Refused(NO_ANSWER),
        }
    };
    let findings = subjects.iter().map(finding).collect();
    Ok((correlation, answer.throttle_time_ms, findings))
}

fn producers(subjects: &[Subject], version: i16, frame: Bytes) -> Result<Answer, ProtocolError> {
    let (correlation, answer) = parse_response::<DescribeProducersRequest>(version, frame)?;
    let by_partition = answer.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|one| {
            (
                (topic.name.as_str(), one.partition_index),
                (one.error_code, one),
            )
        })
    });
    let findings = in_order(subjects, by_partition, |subject, partition| {
        let mut producers = partition.active_producers.iter();
        let ours = producers.find(|one| one.producer_id == subject.producer_id);
        Finding::Producer(ours.map(|one| LastBatch {
            epoch: one.producer_epoch as i16,
            sequence: one.last_sequence,
            stamp_ms: one.last_timestamp,
        }))
    });
    Ok((correlation, answer.throttle_time_ms, findings))
}

fn ends(subjects: &[Subject], version: i16, frame: Bytes) -> Result<Answer, ProtocolError> {
    let (correlation, answer) = parse_response::<ListOffsetsRequest>(version, frame)?;
    let by_partition = answer.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|one| {
            (
                (topic.name.as_str(), one.partition_index),
                (one.error_code, one),
            )
        })
    });
    let findings = in_order(subjects, by_partition, |_, one| {
        Finding::End(one.offset.max(0))
    });
    Ok((correlation, answer.throttle_time_ms, findings))
}

/// Returns one finding per subject, in the order of `subjects`. `by_partition` yields the error
/// code and the response for each topic and partition.
fn in_order<'a, T>(
    subjects: &'a [Subject],
    by_partition: impl Iterator<Item = ((&'a str, i32), (i16, T))>,
    finding: impl Fn(&Subject, T) -> Finding,
) -> Vec<Finding> {
    let mut by_partition: BTreeMap<_, _> = by_partition.collect();
    let finding_for = |subject: &'a Subject| match by_partition
        .remove(&(&*subject.central_topic, subject.tp.partition as i32))
    {
        Some((0, answer)) => finding(subject, answer),
        Some((code, _)) => Finding::Refused(code),
        None => Finding::Refused(NO_ANSWER),
    };
    subjects.iter().map(finding_for).collect()
}

/// Extracts the headers of the fetched batches, including that of a truncated last batch.
fn batches(answer: &FetchResponse) -> Finding {
    // A broker that throttles us answers without any partition.
    let partition = answer.responses.iter().flat_map(|t| &t.partitions).next();
    let mut codes = [answer.error_code]
        .into_iter()
        .chain(partition.map(|p| p.error_code));
    if let Some(code) = codes.find(|code| *code != 0) {
        return Finding::Refused(code);
    }
    let records = partition.and_then(|p| p.records.as_deref());
    let (records, mut seen) = (records.unwrap_or_default(), Vec::new());
    let mut rest = records;
    while let Ok(header) = BatchHeader::read(rest) {
        let Some(length) = usize::try_from(header.batch_length)
            .ok()
            .filter(|_| header.magic == MAGIC)
        else {
            return Finding::Refused(UNSUPPORTED_FOR_MESSAGE_FORMAT);
        };
        seen.push(summarise(&header));
        rest = rest.get(LENGTH_PREFIX_BYTES + length..).unwrap_or_default();
    }
    Finding::Batches(seen, records.len())
}

fn summarise(header: &BatchHeader) -> FetchedHeader {
    let count = i64::from(header.last_offset_delta) + 1;
    let is_as_sent = !header.is_log_append_time() && count == i64::from(header.record_count);
    FetchedHeader {
        offsets: header.base_offset..header.base_offset.saturating_add(count),
        identity: Identity {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
        },
        base_sequence: header.base_sequence,
        first_stamp_ms: header.base_timestamp_ms,
        stamp_ms: header.max_timestamp_ms,
        is_as_sent,
    }
}
