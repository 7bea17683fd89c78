//! Fetch: returns committed batches, waiting for some to arrive if necessary.
//!
//! ```text
//! request ─▶ session ─▶ anything to read? ──yes─▶ memory ─▶ batches ─▶ answer
//!                            ▲     └─no─▶ wait for a commit in one of its partitions
//!                            └────────────────┘
//! ```
//! A consumer that waits holds no memory for records. Rights are those of the moment of the
//! answer, however long the consumer waited.

mod denied;

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::within;
use bytes::Bytes;
use door::quota::{Cost, Flow};
use edge_site::{FetchSession, TopicPartition, Wanted};
use kafka_wire::RecordBatch;
use kafka_wire::protocol::{
    ApiKey, ErrorCode, FetchRequest, FetchResponse, FetchableTopicResponse, KafkaString, KafkaUuid,
    Message,
};
use smol::future::or;

use super::{Answer, Api, Client, Closed, text};
use crate::client::rights::{Action, partition};
use crate::client::{Consumer, Key};
use crate::read::{PartitionRead, Position, Query, ReadOptions};

pub(super) const API: Api = Api {
    key: ApiKey::Fetch,
    versions: 4..=17,
    differs: "an answer has 2 MiB at most, or one larger batch; a session ends with its connection",
    serve: |client, version, id, body| Box::pin(serve(client, version, id, body)),
};

/// The size limit for the records in one response.
const BYTES_MAX: usize = 2 << 20;

/// The longest that a Fetch waits, regardless of its `max_wait_ms`.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A throttled consumer waits at least this long for an empty response, even if it requests no
/// wait.
const THROTTLED_WAIT_MIN: Duration = Duration::from_millis(100);

/// The memory that one partition takes in a session, excluding its topic's name.
const PARTITION_BYTES: usize = 160;
/// The session memory that each consumer may use without being charged to the budget.
const UNCHARGED_BYTES: usize = 4096;

/// The first version that names topics by their ids.
const IDS_VERSION: i16 = 13;

/// The session's partitions in order, each with an error instead if it does not exist or may not be
/// read.
type Resolved = Vec<Result<TopicPartition, ErrorCode>>;

/// The batches for each partition of a response, in the response's order.
type Batches = Vec<Vec<RecordBatch>>;

impl Consumer {
    /// Applies a request to the fetch session. Returns false if there is no memory for the session,
    /// in which case the Fetch must not wait.
    fn take(&mut self, version: i16, request: &FetchRequest) -> Result<bool, ErrorCode> {
        let by_id = version >= IDS_VERSION;
        let keys = |name, id| Key::of((!by_id).then_some(name), id);
        let changed = request.topics.iter().flat_map(|topic| {
            let key = keys(&topic.topic, topic.topic_id);
            topic.partitions.iter().map(move |one| Wanted {
                key: key(one.partition),
                offset: one.fetch_offset,
                bytes_max: one.partition_max_bytes.max(0) as usize,
                told: None,
            })
        });
        let forgotten = request.forgotten_topics_data.iter();
        let forgotten = forgotten.flat_map(|topic| {
            let indexes = topic.partitions.iter().copied();
            indexes.map(keys(&topic.topic, topic.topic_id))
        });
        let (id_and_epoch, forgotten) = (
            (request.session_id, request.session_epoch),
            Vec::from_iter(forgotten),
        );
        let (session, fresh_id) = (&mut self.session, fastrand::i32(1..));
        session.handle_fetch(id_and_epoch, fresh_id, changed.collect(), &forgotten)?;
        self.charge_session(by_id)
    }

