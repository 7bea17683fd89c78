//! The states of deadbands, as records of a compacted topic of the gateway.
//!
//! The key of a record is the name of the rule, a slash, and the hash of the message's key.

use std::collections::BTreeMap;
use std::sync::Arc;

use edge_site::{OnDamage, ReadError, Record, Site, Topic, TopicError, TopicPartition};

use crate::engine::{Engine, KeyHash};

const TOPIC: &str = "_edge_rules";

/// The state of a key that has been silent for 30 days goes, and with it that of removed rules.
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

/// Gives an engine the states of its rule.
pub async fn load(
    site: &Site,
    tp: TopicPartition,
    rule: &str,
    engine: &mut Engine,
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
                engine.handle_stored(key, record.value);
            }
        });
        from = piece.offsets.end;
        smol::future::yield_now().await;
    }
    Ok(())
}
