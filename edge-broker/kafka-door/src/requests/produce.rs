//! Produce: each batch is checked, handed to the site as it is, and answered once it is committed.
//!
//! ```text
//! request ─▶ rights, checksum, records ─▶ Site::append, a ticket for each batch
//!                                                   └─▶ task: all tickets ─▶ answer, in its turn
//! ```
//! The site's leader checks for duplicates, sequence numbers and transaction state before it
//! assigns offsets.

mod stream;

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::{tick, wall_ms};
use bytes::{Buf, Bytes, BytesMut};
use door::accounts::Access;
use door::quota::{Cost, Flow};
use door::rights;
use edge_site::{AckLevel, AppendRequest, Goal, LossCause, Site, Ticket, Topic, TopicPartition};
use kafka_wire::protocol::{
    ApiKey, BatchIndexAndErrorMessage, ErrorCode, KafkaString, Message, PartitionProduceData,
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
    response_frame,
};
use kafka_wire::{
    BatchHeader, BatchRules, ClientMarks, Compression, InvalidBatch, RecordBatch, RecordView,
};
use routes::CopyKind;

pub(super) use self::stream::serve_streamed;
use super::{Answer, Api, Client, Closed};
use crate::client::rights::{Action, Resource, partition};
use crate::copies::{CopySigns, FORWARDER_CLIENT_ID, REFUSAL_REMEDY};
use crate::error::ApiError;
use crate::reserved::check_not_reserved;

/// Versions 0 to 2 are advertised but not served. Older versions of librdkafka do not compress
/// unless they are listed (KAFKA-18659).
pub(super) const API: Api = Api {
    key: ApiKey::Produce,
    versions: 0..=11,
    differs: "served from 3 on; acks=1 waits for the disk as acks=all does; the records of a batch \
              have 16 MiB at most",
    serve: |client, version, id, body| Box::pin(serve(client, version, id, body)),
};

/// Earlier versions carry message sets instead of record batches.
pub(super) const OLDEST_VERSION: i16 = 3;

/// The size limit of a batch's records after decompression.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// The approximate memory overhead of a batch in flight.
const PART_BYTES: usize = 512;

/// The minimum timeout, regardless of the request's own, because a sync on an SD card may take
/// seconds.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// A request that waits for a leader checks this often.
const LEADER_POLL: Duration = Duration::from_millis(20);

/// A request that arrives this soon after a timeout was already queued. It is not a retry, because
/// clients back off for 100 ms.
const QUEUED_WITHIN: Duration = Duration::from_millis(50);

/// The value of `acks` for no answer at all, and for all replicas.
const NO_ACKS: i16 = 0;
const ALL_ACKS: i16 = -1;

/// The first version whose clients all read zstd.
const ZSTD_VERSION: i16 = 7;

/// The first version with compact lengths and tagged fields.
const FLEXIBLE_VERSION: i16 = 9;

/// A batch that has been submitted to the site.
struct Sent {
    tp: TopicPartition,
    ticket: Ticket,
    /// Set if the batch must reach a second gateway before it is acknowledged.
    goal: Option<Goal>,
    log_append_time_ms: i64,
    /// The number of its copies that the ledger counts once it is stored.
    withheld: u64,
}

/// The topics of a request, each with the index and the submission result of its partitions.
type Parts = Vec<(TopicProduceResponse, Vec<(i32, Result<Sent, ApiError>)>)>;

async fn serve(
    client: &mut Client,
    version: i16,
    correlation_id: i32,
    mut body: Bytes,
) -> Result<Answer, Closed> {
    let bytes = body.len();
    let mut request = ProduceRequest::decode(&mut body, version)?;
    let count = request.topic_data.iter();
    let count: usize = count.map(|topic| 1 + topic.partition_data.len()).sum();
    client.request.set(bytes + count * PART_BYTES);
    let until = deadline(&request);
    let is_within_quota = client.wait(Flow::Publish).is_zero();
    let is_accepted =
        request.acks == NO_ACKS || is_within_quota && await_leader(client, until).await;
    let parts = match is_accepted {
        true => send_all(client, version, &mut request).await,
        false => time_out_all(&request),
    };
    Ok(answer_later(
        client,
        (version, correlation_id),
        request.acks,
        parts,
        until,
    ))
}

