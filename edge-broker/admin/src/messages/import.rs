//! Imports the messages of a file exactly once.
//!
//! The CLI first sends the requirements of the whole file ([`Prepare`]), and then the messages in
//! parts ([`Store`]). Each part is a single append, which also records the number of its last
//! message in the log's table of writers. A second run therefore resumes where the first one
//! stopped. The messages are stored like a Kafka client's batches, so readers do not trust their
//! headers.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::background;
use edge_site::state::{Writer, Written};
use edge_site::{
    AckLevel, AppendRequest, Change, RecordBatch, Site, Topic, TopicPartition, is_internal,
};
use host::table::counted;
use kafka_wire::{
    BatchBuilder, ClientMarks, CopyVerdict, TopicRules, are_valid_parts, key_and_value,
    partition_for_key, record_bytes,
};
use routes::raised_limit;
use serde::{Deserialize, Serialize};

use crate::App;
use crate::commands::{no_such_topic, raise_limit, refuse_append, refuse_topic};
use crate::http::Refused;

/// Largest batch of several messages.
const BATCH_BYTES_MAX: usize = 128 << 10;

/// Ensures that only one part is stored at a time, so that two imports of the same file cannot both
/// store it.
static STORE_LOCK: smol::lock::Mutex<()> = smol::lock::Mutex::new(());

/// A request to check that a file can be imported, and to create its topics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepare {
    /// A hash of all messages in the file.
    pub digest: u64,
    /// The requirements, by topic name.
    pub topics: BTreeMap<String, Needs>,
    /// Whether the messages are marked as history, which no subscriber gets.
    #[serde(default)]
    pub is_history: bool,
    /// Only check, without creating topics.
    pub dry_run: bool,
}

/// What the messages require of one topic. Each value comes with a line number for error messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Needs {
    /// The size of the largest message.
    pub largest: (usize, u64),
    /// The highest partition number that must be preserved.
    pub partition: (u32, u64),
    /// The first line without a key.
    pub keyless: Option<u64>,
}

/// The answer to [`Prepare`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepared {
    /// Identifies the import of this file into these topics. It changes if a topic is deleted and
    /// recreated.
    pub id: u64,
    /// The number of messages that earlier runs have stored.
    pub stored: u64,
    /// The topics that did not exist.
    pub created: Vec<String>,
}

/// The start of a request to store a part. It is in postcard, and its [`Incoming`] messages follow:
/// less than a megabyte of them, or a single one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Store {
    /// The id from [`Prepared`].
    pub id: u64,
    /// The number of messages that were stored before this part.
    pub stored: u64,
    /// Whether messages keep their original partitions instead of being partitioned by key.
    pub keep_partitions: bool,
    /// The number of messages at the start of the part that an earlier run has stored.
    pub skipped: u64,
}

impl Store {
    /// The body of the request.
    pub fn with(&self, messages: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        append(&mut body, self);
        body.extend_from_slice(messages);
        body
    }
}

/// A message of a file.
#[derive(Debug, Deserialize)]
pub struct Incoming<'a> {
    /// The topic of the log.
    pub topic: &'a str,
    /// Its partition in the file.
    pub partition: u32,
    /// Its time.
    pub timestamp_ms: i64,
    /// Its key, value and headers, as `RecordParts::put` writes them.
    pub parts: &'a [u8],
}

impl Incoming<'_> {
    /// Appends it to the messages of a part.
    pub fn put(&self, messages: &mut Vec<u8>) {
        // postcard would copy the parts byte by byte.
        append(
            messages,
            &(
                self.topic,
                self.partition,
                self.timestamp_ms,
                self.parts.len(),
            ),
        );
        messages.extend_from_slice(self.parts);
    }
}

fn append(to: &mut Vec<u8>, value: &impl Serialize) {
    // Serialising these plain types cannot fail.
    let _ = postcard::to_extend(value, to);
}

fn take<'a, T: Deserialize<'a>>(from: &mut &'a [u8]) -> Result<T, Refused> {
    let (value, rest) = postcard::take_from_bytes(from).map_err(|_| not_understood())?;
    *from = rest;
    Ok(value)
}

