//! Stores the state of rules as records in an internal compacted topic.
//!
//! The key of a record is the name of a table, a slash, and the hash of the message's key.

use std::collections::{BTreeMap, HashMap};
use std::mem::take;
use std::sync::Arc;

use edge_site::{OnDamage, ReadError, Record, RecordView, Site, Topic, TopicError, TopicPartition};

use crate::engine::{Engine, KeyHash, Step};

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

fn record(table: &str, key: KeyHash, state: Option<Vec<u8>>, timestamp_ms: i64) -> Record {
    Record {
        timestamp_ms,
        key: Some([table.as_bytes(), b"/", &key].concat().into()),
        value: state.map(Into::into),
        headers: Vec::new(),
    }
}

/// The names of one rule's tables. They are part of the stored format.
pub struct Tables {
    /// The states of a deadband or of windows.
    pub states: String,
    pub timers: String,
    pub lists: String,
    pub births: String,
}

impl Tables {
    /// `id` differs for a rule that was forgotten and added again.
    pub fn new(rule: &str, id: u64, engine: &mut Engine) -> Tables {
        let own = format!("{rule}/{id:x}");
        let states = match engine.windows() {
            Some(windows) if windows.is_by_key() => format!("{own}/key"),
            Some(_) => own.clone(),
            None => rule.to_owned(),
        };
        Tables {
            timers: format!("{states}/timer"),
            states,
            lists: format!("{own}/list"),
            births: format!("{own}/birth"),
        }
    }

    /// Loads all tables into an engine.
    pub async fn load(
        &self,
        site: &Site,
        tp: TopicPartition,
        engine: &mut Engine,
    ) -> Result<(), ReadError> {
        let mut births = HashMap::new();
        let mut visit = |table: &[u8], key: KeyHash, record: &RecordView<'_>| {
            let (value, stored_ms) = (record.value, record.timestamp_ms);
            if table == self.states.as_bytes() {
                engine.handle_stored(key, value);
            } else if table == self.timers.as_bytes() {
                engine
                    .timers()
                    .into_iter()
                    .for_each(|it| it.restore(key, value, stored_ms));
            } else if table == self.lists.as_bytes() {
                engine.restore_list(value.unwrap_or_default());
            } else if table == self.births.as_bytes() {
                births.insert(key, value.map(|birth| (birth.to_vec(), stored_ms)));
            }
        };
        each_record(site, tp, &mut visit).await?;
        engine.restore_births(births.into_values().flatten());
        Ok(())
    }

    /// Takes the changes of state out of a step, as records.
    pub fn records(&self, step: &mut Step, now_ms: i64) -> Vec<Record> {
        let progress = |(partition, progress): (&u32, _)| {
            (
                u128::from(*partition).to_le_bytes(),
                postcard::to_vec(progress).ok(),
            )
        };
        let changes = [
            (&self.states, take(&mut step.states)),
            (&self.timers, take(&mut step.timers)),
            (&self.lists, step.lists.iter().map(progress).collect()),
            (&self.births, take(&mut step.births)),
        ];
        let mut records = Vec::new();
        for (table, states) in changes {
            records.extend(
                states
                    .into_iter()
                    .map(|(key, it)| record(table, key, it, now_ms)),
            );
        }
        records
    }
}

type Visit<'v> = &'v mut (dyn FnMut(&[u8], KeyHash, &RecordView<'_>) + Send);

/// Calls `visit` with the table and the key of each record.
async fn each_record(site: &Site, tp: TopicPartition, visit: Visit<'_>) -> Result<(), ReadError> {
    let marks = site.marks(tp).ok_or(ReadError::UnknownTopic)?;
    let mut from = marks.start;
    let reader = site.partition_reader(tp, OnDamage::AwaitCopy);
    while from < marks.committed_end {
        let piece = reader
            .read(from..marks.committed_end, READ_BYTES_MAX)
            .await?;
        piece.each_record(&mut |record| {
            if let Some((name, key)) = record.key.and_then(<[u8]>::split_last_chunk)
                && let Some(table) = name.strip_suffix(b"/")
            {
                visit(table, *key, &record);
            }
        });
        from = piece.offsets.end;
        smol::future::yield_now().await;
    }
    Ok(())
}
