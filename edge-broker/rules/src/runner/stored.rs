//! Stores the state of deadbands, windows and timers as records in an internal compacted topic.
//!
//! The key of a record is the name of the rule, a slash, and the hash of the message's key. Timers
//! have `/timer` after the name.

use std::collections::BTreeMap;
use std::sync::Arc;

use edge_site::{OnDamage, ReadError, Record, RecordView, Site, Topic, TopicError, TopicPartition};

use crate::engine::KeyHash;

const TOPIC: &str = "_edge_rules";

/// The state of a key expires after 30 days without an update. This also cleans up after removed
/// rules.
const SETTINGS: [(&str, &str); 2] = [
    ("cleanup.policy", "compact,delete"),
    ("retention.ms", "2592000000"),
];

const READ_BYTES_MAX: usize = 256 << 10;

pub async fn topic(site: &Site) -> Result<Arc<Topic>, TopicError> {
    let settings = SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    site.ensure_topic_with(TOPIC, &BTreeMap::from(settings))
        .await
}

pub fn record(rule: &str, key: KeyHash, state: Option<Vec<u8>>, timestamp_ms: i64) -> Record {
    Record {
        timestamp_ms,
        key: Some([rule.as_bytes(), b"/", &key].concat().into()),
        value: state.map(Into::into),
        headers: Vec::new(),
    }
}

/// The name under which the pending outputs of a rule are stored.
pub fn timers_of(rule: &str) -> String {
    format!("{rule}/timer")
}

/// Calls `visit` with each state record stored under the name `rule`.
pub async fn load(
    site: &Site,
    tp: TopicPartition,
    rule: &str,
    visit: &mut (dyn FnMut(KeyHash, &RecordView<'_>) + Send),
) -> Result<(), ReadError> {
    let marks = site.marks(tp).ok_or(ReadError::UnknownTopic)?;
    let (mut from, prefix) = (marks.start, format!("{rule}/"));
    let reader = site.partition_reader(tp, OnDamage::AwaitCopy);
    while from < marks.committed_end {
        let piece = reader
            .read(from..marks.committed_end, READ_BYTES_MAX)
            .await?;
        piece.each_record(&mut |record| {
            let hash = record.key.and_then(|it| it.strip_prefix(prefix.as_bytes()));
            if let Some(key) = hash.and_then(|it| it.try_into().ok()) {
                visit(key, &record);
            }
        });
        from = piece.offsets.end;
        smol::future::yield_now().await;
    }
    Ok(())
}