fn not_understood() -> Refused {
    Refused::bad_request("the messages are not understood")
        .fix("command and gateway should be of one version: edge-broker --version")
}

/// Checks that the topics take all messages of the file, and creates those that are missing.
pub(crate) async fn prepare(app: &App, file: Prepare) -> Result<Prepared, Refused> {
    if file.is_history {
        check_gateways(&app.site).await?;
    }
    let (table, mut id, mut created) = (app.site.topics(), file.digest, Vec::new());
    let packet_bytes_max = app.broker.packet_bytes_max();
    let mut include = |topic: &Topic, needs| {
        id ^= topic.id.as_u64_pair().1;
        check(topic, needs, packet_bytes_max)
    };
    for (name, needs) in &file.topics {
        match table.get(name) {
            _ if is_internal(name) => return Err(refuse_internal(name)),
            Some(topic) => include(topic, needs)?,
            None => created.push(name.clone()),
        }
    }
    for name in created.iter().filter(|_| !file.dry_run) {
        let settings = app.broker.route_settings(name).unwrap_or_default();
        let made = app.site.ensure_topic_with(name, &settings).await;
        let create = format!("create the topic first: edge-broker topic create {name}");
        let topic = made.map_err(|error| refuse_topic(app, error).fix(create))?;
        include(&topic, &file.topics[name])?;
    }
    for (name, needs) in file.topics.iter().filter(|_| !file.dry_run) {
        if let Some(topic) = app.site.topics().get(name) {
            raise_limit(app, topic, needs.largest.0).await?;
        }
    }
    let stored = match file.dry_run && !created.is_empty() {
        true => 0,
        false => stored(&app.site, id).await?,
    };
    Ok(Prepared {
        id,
        stored,
        created,
    })
}

/// Refuses history as long as a gateway of the site may publish it, or may go back to a version
/// that does.
async fn check_gateways(site: &Site) -> Result<(), Refused> {
    if site.knows_marks().await {
        return Ok(());
    }
    let refused = match site.marks_wait_ms().await {
        Some(wait_ms) => {
            let text = "for an hour after its update, this site can go back to a version before \
                        0.9, which would publish the messages";
            let wait = counted(wait_ms.div_ceil(60_000).max(1), "minute");
            Refused::conflict(text).fix(format!("wait {wait}, and run this again"))
        }
        None => {
            let text = "a gateway of this site may run a version before 0.9, which would publish \
                        the messages";
            Refused::conflict(text).fix("update and start all gateways, and import an hour later")
        }
    };
    Err(refused.fix("or let subscribers and devices get the messages: --publish"))
}

fn refuse_internal(name: &str) -> Refused {
    Refused::conflict(format!("only the gateway writes to this topic: {name}"))
        .fix("store the messages in another one: --topic NAME")
}

fn check(topic: &Topic, needs: &Needs, packet_bytes_max: usize) -> Result<(), Refused> {
    let (name, bytes_max) = (&topic.name, topic.config.max_message_bytes as usize);
    let refused = |line, text| Refused::bad_request(format!("line {line}, {text}"));
    if let (bytes, line) = needs.largest
        && bytes > bytes_max
        && raised_limit(&topic.config, bytes, packet_bytes_max).is_none()
    {
        let text = format!("value: {name} takes messages up to {bytes_max} bytes, not {bytes}");
        let fix = format!("edge-broker topic set {name} max.message.bytes={bytes}");
        return Err(refused(line, text).fix(fix));
    }
    if let (partition, line) = needs.partition
        && partition >= topic.partitions
    {
        let text = format!("partition: {name} has no partition {partition}");
        let fix = "leave --keep-partitions out, or name a topic with more partitions by --topic";
        return Err(refused(line, text).fix(fix));
    }
    match needs.keyless {
        Some(line) if topic.config.cleanup_policy.compacts() => {
            let text = format!("key: {name} is compacted, so every message needs a key");
            Err(refused(line, text).fix("give it a key, or name another topic by --topic"))
        }
        _ => Ok(()),
    }
}

