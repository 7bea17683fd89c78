//! A small key-value table that is stored in a topic, and so is replicated to every gateway of the
//! site.
//!
//! The topic is internal and compacted, and is neither served to clients nor forwarded. A record's
//! key is the name of a row, and its value is the row as JSON. For example, the table of devices
//! holds:
//!
//! ```text
//! press-7   {"key": "9f2c…", "allow": ["dev/press-7/#"], "added_ms": 1799000000000}
//! ```
//! Used for devices, users, groups and quotas.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use base::lock;
use bytes::Bytes;
use edge_site::{
    AckLevel, AppendRequest, OnDamage, Piece, ReadError, Record, Site, Topic, TopicError,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The maximum number of bytes per read from the log.
const READ_BYTES: usize = 1 << 20;

/// A table, with an in-memory copy of the rows read from the log so far.
pub struct Table<V> {
    site: Site,
    topic: &'static str,
    /// The cached rows. The lock is never held during a read from the log, because thousands of
    /// devices may query the table at once.
    cache: Mutex<Cache<V>>,
    /// Creates the substitute for a row that cannot be parsed. If this is `None`, such a row is
    /// removed.
    stand_in: Option<fn() -> V>,
}

/// All rows by name.
pub type Rows<V> = Arc<BTreeMap<String, Arc<V>>>;

struct Cache<V> {
    rows: Rows<V>,
    /// The next offset to read.
    next: i64,
}

impl<V: Serialize + DeserializeOwned> Table<V> {
    /// Creates a table backed by `topic`. The rows are read on first use.
    pub fn new(site: Site, topic: &'static str) -> Table<V> {
        let rows = Rows::default();
        Table {
            site,
            topic,
            cache: Mutex::new(Cache { rows, next: 0 }),
            stand_in: None,
        }
    }

    /// Sets a stand-in for rows that cannot be read, in a table where a missing row would grant
    /// rights.
    pub(crate) fn with_stand_in(mut self, stand_in: fn() -> V) -> Table<V> {
        self.stand_in = Some(stand_in);
        self
    }

    /// Returns all current rows. If nothing has changed, this only compares one offset.
    pub async fn all(&self) -> Result<Rows<V>, ReadError> {
        self.refresh().await?;
        Ok(lock(&self.cache).rows.clone())
    }

    /// Returns the current row with the given name.
    pub async fn get(&self, name: &str) -> Result<Option<Arc<V>>, ReadError> {
        self.refresh().await?;
        Ok(lock(&self.cache).rows.get(name).cloned())
    }

    /// Inserts or replaces a row. The change is on disk when this returns.
    pub async fn set(&self, name: &str, row: &V) -> Result<(), TopicError> {
        let value = serde_json::to_vec(row).unwrap_or_default();
        self.store(name, Some(value.into())).await
    }

    /// Removes a row. The change is on disk when this returns.
    pub async fn remove(&self, name: &str) -> Result<(), TopicError> {
        self.store(name, None).await
    }

    async fn store(&self, name: &str, value: Option<Bytes>) -> Result<(), TopicError> {
        let topic = self.site.ensure_topic(self.topic).await?;
        let record = Record {
            timestamp_ms: base::wall_ms(),
            key: Some(Bytes::copy_from_slice(name.as_bytes())),
            value,
            headers: Vec::new(),
        };
        let items = vec![(topic.partition(0), record)];
        let request = AppendRequest::records(items, AckLevel::Disk);
        self.site.append(request).await?.await?;
        Ok(())
    }

    /// Reads the records committed since the last refresh.
    async fn refresh(&self) -> Result<(), ReadError> {
        let Some(topic) = self.site.topics().get(self.topic).cloned() else {
            return Ok(());
        };
        loop {
            let (from, end) = (lock(&self.cache).next, self.end(&topic));
            if from >= end {
                return Ok(());
            }
            // Fail on damage instead of skipping it, because the lost record may have revoked
            // rights.
            let reader = self
                .site
                .partition_reader(topic.partition(0), OnDamage::Fail);
            let read = reader.uncommitted().read(from..end, READ_BYTES).await;
            let mut cache = lock(&self.cache);
            // Another task may have applied these records in the meantime.
            if cache.next == from {
                self.apply(&mut cache, &read?);
            }
        }
    }

    fn end(&self, topic: &Topic) -> i64 {
        let marks = self.site.marks(topic.partition(0));
        marks.map_or(0, |marks| marks.committed_end)
    }

    fn apply(&self, cache: &mut Cache<V>, piece: &Piece) {
        // Copy on write, so that earlier callers of `all` keep their snapshot.
        let (topic, rows) = (self.topic, Arc::make_mut(&mut cache.rows));
        piece.each_record(&mut |record| {
            let Some(name) = record.key.and_then(|key| std::str::from_utf8(key).ok()) else {
                return;
            };
            match record.value.map(serde_json::from_slice::<V>) {
                Some(Ok(row)) => drop(rows.insert(name.to_owned(), Arc::new(row))),
                Some(Err(error)) => {
                    // The unreadable row may revoke rights, so the previous version must not stay
                    // in effect.
                    log::warn!("{name} of {topic} cannot be read, so it is ignored: {error}");
                    match self.stand_in {
                        Some(stand_in) => rows.insert(name.to_owned(), Arc::new(stand_in())),
                        None => rows.remove(name),
                    };
                }
                None => drop(rows.remove(name)),
            }
        });
        cache.next = piece.offsets.end;
    }
}