/// How long a request may wait for its quota, read from the start of its body. It times out shortly
/// before its client gives up, so that a batch is not stored and then resent as a duplicate. A
/// request with `acks=0` has no limit.
pub(super) fn wait_max(version: i16, body: &[u8]) -> Option<Duration> {
    let fields = || {
        let (id_bytes, rest) = match (version >= FLEXIBLE_VERSION, body) {
            (true, [low @ ..0x80, rest @ ..]) => (i16::from(*low) - 1, rest),
            (true, [low, high, rest @ ..]) => {
                (i16::from(low & 0x7f) + i16::from(*high) * 128 - 1, rest)
            }
            (false, [high, low, rest @ ..]) => (i16::from_be_bytes([*high, *low]), rest),
            _ => return None,
        };
        let mut fields = rest.get(id_bytes.max(0) as usize..)?.get(..6)?;
        Some((fields.get_i16(), fields.get_i32()))
    };
    let (acks, timeout_ms) = fields()?;
    (acks != NO_ACKS).then(|| timeout(timeout_ms) * 9 / 10)
}

fn timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(timeout_ms.max(0) as u64).max(TIMEOUT_MIN)
}

/// The deadline for answering a request that begins now.
fn deadline(request: &ProduceRequest) -> Instant {
    Instant::now() + timeout(request.timeout_ms)
}

fn answer_later(
    client: &mut Client,
    (version, correlation_id): (i16, i32),
    acks: i16,
    parts: Parts,
    until: Instant,
) -> Answer {
    let site = client.site().clone();
    let throttle_time_ms = match client.wait(Flow::Publish).is_zero() {
        true => client.end_turn(Flow::Publish),
        false => client.throttle_time_ms(Flow::Publish),
    };
    client.later(async move {
        let mut response = await_commits(&site, parts, until).await;
        response.throttle_time_ms = throttle_time_ms;
        match acks {
            NO_ACKS => no_answer(&response),
            _ => Ok(response_frame::<ProduceRequest>(
                version,
                correlation_id,
                &response,
            )?),
        }
    })
}

/// Waits for the site to have a leader, and returns false if it has none by `until`. Without a
/// leader, a producer's retries would fill the queue and the spool that MQTT clients depend on.
async fn await_leader(client: &mut Client, until: Instant) -> bool {
    // A request that was queued behind one that timed out has waited already. With a timeout of its
    // own, it could be stored minutes after its producer has failed over.
    let was_queued = client
        .timed_out_at
        .take()
        .is_some_and(|at| at.elapsed() < QUEUED_WITHIN);
    while !client.site().has_leader() && client.site().members().list.len() > 1 {
        if was_queued || Instant::now() >= until {
            client.timed_out_at = Some(Instant::now());
            return false;
        }
        smol::Timer::after(LEADER_POLL).await;
    }
    true
}

fn time_out_all(request: &ProduceRequest) -> Parts {
    let topics = request.topic_data.iter().map(|data| {
        let timed_out = |index| (index, Err(ErrorCode::REQUEST_TIMED_OUT.into()));
        let parts = data.partition_data.iter().map(|part| timed_out(part.index));
        let topic = TopicProduceResponse::default().with_name(data.name.to_string().into());
        (topic, parts.collect())
    });
    topics.collect()
}

async fn send_all(client: &Client, version: i16, request: &mut ProduceRequest) -> Parts {
    let mut parts = Vec::new();
    for data in std::mem::take(&mut request.topic_data) {
        let (topic, mut sent) = (writable(client, &data.name), Vec::new());
        for part in data.partition_data {
            let (index, records) = (part.index, part.records.clone().unwrap_or_default());
            let outcome = send(client, (version, request), &topic, part).await;
            if request.acks == NO_ACKS && outcome.is_err() {
                count_refused(client, partition(&topic, index), &records).await;
            }
            sent.push((index, outcome));
        }
        let name = data.name.to_string().into();
        parts.push((TopicProduceResponse::default().with_name(name), sent));
    }
    parts
}

/// Looks up a topic, and checks that this client may write to it.
fn writable(client: &Client, name: &KafkaString) -> Result<Arc<Topic>, ErrorCode> {
    check_not_reserved(name.as_str()).map_err(|error| error.code)?;
    client.topic(name, Action::Write)
}

/// Counts a refused `acks=0` batch as lost, because its client only sees the connection close.
async fn count_refused(client: &Client, tp: Result<TopicPartition, ErrorCode>, records: &[u8]) {
    let header = BatchHeader::read(records);
    let count = header.map_or(0, |header| header.record_count.max(0) as u64);
    let cause = LossCause::QueueLimit;
    client.site().shed(cause, tp.ok(), count).await;
}

