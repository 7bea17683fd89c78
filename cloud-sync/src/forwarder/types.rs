//! Inputs and outputs of the forwarder.
//!
//! They are plain data, so that tests can compare outputs and the simulation can stand in for
//! central.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

pub(crate) use edge_site::Marks;
use edge_site::{CleanupPolicy, Compression, RecordBatch, TopicId, TopicPartition};
use kafka_wire::protocol::KafkaUuid;
use uplink::{Alarm, ConnectError, Label};

pub(crate) use super::stored::{Plan, Stamps};
use crate::config::OnRejected;

/// Milliseconds on the monotonic clock.
pub(crate) type Ms = u64;

/// The priority class of a topic. Each class has its own connection per broker, so that
/// high-priority records can overtake the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Class {
    High,
    Normal,
}

/// Identifies a link, which is the connection that carries one priority class to one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LinkId {
    pub class: Class,
    pub node: i32,
}

/// The configuration in the units of the core.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub label: Label,
    pub in_flight_max: usize,
    pub request_bytes_max: usize,
    /// The maximum size of a batch, regardless of its topic's limit.
    pub message_bytes_max: usize,
    pub linger_ms: Ms,
    pub linger_ms_high: Ms,
    pub bytes_per_s_max: u64,
    pub drain_jitter_ms: Ms,
    pub retry_ms_min: Ms,
    pub retry_ms_max: Ms,
    pub denied_ms_max: Ms,
    pub park_after_ms: Ms,
    pub create_topics: bool,
    pub on_rejected: OnRejected,
    /// After this long without traffic, a leader may have forgotten our producer.
    pub producer_idle_ms: Ms,
    /// The memory limit for held batches, across all links.
    pub held_bytes_max: usize,
    pub is_exactly_once: bool,
    pub read_back_bytes_max: usize,
}

impl Settings {
    pub fn linger(&self, class: Class) -> Ms {
        match class {
            Class::High => self.linger_ms_high,
            Class::Normal => self.linger_ms,
        }
    }
}

/// A local topic that is to be forwarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocalTopic {
    pub id: TopicId,
    pub name: String,
    /// The topic's central name, or why it cannot have one.
    pub central: Result<String, String>,
    pub partitions: u32,
    pub class: Class,
    pub cleanup_policy: CleanupPolicy,
    pub accepts: Accepts,
}

/// The limits on records that a local topic accepts, which its topic at central should match.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Accepts {
    /// The size of the largest batch.
    pub bytes: i64,
    /// The size to which that limit grows when a larger message arrives.
    pub grown_bytes: i64,
    /// How far in the future a timestamp may be, if that is configured for the topic.
    pub ahead_ms: Option<i64>,
}

/// Kafka's default for `max.message.bytes`, which is assumed if central does not report it.
pub(crate) const BATCH_BYTES_DEFAULT: usize = 1_048_588;

/// The limits of a topic at central.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TopicLimits {
    /// The topic's `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// The topic's `retention.ms`, or `None` if its records do not expire by the producer's
    /// timestamp.
    pub retention_ms: Option<i64>,
}

/// A range of local offsets, packed to be sent as one batch.
#[derive(Debug, Clone)]
pub(crate) struct Chunk {
    /// First local offset covered.
    pub from: i64,
    /// The exclusive end of the range.
    pub next: i64,
    /// Runs of local offsets in the order of the records: (first offset, count).
    pub runs: Vec<(i64, u32)>,
    /// The packed records, or `None` if the whole range is left out or must be repacked.
    pub batch: Option<RecordBatch>,
    /// The number of undecodable records in the range, which are counted in the ledger.
    pub unreadable: u64,
}

impl Chunk {
    pub fn records(&self) -> u32 {
        self.batch.as_ref().map_or(0, RecordBatch::record_count)
    }

    pub fn bytes(&self) -> usize {
        self.batch.as_ref().map_or(0, |batch| batch.bytes().len())
    }

    pub fn stamps(&self) -> Option<Stamps> {
        let header = self.batch.as_ref()?.header();
        Some(Stamps {
            first_ms: header.base_timestamp_ms,
            max_ms: header.max_timestamp_ms,
        })
    }

    /// The local offset of the n-th record.
    pub fn offset_of(&self, index: u32) -> Option<i64> {
        let mut left = index;
        for (first, count) in &self.runs {
            if left < *count {
                return Some(first + i64::from(left));
            }
            left -= count;
        }
        None
    }
}

