//! The index of the objects in all archives. It is stored in an internal compacted topic and cached
//! in memory.
//!
//! The cache catches up with the topic on demand. So the index needs no background task, and a
//! gateway without an archive never creates the topic.

mod rows;

use std::sync::Arc;
use std::time::Duration;

use base::background::BoxFuture;
use edge_site::{
    AckLevel, AppendRequest, LossCause, OnDamage, ReadError, Record, Site, Topic, TopicPartition,
};
use smol::lock::{Mutex, MutexGuard};

pub(crate) use self::rows::{Entry, Located, Row, Rows};
use super::name::Name;

const TOPIC: &str = "_edge_archive";
const READ_BYTES_MAX: usize = 64 << 10;
const ENTRIES_PER_APPEND: usize = 1000;
/// Appends need a timeout, because a full log may block them until an uplink's cursor has advanced.
const APPEND_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Index {
    site: Site,
    rows: Mutex<Rows>,
}

impl Index {
    pub fn new(site: Site) -> Index {
        let rows = Mutex::default();
        Index { site, rows }
    }

    pub fn site(&self) -> &Site {
        &self.site
    }

    /// Returns the index's topic, which is created if there is none.
    pub async fn topic(&self) -> Result<Arc<Topic>, String> {
        let topic = base::within(APPEND_TIMEOUT, self.site.ensure_topic(TOPIC)).await;
        topic
            .ok_or_else(timed_out)?
            .map_err(|error| error.to_string())
    }

    /// Locks the rows and updates them with all entries committed on this gateway.
    pub fn rows(&self) -> BoxFuture<'_, Result<MutexGuard<'_, Rows>, String>> {
        Box::pin(async {
            let mut rows = self.rows.lock().await;
            if let Some(tp) = self.site.topics().get(TOPIC).map(|it| it.partition(0)) {
                let read = self.read(tp, &mut rows).await;
                read.map_err(|error| format!("{TOPIC} cannot be read: {error}"))?;
            }
            Ok(rows)
        })
    }

    async fn read(&self, tp: TopicPartition, rows: &mut Rows) -> Result<(), ReadError> {
        let end = self.site.marks(tp).map_or(0, |marks| marks.committed_end);
        let reader = self.site.partition_reader(tp, OnDamage::AwaitCopy);
        while rows.read_to < end {
            let piece = reader.read(rows.read_to..end, READ_BYTES_MAX).await?;
            piece
                .each_record(&mut |it| rows.apply(it.offset, it.key.unwrap_or_default(), it.value));
            rows.read_to = piece.offsets.end.max(rows.read_to + 1);
            smol::future::yield_now().await;
        }
        Ok(())
    }

    /// Commits entries.
    pub fn write(&self, entries: Vec<Entry>) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let tp = self.topic().await?.partition(0);
            for chunk in entries.chunks(ENTRIES_PER_APPEND) {
                let record = |entry: &Entry| Record {
                    timestamp_ms: base::wall_ms(),
                    key: Some(entry.key.clone().into()),
                    value: entry.value.clone().map(Into::into),
                    headers: Vec::new(),
                };
                let records = chunk.iter().map(|entry| (tp, record(entry))).collect();
                let mut request = AppendRequest::records(records, AckLevel::Disk);
                request.in_log = true;
                let appended = async { self.site.append(request).await?.await };
                let appended = base::within(APPEND_TIMEOUT, appended).await;
                appended
                    .ok_or_else(timed_out)?
                    .map_err(|it| it.to_string())?;
            }
            Ok(())
        })
    }

    /// Adds objects to their rows, and periodically removes obsolete rows.
    pub async fn add(&self, uplink: &str, store: u64, names: &[Name]) -> Result<(), String> {
        let mut rows = self.rows().await?;
        let mut entries = rows.entries_to_add(uplink, store, names);
        let (obsolete, expired) = rows.tidy(&self.site.topics());
        drop(rows);
        entries.extend(obsolete);
        self.write(entries).await?;
        for (uplink, tp, offsets) in expired {
            if self.is_served(&uplink).await {
                self.count_unread(tp, offsets).await;
            }
        }
        Ok(())
    }

    /// Whether the uplink's archive serves reads to consumers.
    async fn is_served(&self, uplink: &str) -> bool {
        let (uplink, plan_key) = (uplink.to_owned(), edge_site::PartitionPlan::OF_CURSOR);
        let has_plan = (self.site).ask(move |state| state.cursor_plan(&uplink, plan_key).is_some());
        has_plan.await.unwrap_or(false)
    }

    /// Records offsets that are no longer served as lost, for each consumer group that has yet to
    /// read them.
    pub async fn count_unread(&self, tp: TopicPartition, offsets: std::ops::Range<i64>) {
        let count = (self.site).ask(move |state| state.unread_in_archive(tp, offsets));
        let count = count.await.unwrap_or(0);
        (self.site).count_dropped(LossCause::RemovedUnread, Some(tp.topic), count);
    }

    /// Asks the leader to write all of an uplink's pending records.
    pub async fn request_flush(&self, uplink: &str) -> Result<(), String> {
        self.write(vec![Entry::flush(uplink)]).await
    }
}

/// The error message for a write that timed out.
fn timed_out() -> String {
    "the log takes no writes, or the site has no leader".into()
}