/// Submits one batch to the site, and waits while the site's queue is full.
async fn send(
    client: &Client,
    (version, request): (i16, &ProduceRequest),
    topic: &Result<Arc<Topic>, ErrorCode>,
    part: PartitionProduceData,
) -> Result<Sent, ApiError> {
    let tp = partition(topic, part.index)?;
    let (topic, site) = (topic.as_ref().map_err(|code| *code)?, client.site());
    let batch = parse(topic, part.records.unwrap_or_default())?;
    check_request(client, version, request, &batch)?;
    client.count_produced(batch.record_count());
    if batch.compression() != Compression::None {
        // Decompression is slow, so let other clients run first.
        smol::future::yield_now().await;
    }
    let bytes = batch.bytes().len() as u64;
    let config = client.door.config.get();
    let marks = client.door.copies.marks(site, &config, &client.id).await;
    let checked = checked(client, topic, batch, marks);
    // The record count in a batch's header is not trusted until the records have been validated.
    let messages = checked.as_ref().map_or(0, |it| it.0.record_count().into());
    client.charge(Flow::Publish, Cost { messages, bytes });
    let (batch, log_append_time_ms, copies) = checked?;
    log_copies(client, topic, &copies);
    let batch = batch.with_marks(copies.marks());
    let needs_replica = request.acks == ALL_ACKS && topic.config.min_insync_replicas() > 1;
    let mut goal = (needs_replica && site.members().list.len() > 1).then(|| site.goal());
    goal.iter_mut()
        .for_each(|goal| goal.add(0, tp, AckLevel::Site));
    let level = match request.acks {
        NO_ACKS => AckLevel::Memory,
        _ => AckLevel::Disk,
    };
    // The leader refuses a late batch of a transaction, once that has ended.
    let is_transactional = batch.header().is_transactional();
    let mut append = AppendRequest::batches(vec![(tp, batch)], level);
    if !is_transactional {
        append = append.withdrawable();
    }
    Ok(Sent {
        tp,
        ticket: site.append(append).await?,
        goal,
        log_append_time_ms,
        withheld: copies.withheld,
    })
}

/// Logs whether the copies in a batch are published.
fn log_copies(client: &Client, topic: &Topic, signs: &CopySigns) {
    let Some(kind) = signs.kind else {
        return;
    };
    let (door, config) = (&client.door, client.door.config.get());
    let verdict = signs.marks().verdict;
    let is_forwarded = client.id == FORWARDER_CLIENT_ID
        && kind == CopyKind::Plain
        && !config.routes.withholds_kind(CopyKind::Plain, verdict);
    if !is_forwarded {
        door.copies
            .note(&door.site, &config.routes, client, topic, (kind, verdict));
    }
}

fn parse(topic: &Topic, bytes: Bytes) -> Result<RecordBatch, ApiError> {
    let bytes_max = topic.config.max_message_bytes as usize;
    if bytes.len() > bytes_max {
        let bytes = bytes.len();
        return Err(edge_site::Refused::TooLarge { bytes, bytes_max }.into());
    }
    Ok(RecordBatch::parse(bytes).map_err(InvalidBatch::from)?)
}

/// Whether the request allows a batch of this kind.
fn check_request(
    client: &Client,
    version: i16,
    request: &ProduceRequest,
    batch: &RecordBatch,
) -> Result<(), ErrorCode> {
    if !(ALL_ACKS..=1).contains(&request.acks) {
        return Err(ErrorCode::INVALID_REQUIRED_ACKS);
    }
    if batch.compression() == Compression::Zstd && version < ZSTD_VERSION {
        return Err(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE);
    }
    match (batch.header().is_transactional(), &request.transactional_id) {
        (false, _) => Ok(()),
        (true, Some(id)) => client.check(Resource::Transaction(id.as_str())),
        (true, None) => Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
    }
}

/// Validates a batch and returns it as it will be stored, with its log append time or -1. Every
/// record is parsed, because a damaged one would stop all consumers of the partition.
fn checked(
    client: &Client,
    topic: &Topic,
    batch: RecordBatch,
    marks: ClientMarks,
) -> Result<(RecordBatch, i64, CopySigns), ApiError> {
    let (config, now_ms) = (&topic.config, wall_ms());
    let (uses_append_time, (before_ms, after_ms)) =
        (config.has_log_append_time(), config.timestamp_ms_max());
    let rules = BatchRules {
        decompressed_bytes_max: DECOMPRESSED_BYTES_MAX,
        needs_keys: config.cleanup_policy.compacts(),
        timestamps_ms: match uses_append_time {
            true => i64::MIN..=i64::MAX,
            false => now_ms.saturating_sub(before_ms)..=now_ms.saturating_add(after_ms),
        },
    };
    let (max_timestamp_ms, copies) = validate(client, topic, &batch, &rules, marks)?;
    Ok(match uses_append_time {
        true => (batch.with_log_append_time(now_ms), now_ms, copies),
        false => (batch.with_max_timestamp(max_timestamp_ms), -1, copies),
    })
}

/// The most record errors that a response lists for one batch.
const RECORD_ERRORS_MAX: usize = 256;

