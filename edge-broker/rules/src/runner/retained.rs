//! Stores a copy of the rules' last retained output for each MQTT topic, so that it can be sent
//! again to a remote broker that has lost its data.
//!
//! The output topic cannot serve this purpose, because retention deletes a value that has not
//! changed for days. The copies are appended separately, before the rule's step. A repeated step
//! just writes the same copies again, and a refused copy does not stop the rule.
//!
//! A rule can generate any number of MQTT topics, so the copies have a size limit.
//! `retention.bytes` is unsuitable for that: it also counts superseded copies, and a busy MQTT
//! topic would displace a quiet one.
//!
//! The limit is 16 MiB and 65,536 topics, or a quarter of the share of compacted topics if less.

mod rewrite;

use std::collections::{BTreeMap, HashSet};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::background;
use edge_site::{
    AckLevel, AppendRequest, Record, Site, Topic, TopicError, TopicPartition, record_bytes,
};
use routes::{RETAINED_OUTPUTS, raised_limit, retained_topic};
use smol::lock::Mutex;

/// The topic is rewritten beyond this size, or beyond half of the share of compacted topics.
const BYTES_MAX: u64 = 32 << 20;
/// The minimum size counted for a copy. This bounds the number of keys that a rewrite holds in
/// memory.
const COPY_BYTES_MIN: usize = 256;

type Failure = Box<dyn Error + Send + Sync>;

/// Writes the copies for all rules of a gateway.
#[derive(Default)]
pub struct Copies {
    /// The end offset and size in bytes of the topic, once it has been read. The lock blocks new
    /// copies during a rewrite, which would otherwise append older values after them.
    end_and_size: Mutex<Option<(i64, u64)>>,
}

impl Copies {
    /// Submits a copy of each retained message in `outputs`. Waits for the disk only if the topic
    /// may need a rewrite.
    pub async fn keep(&self, site: &Site, to: &Topic, outputs: &[(u32, Record)]) {
        let copies = copies(to, outputs);
        if !copies.is_empty()
            && let Err(failure) = Box::pin(self.store(site, copies)).await
        {
            report(Some(failure.to_string()));
        }
    }

    async fn store(&self, site: &Site, copies: Vec<Record>) -> Result<(), Failure> {
        let settings = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
        let topic = site.ensure_topic_with(RETAINED_OUTPUTS, &settings).await?;
        let bytes = largest_bytes(copies.iter());
        let tp = fit_topic(site, topic, bytes).await?.partition(0);
        let mut end_and_size = self.end_and_size.lock().await;
        // A higher end offset than expected means that another gateway was the leader in the
        // meantime.
        let end = site.marks(tp).unwrap_or_default().committed_end;
        *end_and_size = end_and_size.filter(|it| it.0 >= end).map(|(end, bytes)| {
            let added: u64 = copies
                .iter()
                .map(|it| counted_bytes(it.parts().bytes()))
                .sum();
            (end + copies.len() as i64, bytes + added)
        });
        let mut request = request(tp, copies);
        let bytes_max = bytes_max(site);
        let is_within_limit = end_and_size.is_some_and(|(_, bytes)| bytes <= bytes_max);
        request.relaxed = is_within_limit;
        let ticket = site.append(request).await?;
        if is_within_limit {
            let stored = async { report(ticket.await.err().map(|it| it.to_string())) };
            background::spawn(stored).detach();
        } else {
            ticket.await?;
            let bytes = rewrite::limit(site, tp, bytes_max).await?;
            *end_and_size = site.marks(tp).map(|it| (it.committed_end, bytes));
        }
        Ok(())
    }
}

/// Raises a topic's `max.message.bytes` to fit a record of `bytes`, unless a user has set it.
pub async fn fit_topic(
    site: &Site,
    topic: Arc<Topic>,
    bytes: usize,
) -> Result<Arc<Topic>, TopicError> {
    match raised_limit(&topic.config, bytes, bytes) {
        Some(setting) => site.alter_topic(&topic.name, None, &setting).await,
        None => Ok(topic),
    }
}

/// The `max.message.bytes` that a topic needs for these records.
pub fn largest_bytes<'r>(records: impl Iterator<Item = &'r Record>) -> usize {
    records
        .map(|it| record_bytes(it.parts().bytes()))
        .max()
        .unwrap_or(0)
}

fn bytes_max(site: &Site) -> u64 {
    let config = site.current_config();
    BYTES_MAX.min(config.store.bytes_max / 100 * config.compacted_percent_max / 2)
}

/// The size that a copy of `bytes` counts for against the limit.
fn counted_bytes(bytes: usize) -> u64 {
    bytes.max(COPY_BYTES_MIN) as u64
}

fn request(tp: TopicPartition, copies: Vec<Record>) -> AppendRequest {
    let items = copies.into_iter().map(|copy| (tp, copy));
    let mut request = AppendRequest::records(items.collect(), AckLevel::Disk);
    request.in_log = true;
    request
}

/// Builds a copy of the last retained output for each MQTT topic. An empty payload becomes a
/// tombstone.
fn copies(to: &Topic, outputs: &[(u32, Record)]) -> Vec<Record> {
    let mut seen = HashSet::new();
    let newest_first = outputs.iter().rev().filter_map(|(_, output)| {
        let topic = retained_topic(&output.headers).filter(|it| seen.insert(it.to_vec()))?;
        Some(Record {
            key: Some([to.name.as_bytes(), b"/", topic].concat().into()),
            value: output.value.clone().filter(|value| !value.is_empty()),
            ..output.clone()
        })
    });
    newest_first.collect()
}

/// Logs a failure, unless the previous attempt failed too. `None` reports a success.
fn report(failure: Option<String>) {
    static IS_FAILING: AtomicBool = AtomicBool::new(false);
    let was_failing = IS_FAILING.swap(failure.is_some(), Ordering::Relaxed);
    if let Some(why) = failure.filter(|_| !was_failing) {
        log::warn!(
            "a broker that loses its data may get outdated retained output of rules, because \
             {RETAINED_OUTPUTS} takes no message: {why}"
        );
    }
}