/// A request to read and pack records. The result goes to [`super::Forwarder::handle_read`].
#[derive(Debug, Clone)]
pub(crate) struct ReadRequest {
    pub number: u64,
    pub tp: TopicPartition,
    pub from: i64,
    /// The end of a planned batch. If set, all records from `from` up to this offset are packed
    /// into one batch.
    pub planned_next: Option<i64>,
    /// The maximum number of stored bytes to read.
    pub bytes_max: usize,
    /// The target size of one packed batch.
    pub chunk_bytes_max: usize,
    /// The size of the largest batch that the topic at central accepts.
    pub batch_bytes_max: usize,
    /// The size limit for multi-record batches. It is below `batch_bytes_max` if central has
    /// refused that size or the link is slow.
    pub accepted_bytes_max: usize,
    /// The maximum number of records in one packed batch.
    pub chunk_records_max: u32,
    /// Stored batches that begin before this offset are always decoded rather than passed through.
    pub decode_before: i64,
    /// The codec to use because central has refused the configured one.
    pub fallback_codec: Option<Compression>,
    /// Offsets to leave out, because they are in `_dead_letter` or already at central.
    pub skip: Arc<BTreeSet<i64>>,
}

/// The result of a read.
#[derive(Debug, Clone)]
pub(crate) enum ReadOutcome {
    Packed(Packed),
    /// Records before `start` are gone; the loss is in the site's ledger.
    OutOfRange {
        start: i64,
        end: i64,
    },
    /// The topic was deleted.
    Gone,
    /// The store cannot be read now.
    Failed(String),
}

/// Packed batches of one partition, in order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Packed {
    pub chunks: Vec<Chunk>,
    /// Single records that exceed `batch_bytes_max`, left out of the chunks.
    pub oversized: Vec<(i64, usize)>,
    /// Records that cannot be decoded, left out of the chunks.
    pub unreadable: Vec<Unreadable>,
    /// Stored bytes that were read and used.
    pub stored_bytes: usize,
    pub records: u64,
    /// Whether some timestamps came from an unset clock whose error is not known yet.
    pub waits_for_clock: bool,
}

/// Offsets `from..next` of a stored batch that cannot be decoded, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unreadable {
    pub from: i64,
    pub next: i64,
    pub reason: String,
}

/// The producer of a partition's batches, as central knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub producer_id: i64,
    pub epoch: i16,
}

impl Identity {
    /// Returns the producer id and epoch as the pair that plans store.
    pub fn pair(self) -> (i64, i16) {
        (self.producer_id, self.epoch)
    }
}

/// One batch in a Produce request.
#[derive(Debug, Clone)]
pub(crate) struct Part {
    pub tp: TopicPartition,
    pub central_topic: Arc<str>,
    /// `None` without idempotence, which is sent as producer id -1.
    pub identity: Option<Identity>,
    pub base_sequence: i32,
    pub batch: RecordBatch,
}

/// One Produce request; answered by `handle_produce_response` or `handle_disconnected`.
#[derive(Debug, Clone)]
pub(crate) struct ProduceRequest {
    pub link: LinkId,
    pub number: u64,
    pub parts: Vec<Part>,
    /// How long the request may stay in transit without visible progress, in the buffer of a proxy
    /// or a tunnel.
    pub transit_ms: Ms,
}

/// Answer for one partition of a Produce request.
#[derive(Debug, Clone, Default)]
pub(crate) struct PartAnswer {
    pub error_code: i16,
    /// The offset of the batch at central, if the answer has one.
    pub base_offset: Option<i64>,
    /// The timestamp that central assigned, if the topic has `LogAppendTime`. For a duplicate batch
    /// in any topic, Kafka returns the largest timestamp of the stored batch.
    pub append_time_ms: Option<i64>,
    pub error_message: Option<String>,
    /// The index in the batch and the error message of each individually rejected record.
    pub record_errors: Vec<(i32, Option<String>)>,
}

/// Plans to be committed to the site's log; answered by `handle_planned`.
#[derive(Debug, Clone)]
pub(crate) struct PlanWrite {
    pub number: u64,
    pub plans: Vec<(TopicPartition, Plan)>,
    /// Whether the write triggers a frame immediately, rather than waiting for the next one.
    pub is_urgent: bool,
}

/// A query to the leader of some partitions; answered by `handle_findings` or
/// `handle_disconnected`.
#[derive(Debug, Clone)]
pub(crate) struct Inquiry {
    pub link: LinkId,
    pub number: u64,
    pub query: Query,
    pub subjects: Vec<Subject>,
}

/// The request of an [`Inquiry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Query {
    /// Metadata, for the ids of the cluster and the topic.
    Topic,
    /// DescribeProducers.
    Producers,
    /// ListOffsets, for the end of the log.
    End,
    /// Fetch, for a single partition.
    Batches { from: i64, bytes_max: usize },
}