    /// Checks that the session names its topics consistently, and charges its memory to the budget.
    fn charge_session(&mut self, by_id: bool) -> Result<bool, ErrorCode> {
        let names = self.session.wanted.iter().map(|one| &one.key.name);
        if names.clone().any(|name| name.is_none() != by_id) {
            self.session = FetchSession::default();
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        let bytes = names.map(|name| PARTITION_BYTES + name.as_deref().map_or(0, str::len));
        let fits = self
            .permit
            .try_set(bytes.sum::<usize>().saturating_sub(UNCHARGED_BYTES));
        if !fits {
            self.session.close();
        }
        Ok(fits)
    }
}

async fn serve(
    client: &mut Client,
    version: i16,
    correlation_id: i32,
    mut body: Bytes,
) -> Result<Answer, Closed> {
    let request = FetchRequest::decode(&mut body, version)?;
    drop(body);
    let (response, batches) = answer(client, version, request).await;
    let pieces = response.frame_pieces(version, correlation_id, batches)?;
    Ok(Answer::Pieces(pieces))
}

async fn answer(
    client: &mut Client,
    version: i16,
    request: FetchRequest,
) -> (FetchResponse, Batches) {
    let bytes_per_s = client.fetch_bytes_per_s();
    let mut options = read_options(version, &request, bytes_per_s);
    let bytes_min = (request.min_bytes.max(0) as usize).min(options.bytes_max / 2 + 1);
    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(WAIT_MAX);
    let may_wait = client.consumer.take(version, &request);
    drop(request);
    let mut wait = match may_wait {
        Ok(true) => wait,
        Ok(false) => Duration::ZERO,
        Err(code) => return (refusal(code), Vec::new()),
    };
    if !wait.is_zero() {
        client.request.set(0);
    }
    if bytes_per_s.is_some() {
        let started = Instant::now();
        client.request.set(0);
        options.is_throttled = !client
            .await_turn(Flow::Fetch, wait.max(THROTTLED_WAIT_MIN))
            .await;
        wait = wait.saturating_sub(started.elapsed());
    }
    let mut found = poll(client, &options, bytes_min, wait).await;
    if let Some(access) = &client.access {
        denied::filter_out(client, access, &mut found).await;
    }
    let throttle_time_ms = match options.is_throttled {
        true => client.throttle_time_ms(Flow::Fetch),
        false => charge(client, &found),
    };
    let (responses, batches) = told(&mut client.consumer.session, found);
    let session_id = client.consumer.session.id();
    if session_id == 0 {
        client.consumer.permit.set(0);
    }
    let response = FetchResponse {
        throttle_time_ms,
        session_id,
        responses,
        ..FetchResponse::default()
    };
    (response, batches)
}

/// Counts the records of an answer, and returns its `throttle_time_ms`.
fn charge(client: &mut Client, found: &[PartitionRead]) -> i32 {
    let batches = found.iter().flat_map(|one| &one.batches);
    let cost = Cost {
        messages: batches.map(|batch| u64::from(batch.record_count())).sum(),
        bytes: found.iter().map(|one| one.bytes() as u64).sum(),
    };
    client
        .listed
        .iter()
        .for_each(|it| it.count_out(cost.messages));
    client.charge(Flow::Fetch, cost);
    client.end_turn(Flow::Fetch)
}

/// Returns the read options of a fetch. A response has no more than the quota of one second.
fn read_options(version: i16, request: &FetchRequest, bytes_per_s: Option<u64>) -> ReadOptions {
    let bytes_max = bytes_per_s.map_or(BYTES_MAX, |rate| rate.min(BYTES_MAX as u64) as usize);
    ReadOptions {
        version,
        read_committed: request.isolation_level == 1,
        bytes_max: (request.max_bytes.max(0) as usize).min(bytes_max),
        is_throttled: false,
    }
}

fn refusal(code: ErrorCode) -> FetchResponse {
    FetchResponse {
        error_code: code.0,
        ..FetchResponse::default()
    }
}

fn resolved(client: &Client) -> Resolved {
    let wanted = client.consumer.session.wanted.as_slice();
    let same_topic = |one: &Wanted<Key>, other: &Wanted<Key>| one.key.has_same_topic(&other.key);
    let resolved = wanted.chunk_by(same_topic).flat_map(|run| {
        let topic = match &run[0].key.name {
            Some(name) => client.topic(&text(name), Action::Read),
            None => client.topic_by_id(run[0].key.id, Action::Read),
        };
        run.iter().map(move |one| partition(&topic, one.key.index))
    });
    resolved.collect()
}

/// Applies any change of the client's rights. Returns true if that affects one of these partitions.
fn update_resolved(client: &mut Client, partitions: &mut Resolved) -> bool {
    let Some(access) = client.access.as_mut().filter(|access| !access.is_current()) else {
        return false;
    };
    // A client whose login is no longer valid may read nothing, and is disconnected at its next
    // request.
    access.renew();
    let before = std::mem::replace(partitions, resolved(client));
    before != *partitions
}

/// Reads until `bytes_min` is reached, an error occurs or `wait` has passed.
async fn poll(
    client: &mut Client,
    options: &ReadOptions,
    bytes_min: usize,
    wait: Duration,
) -> Vec<PartitionRead> {
    let (mut resolved, deadline, mut watch) = (resolved(client), Instant::now() + wait, None);
    loop {
        let downloaded = client.door.history.reader().map(|it| it.changed());
        let query = query(client, options, &resolved);
        let (found, bytes) = read_all(client, &query).await;
        if update_resolved(client, &mut resolved) {
            continue;
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if bytes >= bytes_min || left.is_zero() || found.iter().any(|one| one.data.error_code != 0)
        {
            if client.consumer.session.id() != 0 {
                let ahead = &mut client.consumer.ahead;
                ahead.note_answer(&client.door, query, &found);
            }
            return found;
        }
        drop((found, query));
        client.answer.set(0);
        match &mut watch {
            // Start watching and read again, because a commit may have happened just before the
            // watch.
            None => {
                let partitions = Vec::from_iter(resolved.iter().flatten().copied());
                // A consumer that asks for more bytes prefers large answers to early ones.
                if bytes_min <= 1 {
                    let site = client.site().clone();
                    client.consumer.await_early_commits(&site, &partitions);
                }
                watch = Some(client.site().watch_partitions(partitions));
            }
            Some(watch) => match downloaded {
                Some(downloaded) => drop(within(left, or(watch.changed(), downloaded)).await),
                None => drop(within(left, watch.changed()).await),
            },
        }
        if bytes > 0 {
            // Pause, so that a result below `bytes_min` is not read again after every commit.
            smol::Timer::after(left.min(wait / 10)).await;
        }
    }
}

fn query(client: &Client, options: &ReadOptions, resolved: &Resolved) -> Query {
    let wanted = client.consumer.session.wanted.iter().zip(resolved);
    let positions = wanted.map(|(one, topic_partition)| Position {
        index: one.key.index,
        topic_partition: *topic_partition,
        offset: one.offset,
        bytes_max: one.bytes_max,
    });
    Query {
        options: *options,
        positions: positions.collect(),
    }
}

/// Reads all partitions of a query. Also returns the bytes that count towards `min_bytes`.
async fn read_all(client: &mut Client, query: &Query) -> (Vec<PartitionRead>, usize) {
    let read = match client.consumer.ahead.take(&client.door, query).await {
        Some(read) => read,
        None => query.read(&client.door).await,
    };
    if let Some(memory) = read.memory {
        client.answer = memory;
    }
    (read.found, read.counted_bytes)
}

/// Builds the response's topics by grouping adjacent partitions. An incremental fetch omits
/// partitions that have nothing new to report.
fn told(
    session: &mut FetchSession<Key>,
    found: Vec<PartitionRead>,
) -> (Vec<FetchableTopicResponse>, Batches) {
    let (mut responses, mut last, mut served) = (Vec::new(), None::<Key>, None);
    let mut all_batches = Vec::new();
    for (at, PartitionRead { data, batches }) in found.into_iter().enumerate() {
        let marks = [
            data.log_start_offset,
            data.last_stable_offset,
            data.high_watermark,
        ];
        let has_records = !batches.is_empty();
        served = has_records.then_some(at).or(served);
        if !session.tells(at, marks) && !has_records && data.error_code == 0 {
            continue;
        }
        let key = &session.wanted[at].key;
        if !last
            .replace(key.clone())
            .is_some_and(|last| last.has_same_topic(key))
        {
            responses.push(key.topic());
        }
        if let Some(topic) = responses.last_mut() {
            topic.partitions.push(data);
            all_batches.push(batches);
        }
    }
    session.served_up_to(served);
    (responses, all_batches)
}

impl Key {
    /// Returns a function that makes a topic's key for a partition index. All such keys share one
    /// copy of the name.
    fn of(name: Option<&KafkaString>, id: KafkaUuid) -> impl Fn(i32) -> Key + use<> {
        let (name, id) = (name.map(|name| Arc::<str>::from(name.as_str())), id.into());
        move |index| Key {
            name: name.clone(),
            id,
            index,
        }
    }

    /// Whether both keys belong to the same topic.
    fn has_same_topic(&self, other: &Key) -> bool {
        (&self.name, self.id) == (&other.name, other.id)
    }

    fn topic(&self) -> FetchableTopicResponse {
        FetchableTopicResponse {
            topic: text(self.name.as_deref().unwrap_or_default()),
            topic_id: self.id.into(),
            partitions: Vec::new(),
        }
    }
}