/// Checks a batch against `rules` and the client's rights to publish to its MQTT topics. Returns
/// the batch's largest timestamp.
fn validate(
    client: &Client,
    topic: &Topic,
    batch: &RecordBatch,
    rules: &BatchRules,
    marks: ClientMarks,
) -> Result<(i64, CopySigns), ApiError> {
    let is_limited = |access: &&Access| {
        access.has_reserved_topics() || !access.allows(Action::Write, rights::Resource::Everything)
    };
    let limited = client.access.as_ref().filter(is_limited);
    let config = client.door.config.get();
    let limited =
        limited.map(|access| (access, config.routes.mqtt_topics(&topic.name, marks.rules)));
    let (compacts, mut denied) = (topic.config.cleanup_policy.compacts(), None);
    let (mut index, mut reserved) = (0, Vec::new());
    let mut copies = CopySigns::new(marks);
    let validated = batch.validate(rules, |record: &RecordView<'_>| {
        copies.inspect(&config.routes, &topic.name, record);
        if let (Some((access, topics)), None) = (&limited, &denied) {
            denied = topics.denied(record, compacts, |what| access.allows(Action::Write, what));
            let is_reserved = denied.take_if(|name| access.is_reserved(name)).is_some();
            if is_reserved && reserved.len() < RECORD_ERRORS_MAX {
                reserved.push(index);
            }
        }
        index += 1;
    })?;
    // Report these records as invalid rather than unauthorised. No right can allow them, so an
    // uplink must not hold back its other records while it waits for one.
    if denied.is_none() && !reserved.is_empty() {
        let what = "a record has an MQTT topic that this gateway's mqtt.presence_topic reserves";
        client.log_refusal(what, &topic.name);
        return Err(ApiError {
            records: reserved,
            ..ApiError::new(ErrorCode::INVALID_RECORD, what)
        });
    }
    if let Some(name) = denied {
        let what = "a header or a key names an MQTT topic that the client may not publish to";
        let name = format!("{:.200}", String::from_utf8_lossy(&name));
        match copies.kind {
            Some(_) => client.log_refusal(what, format_args!("{name}; {REFUSAL_REMEDY}")),
            None => client.log_refusal(what, &name),
        }
        let code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        return Err(ApiError::new(code, format_args!("{what}: {name}")));
    }
    Ok((validated.max_timestamp_ms, copies))
}

async fn await_commits(site: &Site, parts: Parts, until: Instant) -> ProduceResponse {
    let mut response = ProduceResponse::default();
    for (mut topic, partitions) in parts {
        for (index, sent) in partitions {
            let left = until.saturating_duration_since(Instant::now());
            let settled = tick::within(left, await_commit(site, sent)).await;
            let settled = settled.unwrap_or_else(|| Err(ErrorCode::REQUEST_TIMED_OUT.into()));
            let settled = settled.unwrap_or_else(refusal).with_index(index);
            topic.partition_responses.push(settled);
        }
        response.responses.push(topic);
    }
    response
}

async fn await_commit(
    site: &Site,
    sent: Result<Sent, ApiError>,
) -> Result<PartitionProduceResponse, ApiError> {
    let sent = sent?;
    let mut appended = sent.ticket.await?;
    site.count_dropped(LossCause::WithheldCopy, Some(sent.tp.topic), sent.withheld);
    if let Some(goal) = sent.goal {
        appended = site.reach(goal, appended).await?;
    }
    Ok(PartitionProduceResponse {
        base_offset: appended.offsets.first().copied().unwrap_or(-1),
        log_append_time_ms: sent.log_append_time_ms,
        log_start_offset: site.marks(sent.tp).map_or(-1, |marks| marks.start),
        ..Default::default()
    })
}

fn refusal(error: ApiError) -> PartitionProduceResponse {
    let records = error
        .records
        .into_iter()
        .map(|index| BatchIndexAndErrorMessage {
            batch_index: index,
            batch_index_error_message: error.message.clone(),
            ..Default::default()
        });
    PartitionProduceResponse {
        error_code: error.code.0,
        base_offset: -1,
        record_errors: records.collect(),
        error_message: error.message,
        ..Default::default()
    }
}

/// The outcome for `acks=0`. There is no response, so a refusal closes the connection.
fn no_answer(response: &ProduceResponse) -> Result<BytesMut, Closed> {
    let topics = response.responses.iter();
    let mut partitions = topics.flat_map(|topic| &topic.partition_responses);
    match partitions.find(|one| one.error_code != 0) {
        None => Ok(BytesMut::new()),
        Some(one) => {
            let what = "records that it sent with acks=0 are not stored";
            Err(Closed::ByGateway(
                what,
                ErrorCode(one.error_code).to_string(),
            ))
        }
    }
}