/// One partition in an [`Inquiry`].
#[derive(Debug, Clone)]
pub(crate) struct Subject {
    pub tp: TopicPartition,
    pub central_topic: Arc<str>,
    pub producer_id: i64,
}

/// The answer for one [`Subject`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Finding {
    Topic(TopicIds),
    /// The producer's last batch, or `None` if the leader does not know the producer.
    Producer(Option<LastBatch>),
    End(i64),
    /// The fetched batches, and their bytes.
    Batches(Vec<FetchedHeader>, usize),
    Refused(i16),
}

/// The ids that identify a topic's log at central, as far as central has them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TopicIds {
    /// The fingerprint of the cluster id.
    pub cluster: Option<u32>,
    pub topic: Option<[u8; 16]>,
}

impl TopicIds {
    pub fn new(cluster: Option<u32>, topic: KafkaUuid) -> Self {
        let topic = (topic != KafkaUuid::default()).then(|| topic.to_bytes());
        Self { cluster, topic }
    }
}

/// The newest batch of a producer, as its leader remembers it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastBatch {
    pub epoch: i16,
    /// The sequence number of the batch's last record.
    pub sequence: i32,
    /// The batch's largest timestamp.
    pub stamp_ms: i64,
}

/// The header of a batch in central's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FetchedHeader {
    pub offsets: Range<i64>,
    pub identity: Identity,
    pub base_sequence: i32,
    /// The timestamp of its first record, as the producer gave it.
    pub first_stamp_ms: i64,
    /// The batch's largest timestamp.
    pub stamp_ms: i64,
    /// Whether it is certain that neither the broker nor compaction has changed `stamp_ms`.
    pub is_as_sent: bool,
}

/// A control query, which any broker can answer. Only one is in flight at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Control {
    Metadata {
        topics: Vec<String>,
        /// Whether to ask a different broker, because the previous one's responses did not help.
        switch_broker: bool,
        /// Brokers that do not answer just now; they are asked last.
        silent: Vec<i32>,
    },
    InitProducerId,
    CreateTopics {
        topics: Vec<NewTopic>,
    },
    DescribeConfigs {
        topics: Vec<String>,
    },
}

/// A topic to be created at central.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewTopic {
    pub name: String,
    pub partitions: u32,
    /// The cleanup policy of the local topic.
    pub cleanup_policy: CleanupPolicy,
    /// The limits that the topic needs, or `None` if the cluster's defaults will do.
    pub accepts: Option<Accepts>,
    /// The replication factor, capped at the number of brokers. `None` means the cluster's default.
    pub copies: Option<i16>,
    /// Optional settings. Any that central refuses are omitted.
    pub settings: &'static [(&'static str, &'static str)],
}

impl NewTopic {
    /// A topic with one partition, and otherwise the cluster's defaults.
    pub fn single(
        name: &str,
        cleanup_policy: CleanupPolicy,
        settings: &'static [(&'static str, &'static str)],
    ) -> Self {
        Self {
            name: name.to_owned(),
            partitions: 1,
            cleanup_policy,
            accepts: None,
            copies: None,
            settings,
        }
    }
}

