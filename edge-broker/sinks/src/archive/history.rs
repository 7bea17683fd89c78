//! The handle through which the Kafka door reaches the records that only an archive has.

use std::sync::Arc;

use base::Live;
use edge_site::{Site, TopicPartition};

use super::index::{Entry, Index};
use super::reader::Reader;

/// The consumers' view of a gateway's archives. It survives configuration reloads.
pub struct History {
    pub(super) index: Arc<Index>,
    reader: Live<Option<Arc<Reader>>>,
}

impl History {
    /// Creates a handle with no archive serving reads yet.
    pub fn new(site: &Site) -> History {
        History {
            index: Arc::new(Index::new(site.clone())),
            reader: Live::default(),
        }
    }

    /// Sets the archive that serves reads.
    pub fn set_reader(&self, reader: Option<Arc<Reader>>) {
        self.reader.set(reader);
    }

    /// The archive that serves reads, if one does.
    pub fn reader(&self) -> Option<Arc<Reader>> {
        Option::clone(&self.reader.get())
    }

    /// Returns the first offset that consumers can read in a partition whose log begins at
    /// `log_start`.
    pub async fn start(&self, tp: TopicPartition, log_start: i64) -> Result<i64, String> {
        let Some(reader) = self.reader() else {
            return Ok(log_start);
        };
        let start = reader.start(tp).await?;
        Ok(start.map_or(log_start, |start| start.min(log_start)))
    }

    /// Hides the records below an offset from consumers in every archive, including archives that
    /// start serving reads later. The objects are not deleted.
    pub async fn delete_below(
        &self,
        tp: TopicPartition,
        below: i64,
        log_start: i64,
    ) -> Result<(), String> {
        let site = self.index.site();
        let config = site.current_config();
        let has_archive = config.uplinks.iter().any(|it| it.kind.is_archive());
        if !has_archive || below <= self.index.rows().await?.deleted(tp) {
            return Ok(());
        }
        let served = self.start(tp, log_start).await?..below.min(log_start);
        self.index.write(vec![Entry::deleted(tp, below)]).await?;
        self.index.count_unread(tp, served).await;
        Ok(())
    }
}
