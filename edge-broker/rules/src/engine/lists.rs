//! Lets the outputs of one list take several steps, and still be stored exactly once.
//!
//! ```text
//! step 1   elements 0 … 886, and the progress: 887 of the record at offset 41
//! step 2   elements 887 … 999, and the cursor's move to 42
//! ```
//! A rule that reads the record again skips the elements that are done. So does one that has
//! paused within a list, because too many of its steps waited for the log.

use std::collections::BTreeMap;
use std::hash::Hasher;

use edge_site::RecordView;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::Counts;

/// How far a rule has come in a list. It needs no removal, because it fits only one record. This
/// type is part of the stored format.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Progress {
    pub partition: u32,
    pub offset: i64,
    /// A hash of the payload, and of the settings that find the list in it.
    digest: u64,
    /// The number of elements that are done.
    pub done: usize,
}

impl Progress {
    pub fn at_start(partition: u32, record: &RecordView<'_>, settings: &str) -> Progress {
        let mut hasher = SipHasher13::new();
        hasher.write(settings.as_bytes());
        hasher.write(record.value.unwrap_or_default());
        Progress {
            partition,
            offset: record.offset,
            digest: hasher.finish(),
            done: 0,
        }
    }
}

/// The last list of each partition that was left unfinished, with its counts if those are known.
#[derive(Default)]
pub struct Lists(BTreeMap<u32, (Progress, Option<Counts>)>);

impl Lists {
    /// Loads a stored progress. They must be passed in log order.
    pub fn restore(&mut self, stored: &[u8]) {
        if let Ok(progress) = postcard::from_bytes::<Progress>(stored) {
            self.0.insert(progress.partition, (progress, None));
        }
    }

    pub fn pause(&mut self, progress: Progress, counts: Counts) {
        self.0.insert(progress.partition, (progress, Some(counts)));
    }

    /// Returns where a list goes on, if it was begun before.
    pub fn resume(&mut self, start: &Progress) -> Option<(Progress, Option<Counts>)> {
        let (known, _) = self.0.get(&start.partition)?;
        let is_same = (known.offset, known.digest) == (start.offset, start.digest);
        is_same.then(|| self.0.remove(&start.partition))?
    }
}
