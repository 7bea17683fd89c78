//! Keys that a compacted topic of the site has: for these the old log has nothing to say.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use edge_site::{ReadError, RecordView, Site, Topic, Unpacked};

use super::{READ_BYTES, failure};
use crate::failure::Failure;

/// Hashes of the keys, eight bytes each.
#[derive(Default)]
pub struct Keys {
    known: HashSet<u64>,
    /// By partition, the first offset that was not read.
    next: Vec<i64>,
}

impl Keys {
    /// Whether the site lacks this key. A deletion of one that it lacks means nothing.
    pub fn wants(&self, record: &RecordView<'_>) -> bool {
        let lacks = |key: &[u8]| !self.known.contains(&hash(key));
        record.value.is_some() && record.key.is_some_and(lacks)
    }

    /// Reads what came to the topic since the last time.
    pub async fn follow(&mut self, site: &Site, topic: &Topic) -> Result<(), Failure> {
        self.next.resize(topic.partitions as usize, 0);
        for (number, next) in (0..).zip(&mut self.next) {
            let tp = topic.partition(number);
            while let Some(marks) = site.marks(tp).filter(|marks| *next < marks.stable_end) {
                *next = marks.start.max(*next);
                let committed = site.committed(tp, *next);
                let mut batches = match site.read(tp, *next, READ_BYTES).await {
                    Ok(batches) => batches,
                    // Retention was faster.
                    Err(ReadError::OffsetOutOfRange { .. }) => continue,
                    Err(error) => return Err(failure(error.to_string())),
                };
                let behind = committed.sift(&mut batches);
                for batch in &batches {
                    let unpacked = Unpacked::new(batch, *next);
                    let records = unpacked.records().filter_map(|(_, record)| record.ok());
                    let keys = records.filter_map(|record| record.key.map(hash));
                    self.known.extend(keys);
                }
                *next = behind.unwrap_or(marks.stable_end);
            }
        }
        Ok(())
    }
}

fn hash(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}