/// Brokers and topics of central.
#[derive(Debug, Clone, Default)]
pub(crate) struct Metadata {
    pub cluster_id: Option<String>,
    pub brokers: Vec<Broker>,
    /// The node id of the controller, if the cluster reports it.
    pub controller: Option<i32>,
    pub topics: Vec<TopicMetadata>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Broker {
    pub node: i32,
    pub host: String,
    pub port: u16,
}

#[derive(Debug, Clone)]
pub(crate) struct TopicMetadata {
    pub name: String,
    /// The topic's id, which changes when the topic is recreated. Nil if the cluster reports none.
    pub id: KafkaUuid,
    pub error_code: i16,
    pub leaders: Vec<Leader>,
}

/// The leader of a partition, and its replicas.
#[derive(Debug, Clone)]
pub(crate) struct Leader {
    pub partition: u32,
    pub node: Option<i32>,
    /// The number of in-sync replicas.
    pub in_sync: usize,
    /// The brokers whose replicas are out of sync or offline.
    pub missing: Vec<i32>,
}

/// Answer for one topic of `CreateTopics`.
#[derive(Debug, Clone)]
pub(crate) struct CreateAnswer {
    pub name: String,
    pub error_code: i16,
    pub error_message: Option<String>,
}

/// Answer to a [`Control`].
#[derive(Debug, Clone)]
pub(crate) enum ControlAnswer {
    Metadata(Metadata),
    ProducerId(Result<Identity, i16>),
    Created(Vec<CreateAnswer>),
    /// The limits of each topic, or `None` if they could not be read.
    Configs(Vec<(String, Option<TopicLimits>)>),
    Failed(ConnectError),
}

/// An action for the driver to perform.
#[derive(Debug, Clone)]
pub(crate) enum Output {
    /// Open a connection; answered by `handle_connected` or `handle_disconnected`.
    Connect {
        link: LinkId,
        host: String,
        port: u16,
    },
    /// Close a connection that is no longer needed. No event follows.
    Close(LinkId),
    Control(Control),
    Read(ReadRequest),
    Plan(PlanWrite),
    Send(ProduceRequest),
    Inquire(Inquiry),
    /// Everything before the offset is in central or in `_dead_letter`.
    Progress(TopicPartition, i64),
    /// This many records before the next `Progress` offset are lost, and must be counted in the
    /// ledger.
    Lost(TopicPartition, u64),
    /// Append these records to `_dead_letter`; answered by `handle_dead_lettered`.
    DeadLetter {
        tp: TopicPartition,
        number: u64,
        letters: Vec<(i64, String)>,
    },
    /// Log an event.
    Note(Note),
}

/// An event to be logged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Note {
    Parked {
        topic: String,
        reason: String,
        retry_in_ms: Ms,
    },
    Resumed {
        topic: String,
    },
    Created {
        central_topic: String,
    },
    SimplerCodec {
        topic: String,
        refused: Compression,
        simpler: Compression,
    },
    /// An alarm that must be logged before the next request is sent.
    Alarm(Alarm),
    /// Somebody deleted a topic at central.
    Deleted {
        central_topic: String,
        recreate_in_ms: Ms,
    },
    Unreachable(ConnectError),
    Reachable {
        after_ms: Ms,
        waiting_records: u64,
    },
    NoIdempotence,
    /// Records wait up to `seconds` for the clock to be set, so that central does not get
    /// timestamps from 1970.
    AwaitsClock {
        seconds: u64,
    },
    /// Central rejects this gateway's timestamps as out of range, so the records wait.
    StampsRefused,
    NewProducer {
        identity: Identity,
    },
    /// A note about one partition, with the local topic name and the partition number.
    Partition(String, u32, PartitionNote),
}

/// A note about the records of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PartitionNote {
    /// Reading back has shown that central has these local offsets.
    Found(Range<i64>),
    /// These local offsets are sent again, although central cannot be read.
    Unchecked(Range<i64>),
    PerhapsTwice(PerhapsTwice),
    Unreadable(String),
    Rewound(&'static str),
    Undecodable(Unreadable),
    /// `_dead_letter` could not be written.
    LettersWait(String),
    /// The offset of a record, and central's reason.
    Rejected(i64, String),
}

/// Why it cannot be proved that records reached central only once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Central refused a read with this error code.
    Refused(i16),
    /// `read_back_bytes_max` was spent before the end of the partition.
    Budget,
    /// Central has removed records from the part of its log where the batch would be.
    Removed,
    /// The leader's producer state includes the batch, but consumers do not see it.
    Uncommitted,
    /// Central did not answer the queries.
    Unanswered,
    /// The log at central is not the one that the batch was planned for.
    OtherTopic,
    /// Central forgot the producer while a resent batch was in transit.
    Expired,
    /// Central stored a very large batch that follows one which must be repacked.
    Reordered,
    /// Central refuses idempotent producers.
    NoIdempotence,
    /// The plan could not be written, because the disk takes no writes.
    NoWrites,
    /// The plan could not be written, because the site's log lacks the uplink's cursor.
    UnknownCursor,
    /// The plan could not be written, because it exceeds the site's size limit.
    PlanTooLarge,
    /// The plan from an earlier term cannot be decoded.
    PlanUnreadable,
}

/// Records of one partition that may be at central twice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PerhapsTwice {
    /// The local offsets of the records.
    pub offsets: Range<i64>,
    pub records: u64,
    pub cause: Cause,
    /// Whether these records follow the records that were reported last, and have the same cause.
    pub continues: bool,
}

/// How to recover a partition once nothing is in flight. Later variants take precedence over
/// earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rewind {
    /// Send the held chunks again as they are.
    Resend,
    /// Free the chunks' data. Those that may be at central keep their offset ranges and sequence
    /// numbers.
    Release,
    /// Send the chunks as they are under the next epoch, from sequence 0.
    Resequence,
    /// Send the chunks as they are under a new producer id.
    NewProducer,
    /// Read the chunks again, because their boundaries or contents change.
    Reread,
}

/// Returns a short hash of a cluster id or a topic name. It is stable across versions.
pub(crate) fn fingerprint(text: &str) -> u32 {
    let hash = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    u32::from_be_bytes(hash.as_ref().first_chunk().copied().unwrap_or_default())
}
