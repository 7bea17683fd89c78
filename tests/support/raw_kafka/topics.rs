//! Requests about topics and records. All are about partition 0, unless they name another.

use kafka_wire::protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_wire::protocol::*;
use kafka_wire::{BatchBuilder, Bytes, Compression, Record, RecordBatch};

use super::{Client, text};
use crate::clock::wall_ms;

/// A record of this moment whose key is `k`.
pub fn record(value: impl Into<Bytes>) -> Record {
    Record {
        timestamp_ms: wall_ms(),
        key: Some("k".into()),
        value: Some(value.into()),
        headers: Vec::new(),
    }
}

pub fn batch_of(codec: Compression, records: &[Record]) -> RecordBatch {
    let mut builder = BatchBuilder::new(codec);
    records.iter().for_each(|record| builder.push(record));
    builder.build(0, -1)
}

/// An uncompressed batch with a record for each value.
pub fn batch(values: &[&'static str]) -> RecordBatch {
    let records: Vec<Record> = values.iter().copied().map(record).collect();
    batch_of(Compression::None, &records)
}

/// The batches that were fetched from a partition.
pub fn batches(fetched: &PartitionData) -> Vec<RecordBatch> {
    let mut bytes = fetched.records.clone().expect("records that are not null");
    std::iter::from_fn(|| RecordBatch::split_first(&mut bytes).unwrap()).collect()
}

/// The producer and the first offset of each aborted transaction.
pub fn aborted(fetched: &PartitionData) -> Vec<(i64, i64)> {
    let all = fetched.aborted_transactions.iter().flatten();
    all.map(|one| (one.producer_id, one.first_offset)).collect()
}

pub fn new_topic(name: &str, partitions: i32, configs: &[(&str, &str)]) -> CreatableTopic {
    let config = |(name, value): &(&str, &str)| {
        CreatableTopicConfig::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
    };
    CreatableTopic::default()
        .with_name(text(name))
        .with_num_partitions(partitions)
        .with_replication_factor(-1)
        .with_configs(configs.iter().map(config).collect())
}

pub fn creating(topics: Vec<CreatableTopic>) -> CreateTopicsRequest {
    CreateTopicsRequest::default()
        .with_topics(topics)
        .with_timeout_ms(10_000)
}

pub fn deleting(topic: &str) -> DeleteTopicsRequest {
    DeleteTopicsRequest::default()
        .with_topic_names(vec![text(topic)])
        .with_timeout_ms(9000)
}

/// Up to an offset; -1 is the end.
pub fn deleting_records(topic: &str, offset: i64) -> DeleteRecordsRequest {
    let partition = DeleteRecordsPartition::default().with_offset(offset);
    let topic = DeleteRecordsTopic::default()
        .with_name(text(topic))
        .with_partitions(vec![partition]);
    DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(9000)
}

pub fn metadata_of(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic::default().with_name(Some(text(topic)));
    MetadataRequest::default().with_topics(Some(vec![topic]))
}

pub fn configs_of(topic: &str) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(topic))
        .with_configuration_keys(None);
    DescribeConfigsRequest::default().with_resources(vec![resource])
}

/// With `acks=all`.
pub fn producing(topic: &str, records: Bytes) -> ProduceRequest {
    let partition = PartitionProduceData {
        records: Some(records),
        ..Default::default()
    };
    let topic = TopicProduceData {
        name: text(topic),
        partition_data: vec![partition],
        ..Default::default()
    };
    ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: 10_000,
        topic_data: vec![topic],
    }
}

/// Without waiting, without a session, uncommitted records too.
pub fn fetching(topic: &str, offset: i64) -> FetchRequest {
    let partition = FetchPartition::default()
        .with_fetch_offset(offset)
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(text(topic))
        .with_partitions(vec![partition]);
    FetchRequest::default()
        .with_min_bytes(1)
        .with_topics(vec![topic])
}

pub fn offset_at(topic: &str, timestamp_ms: i64) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp_ms);
    let topic = ListOffsetsTopic::default()
        .with_name(text(topic))
        .with_partitions(vec![partition]);
    ListOffsetsRequest::default()
        .with_replica_id(-1)
        .with_topics(vec![topic])
}

impl Client {
    /// Creates a topic and gives its id.
    #[track_caller]
    pub fn create(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> KafkaUuid {
        let request = creating(vec![new_topic(name, partitions, configs)]);
        let created = self.ask(7, &request).topics.remove(0);
        assert_eq!(created.error_code, 0, "{created:?}");
        created.topic_id
    }

    /// The offset that the batch got.
    #[track_caller]
    pub fn produce(&mut self, topic: &str, batch: &RecordBatch) -> Result<i64, ErrorCode> {
        self.produced(&producing(topic, batch.bytes().clone()))
    }

    #[track_caller]
    pub fn produced(&mut self, request: &ProduceRequest) -> Result<i64, ErrorCode> {
        let answer = &self.ask(11, request).responses[0].partition_responses[0];
        match ErrorCode(answer.error_code) {
            ErrorCode::NONE => Ok(answer.base_offset),
            code => Err(code),
        }
    }

    /// The first partition of the answer.
    #[track_caller]
    pub fn fetched(&mut self, request: &FetchRequest) -> PartitionData {
        self.ask(12, request)
            .responses
            .remove(0)
            .partitions
            .remove(0)
    }

    /// Offset and timestamp that `ListOffsets` finds.
    #[track_caller]
    pub fn listed(&mut self, request: &ListOffsetsRequest) -> (i64, i64) {
        let found = &self.ask(9, request).topics[0].partitions[0];
        assert_eq!(found.error_code, 0, "{found:?}");
        (found.offset, found.timestamp)
    }
}
