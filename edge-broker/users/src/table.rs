//! A small table that every gateway of the site has: rows by name, kept in a topic of their own.
//!
//! The topic is internal: it is compacted, and goes to no door and not to central. The key of a
//! record is the name of a row, its value the row as JSON. So a table of devices holds this:
//!
//! ```text
//! press-7   {"key": "9f2c…", "allow": ["dev/press-7/#"], "added_ms": 1799000000000}
//! ```
//! Used for devices, users, groups and quotas.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use door::lock;
use edge_site::{
    AckLevel, AppendRequest, OnDamage, Piece, ReadError, Record, Site, Topic, TopicError,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Bytes of one read.
const READ_BYTES: usize = 1 << 20;

/// The rows, as far as the log was read.
pub struct Table<V> {
    site: Site,
    topic: &'static str,
    /// Never held while the log is read: thousands of devices ask at once.
    known: Mutex<Known<V>>,
    /// Makes the row that stands in for one that cannot be read; without it there is none.
    stand_in: Option<fn() -> V>,
}

/// All rows by name.
pub type Rows<V> = Arc<BTreeMap<String, Arc<V>>>;

struct Known<V> {
    rows: Rows<V>,
    /// The first offset that was not read.
    next: i64,
}

impl<V: Serialize + DeserializeOwned> Table<V> {
    /// The table in that topic. Reads nothing yet.
    pub fn new(site: Site, topic: &'static str) -> Table<V> {
        let rows = Rows::default();
        Table {
            site,
            topic,
            known: Mutex::new(Known { rows, next: 0 }),
            stand_in: None,
        }
    }

    /// Sets a stand-in for rows that cannot be read, in a table where a missing row would grant
    /// rights.
    pub(crate) fn with_stand_in(mut self, stand_in: fn() -> V) -> Table<V> {
        self.stand_in = Some(stand_in);
        self
    }

    /// All rows, as the log has them now. Usually this checks only one number.
    pub async fn all(&self) -> Result<Rows<V>, ReadError> {
        self.refresh().await?;
        Ok(lock(&self.known).rows.clone())
    }

    /// One row.
    pub async fn get(&self, name: &str) -> Result<Option<Arc<V>>, ReadError> {
        self.refresh().await?;
        Ok(lock(&self.known).rows.get(name).cloned())
    }

    /// Adds a row or replaces it; stored when it returns.
    pub async fn set(&self, name: &str, row: &V) -> Result<(), TopicError> {
        let value = serde_json::to_vec(row).unwrap_or_default();
        self.store(name, Some(value.into())).await
    }

    /// Takes a row out; stored when it returns.
    pub async fn remove(&self, name: &str) -> Result<(), TopicError> {
        self.store(name, None).await
    }

    async fn store(&self, name: &str, value: Option<Bytes>) -> Result<(), TopicError> {
        let topic = self.site.ensure_topic(self.topic).await?;
        let record = Record {
            timestamp_ms: door::wall_ms(),
            key: Some(Bytes::copy_from_slice(name.as_bytes())),
            value,
            headers: Vec::new(),
        };
        let items = vec![(topic.partition(0), record)];
        let request = AppendRequest::records(items, AckLevel::Disk);
        self.site.append(request).await?.await?;
        Ok(())
    }

    /// Reads what came since the last time.
    async fn refresh(&self) -> Result<(), ReadError> {
        let Some(topic) = self.site.topics().get(self.topic).cloned() else {
            return Ok(());
        };
        loop {
            let (from, end) = (lock(&self.known).next, self.end(&topic));
            if from >= end {
                return Ok(());
            }
            // A row that is passed over may have taken rights away.
            let reader = self
                .site
                .partition_reader(topic.partition(0), OnDamage::Fail);
            let read = reader.uncommitted().read(from..end, READ_BYTES).await;
            let mut known = lock(&self.known);
            // Somebody else may have been faster.
            if known.next == from {
                self.take(&mut known, &read?);
            }
        }
    }

    fn end(&self, topic: &Topic) -> i64 {
        let marks = self.site.marks(topic.partition(0));
        marks.map_or(0, |marks| marks.committed_end)
    }

    fn take(&self, known: &mut Known<V>, piece: &Piece) {
        // A reader that was given the rows keeps them as they were.
        let (topic, rows) = (self.topic, Arc::make_mut(&mut known.rows));
        piece.each_record(&mut |record| {
            let Some(name) = record.key.and_then(|key| std::str::from_utf8(key).ok()) else {
                return;
            };
            match record.value.map(serde_json::from_slice::<V>) {
                Some(Ok(row)) => drop(rows.insert(name.to_owned(), Arc::new(row))),
                Some(Err(error)) => {
                    // It may take rights away, so those of before do not go on.
                    log::warn!("{name} of {topic} cannot be read and does not count: {error}");
                    match self.stand_in {
                        Some(stand_in) => rows.insert(name.to_owned(), Arc::new(stand_in())),
                        None => rows.remove(name),
                    };
                }
                None => drop(rows.remove(name)),
            }
        });
        known.next = piece.offsets.end;
    }
}