/// The name of an import in the table of writers. There are only 256 such names, and the table
/// holds four imports under each, so imports cannot evict the entries of devices.
fn writer_name(id: u64) -> String {
    format!("import {}", id >> 56)
}

async fn stored(site: &Site, id: u64) -> Result<u64, Refused> {
    let writer = Writer::Device(writer_name(id), id);
    let next = site.ask(move |state| state.writers.get(&writer).map_or(0, Written::next));
    Ok(next.await.map_err(Refused::unavailable)?.cast_unsigned())
}

/// Atomically stores the messages of the [`Store`] in `body`. Returns the total stored so far.
pub(crate) async fn store(site: &Site, body: Vec<u8>) -> Result<u64, Refused> {
    let (_guard, handle) = (STORE_LOCK.lock().await, site.clone());
    // Batching takes milliseconds, which is too long to block the executor.
    let packed = background::unblock(move || {
        let mut messages = &body[..];
        let part: Store = take(&mut messages)?;
        let batches = batches(&handle, &part, messages)?;
        let count: u32 = batches.iter().map(|(_, batch)| batch.record_count()).sum();
        Ok::<_, Refused>((part.id, part.stored, count, batches))
    });
    let (id, before, count, mut batches) = packed.await?;
    if site.knows_marks().await {
        // Whether they are published is up to `--publish`, also in another topic than their own.
        // A copy that was withheld in its log says so in a header.
        let marks = ClientMarks {
            verdict: CopyVerdict::Published,
            rules: TopicRules::LastHeader,
        };
        let judged = |(tp, batch): (_, RecordBatch)| (tp, batch.with_marks(marks));
        batches = batches.into_iter().map(judged).collect();
    }
    if stored(site, id).await? != before {
        return Err(Refused::conflict("another import of this file is running"));
    }
    let after = before + u64::from(count);
    let Some(&(tp, _)) = batches.first() else {
        return Ok(after);
    };
    let mark = Change::numbered((0, tp), (&writer_name(id), id), after.cast_signed() - 1);
    let mut request = AppendRequest::batches(batches, AckLevel::Disk);
    request.changes.push(mark);
    let appended = async { site.append(request).await?.await };
    appended.await.map_err(|refused| refuse_append(&refused))?;
    Ok(after)
}

/// Builds the batches for a part, preserving the order of messages within each partition.
fn batches(
    site: &Site,
    part: &Store,
    mut messages: &[u8],
) -> Result<Vec<(TopicPartition, RecordBatch)>, Refused> {
    let (table, mut open, mut done) = (site.topics(), BTreeMap::new(), Vec::new());
    let compression = site.current_config().compression;
    for _ in 0..part.skipped {
        take::<Incoming<'_>>(&mut messages)?;
    }
    while !messages.is_empty() {
        let message: Incoming<'_> = take(&mut messages)?;
        let topic = table.get(message.topic).filter(|it| !it.is_internal());
        let topic: &Arc<Topic> = topic.ok_or_else(|| no_such_topic(site, message.topic))?;
        let parts = key_and_value(message.parts).filter(|_| are_valid_parts(message.parts));
        let [key, _] = parts.ok_or_else(not_understood)?;
        let tp = topic.partition(match key {
            Some(key) if !part.keep_partitions => partition_for_key(key, topic.partitions),
            _ => message.partition % topic.partitions,
        });
        let new = || BatchBuilder::new(compression);
        let builder = open.entry(tp).or_insert_with(new);
        let bytes_max = BATCH_BYTES_MAX.min(topic.config.max_message_bytes as usize);
        if !builder.is_empty()
            && builder.bytes_estimate() + record_bytes(message.parts.len()) > bytes_max
        {
            done.push((tp, builder.build(0, -1)));
        }
        builder.push_written(message.timestamp_ms, message.parts);
    }
    let rest = open.into_iter();
    done.extend(rest.map(|(tp, mut builder)| (tp, builder.build(0, -1))));
    Ok(done)
}
