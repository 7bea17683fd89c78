//! Reads the log as it was at one index, while appends, retention and compaction go on.
//!
//! ```text
//! Reader::snapshot ─▶ is_in_force? ─▶ the caller takes its state ─▶ select ─▶ next_frame …
//! ```
//! Nothing is copied. The store leaves alone the slices that are still to be read, unless it runs
//! out of space. The snapshot then fails with `Overtaken`, rather than silently omitting records.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};

use super::Reader;
use crate::hold::{Frames, Hold, lock};
use crate::{Disk, Entry, PartitionSpan, ReadError, TopicPartition};

type Starts = BTreeMap<TopicPartition, i64>;

/// Why a snapshot could not return its next frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// Records of this partition were removed before they were read. The snapshot is over.
    #[error("records were removed before they were read")]
    Overtaken(TopicPartition),
    /// A frame or a whole slice cannot be read. The next call goes on after it.
    #[error("{0}")]
    Unreadable(ReadError),
}

/// The frames of a log up to one index, without control entries and dead batches. Calls block on
/// the disk. The store keeps the frames until they are read, or until this is dropped.
pub struct Snapshot {
    log: Box<dyn Log>,
    hold: Arc<Mutex<Hold>>,
    starts: Starts,
    /// The indexes still to be read in the first held range. `None` until that range has been
    /// listed.
    listed: Option<VecDeque<u64>>,
}

/// A `Reader` with its disk type erased.
trait Log: Send {
    /// Returns the index ranges, up to `last_index`, of the slices with wanted batches, and the
    /// total size of those batches.
    fn ranges(&self, last_index: u64, starts: &Starts) -> (Frames, u64);
    /// The frames in a range that have wanted batches.
    fn list(&self, range: &RangeInclusive<u64>, starts: &Starts) -> Result<Vec<u64>, ReadError>;
    fn frame(&self, index: u64, starts: &Starts) -> Result<Option<Entry>, ReadError>;
}

impl<D: Disk> Reader<D> {
    /// Begins a snapshot, which holds the whole log until [`Snapshot::select`] is called.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            log: Box::new(self.clone()),
            hold: self.shared.holds.add(),
            starts: Starts::new(),
            listed: None,
        }
    }

    fn list_once(
        &self,
        range: &RangeInclusive<u64>,
        starts: &Starts,
    ) -> Result<Vec<u64>, ReadError> {
        let tail = self.shared.tail_from(*range.start());
        let mut found: BTreeSet<u64> = tail.iter().map(|entry| entry.index).collect();
        let mut from = *range.start();
        while from <= *range.end() {
            let lookup = self.shared.catalog().lookup_frame(from);
            let Some(lookup) = lookup.filter(|it| it.first_index <= *range.end()) else {
                break;
            };
            self.with_index(&lookup, |index, void_from| {
                for (partition, start) in starts {
                    let batches = index.batches_from(*partition, *start, void_from).iter();
                    found.extend(batches.map(|batch| index.frames[batch.frame as usize].index));
                }
            })?;
            from = lookup.last_index + 1;
        }
        Ok(found.range(range.clone()).copied().collect())
    }
}

impl<D: Disk> Log for Reader<D> {
    fn ranges(&self, last_index: u64, starts: &Starts) -> (Frames, u64) {
        let is_wanted = |span: &&PartitionSpan| {
            let start = starts.get(&span.partition);
            start.is_some_and(|start| span.next_offset > *start)
        };
        let slices = self.shared.catalog().infos(|_| false);
        let slices = slices.iter().map(|slice| {
            let wanted = slice.partitions.iter().filter(is_wanted);
            let bytes: u64 = wanted.map(|span| span.bytes).sum();
            (slice.first_index, slice.last_index, bytes)
        });
        let tail = self.shared.tail_from(0).into_iter();
        let tail = tail.map(|entry| (entry.index, entry.index, entry.data.len() as u64));
        let mut all: Vec<_> = slices.chain(tail).filter(|it| it.2 > 0).collect();
        all.sort_unstable();
        let (mut frames, mut next, mut all_bytes) = (Frames::new(), 0, 0);
        for (first, last, bytes) in all {
            let range = first.max(next)..=last.min(last_index);
            if !range.is_empty() {
                (next, all_bytes) = (range.end() + 1, all_bytes + bytes);
                frames.push_back(range);
            }
        }
        (frames, all_bytes)
    }

    fn list(&self, range: &RangeInclusive<u64>, starts: &Starts) -> Result<Vec<u64>, ReadError> {
        self.attempt(|| self.list_once(range, starts))
    }

    fn frame(&self, index: u64, starts: &Starts) -> Result<Option<Entry>, ReadError> {
        let mut left = self.frames_alive(index, index + 1, 0, starts)?;
        Ok(left.entries.pop())
    }
}

impl Snapshot {
    /// Whether the store is protecting the snapshot's frames yet. Its upkeep starts to do so once
    /// no slice is being rewritten or removed for space. If the caller captures its state earlier,
    /// the snapshot may be overtaken at once.
    pub fn is_in_force(&self) -> bool {
        lock(&self.hold).is_in_force
    }

    /// Selects the frames up to `last_index`, and within them the batches from the offsets in
    /// `starts` on. Partitions without a start are left out. Returns the approximate size of these
    /// batches.
    pub fn select(&mut self, last_index: u64, starts: BTreeMap<TopicPartition, i64>) -> u64 {
        let (frames, bytes) = self.log.ranges(last_index, &starts);
        let mut hold = lock(&self.hold);
        // Put the hold into force, in case the caller has not waited for that. Otherwise the store
        // would later do so, and clear the removals noted until then.
        (hold.frames, hold.is_in_force) = (frames, true);
        (self.starts, self.listed) = (starts, None);
        bytes
    }

    /// The next frame that has a chosen batch; none at the end.
    pub fn next_frame(&mut self) -> Result<Option<Entry>, SnapshotError> {
        let read = self.read();
        // A removal is noted before it is made, so a read that has missed a record finds it here.
        let hold = lock(&self.hold);
        let mut removed = hold.removed.iter();
        match removed.find(|partition| self.starts.contains_key(partition)) {
            Some(partition) => Err(SnapshotError::Overtaken(*partition)),
            None => read.map_err(SnapshotError::Unreadable),
        }
    }

    fn read(&mut self) -> Result<Option<Entry>, ReadError> {
        loop {
            match self.listed.as_mut().map(VecDeque::pop_front) {
                Some(Some(index)) => {
                    if let Some(entry) = self.log.frame(index, &self.starts)? {
                        return Ok(Some(entry));
                    }
                }
                Some(None) => {
                    lock(&self.hold).frames.pop_front();
                    self.listed = None;
                }
                None => {
                    let first = lock(&self.hold).frames.front().cloned();
                    let Some(range) = first.filter(|_| !self.starts.is_empty()) else {
                        return Ok(None);
                    };
                    // After an error the range counts as read.
                    self.listed = Some(VecDeque::new());
                    self.listed = Some(self.log.list(&range, &self.starts)?.into());
                }
            }
        }
    }
}
