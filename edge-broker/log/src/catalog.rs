//! The in-memory catalogue of the log: the slices in write order, and each partition's part of each
//! slice.
//!
//! It is small, because it holds only the summary of a sealed slice and not its index. The store
//! changes it under a lock that is held for microseconds. Readers look up locations under the lock,
//! and release it before they read the disk.

mod parts;
mod terms;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

pub use parts::Part;
use parts::{LiveBytes, grow_part, start_of};
pub use terms::join_terms;

use crate::pause::Pause;
use crate::report::packed_bytes;
use crate::slice_index::{FrameLocation, SliceIndex, Summary, note_frame};
use crate::{EntryKind, KeptBatches, PartitionSpan, SliceInfo, TopicPartition};

/// One slice.
#[derive(Debug)]
pub struct SliceEntry {
    pub number: u64,
    /// The slice's summary, updated as the slice is written. Its partitions are moved to
    /// [`Catalog`].
    pub summary: Summary,
    /// The slice's index, which is held in memory until the slice is sealed.
    pub live: Option<SliceIndex>,
    pub file_bytes: u64,
    /// The live and total size of the slice's batches.
    pub bytes: LiveBytes,
    /// Whether a write or sync to the slice has failed.
    pub poisoned: bool,
    /// Whether an earlier process left entries in the slice's journal. Such a slice is copied,
    /// because it is unknown which of those entries the engine has synced.
    pub journaled: bool,
    /// Whether a read found damage in the slice.
    pub damaged: bool,
    /// How many reads failed with a disk error.
    pub failed_reads: u32,
    /// How many attempts to copy the slice failed with a disk error.
    pub failed_copies: u32,
    /// The back-off before the next attempt to copy the slice.
    pub copy_pause: Pause,
}

/// After this many failed reads, the readable contents of a slice are copied to a new one.
const FAILED_READS_MAX: u32 = 10;

impl SliceEntry {
    /// The last Raft index that no later slice has overwritten. It is less than the first index if
    /// no entry remains.
    pub fn last_index(&self) -> u64 {
        self.summary
            .last_index
            .min(self.summary.void_from.saturating_sub(1))
    }

    /// Whether the slice is closed for good, with its index stored.
    pub fn sealed(&self) -> bool {
        self.live.is_none()
    }

    /// Whether the slice can stay as it is, rather than having to be copied.
    pub fn trusted(&self) -> bool {
        self.is_sound() && !self.journaled
    }

    /// The share of the slice's file size that its live batches take. Compressed batches take less
    /// than their length.
    pub fn live_file_bytes(&self) -> u64 {
        packed_bytes(self.bytes.live, self.bytes.all, self.file_bytes)
    }

    /// Whether the slice is readable, and neither damaged nor poisoned.
    fn is_sound(&self) -> bool {
        !self.damaged && !self.poisoned && self.failed_reads < FAILED_READS_MAX
    }
}

/// A slice that a reader should search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lookup {
    pub number: u64,
    /// The slice's position in write order.
    pub position: u64,
    /// Entries from this Raft index on were overwritten by a later slice.
    pub void_from: u64,
    pub first_index: u64,
    pub last_index: u64,
}

/// Slices of an import that is not finished.
#[derive(Debug, Default)]
pub struct Imported {
    /// The id of the import that may add slices, or 0 for none.
    pub by: u64,
    /// The last Raft index in these slices.
    pub last_index: u64,
    pub slices: Vec<u64>,
}

impl Imported {
    /// Adds a slice.
    pub fn add(&mut self, number: u64, last_index: u64) {
        self.last_index = last_index.max(self.last_index);
        self.slices.push(number);
    }
}

/// The slices of one store.
#[derive(Debug, Default)]
pub struct Catalog {
    /// The slices, keyed by their first write sequence.
    slices: BTreeMap<u64, SliceEntry>,
    parts: HashMap<TopicPartition, Vec<Part>>,
    /// The start offset of each partition.
    starts: Arc<BTreeMap<TopicPartition, i64>>,
    /// The batches that stay in the partitions that are thinned.
    pub kept: Arc<KeptBatches>,
    /// For each partition, the last frame from which retention has deleted records since the store
    /// was opened.
    taken: BTreeMap<TopicPartition, u64>,
    /// Removals of records by retention and compaction, since the store was opened.
    pub removals: Arc<BTreeMap<TopicPartition, crate::Removal>>,
    /// The first Raft index that is still stored.
    pub first_index: u64,
    /// Last raft index; `first_index - 1` when there is none.
    pub last_index: u64,
    /// The slices received so far from another store's log. They are not yet part of this log.
    pub imported: Imported,
    /// How many times slices were replaced by copies. Each replacement changes positions in write
    /// order.
    pub copies: u64,
}

impl Catalog {
    /// Adds a slice. `live` is its in-memory index, if it is not sealed.
    pub fn add(
        &mut self,
        number: u64,
        mut summary: Summary,
        live: Option<SliceIndex>,
        file_bytes: u64,
    ) {
        let key = summary.first_sequence;
        let spans = std::mem::take(&mut summary.partitions);
        let entry = SliceEntry {
            number,
            summary,
            live,
            file_bytes,
            bytes: LiveBytes::default(),
            poisoned: false,
            journaled: false,
            damaged: false,
            failed_reads: 0,
            failed_copies: 0,
            copy_pause: Pause::default(),
        };
        self.slices.insert(key, entry);
        for span in &spans {
            self.add_part(key, span);
        }
    }

    /// Records that a slice was sealed. Drops its in-memory index, and replaces its parts with the
    /// exact ones from `summary`.
    pub fn seal(&mut self, number: u64, summary: &Summary, file_bytes: u64) {
        let Some(key) = self.key_of(number) else {
            return;
        };
        self.remove_parts(key);
        for span in &summary.partitions {
            self.add_part(key, span);
        }
        if let Some(entry) = self.slices.get_mut(&key) {
            entry.live = None;
            entry.file_bytes = file_bytes;
        }
    }

    /// Removes a slice from the catalogue.
    pub fn remove(&mut self, number: u64) -> Option<SliceEntry> {
        let key = self.key_of(number)?;
        self.remove_parts(key);
        self.slices.remove(&key)
    }

    fn key_of(&self, number: u64) -> Option<u64> {
        self.slices
            .iter()
            .find(|(_, slice)| slice.number == number)
            .map(|(key, _)| *key)
    }

    /// The slices in write order.
    pub fn slices(&self) -> impl DoubleEndedIterator<Item = &SliceEntry> {
        self.slices.values()
    }

    /// A slice by its number.
    pub fn get(&self, number: u64) -> Option<&SliceEntry> {
        self.slices.values().rfind(|slice| slice.number == number)
    }

    /// A slice by its number, to change it.
    pub fn get_mut(&mut self, number: u64) -> Option<&mut SliceEntry> {
        self.slices
            .values_mut()
            .rfind(|slice| slice.number == number)
    }

    /// Records a frame that has become durable in the newest slice.
    pub fn push(&mut self, number: u64, frame: FrameLocation, kind: EntryKind, data: &[u8]) {
        if frame.index <= self.last_index {
            self.void_before(number, frame.index);
        }
        self.last_index = frame.index;
        let Some(key) = self.key_of_newest(number) else {
            return;
        };
        let Some(entry) = self.slices.get_mut(&key) else {
            return;
        };
        let Some(live) = entry.live.as_mut() else {
            return;
        };
        note_frame(&mut entry.summary, &frame);
        let (all_parts, starts) = (&mut self.parts, &self.starts);
        live.push(frame, kind, data, |partition, batch| {
            let parts = all_parts.entry(partition).or_default();
            let start = start_of(starts, partition);
            grow_part(parts, key, batch, &mut entry.bytes, start);
        });
    }

    fn key_of_newest(&self, number: u64) -> Option<u64> {
        self.slices
            .iter()
            .next_back()
            .filter(|(_, s)| s.number == number)
            .map(|(key, _)| *key)
    }

    /// Marks the entries of older slices from `index` on as void, because `index` was written to
    /// slice `number`. Overwritten entries within that slice are removed by its own index.
    ///
    /// The parts are not updated and may now overstate their range, so a lookup continues with the
    /// next slice if it finds nothing.
    pub fn void_before(&mut self, number: u64, index: u64) {
        for entry in self
            .slices
            .values_mut()
            .filter(|entry| entry.number != number)
        {
            if index <= entry.last_index() {
                entry.summary.void_from = entry.summary.void_from.min(index);
            }
        }
    }

    /// Returns the slices whose part of `partition` satisfies `wants`, starting at position `from`
    /// in write order.
    pub fn lookup(
        &self,
        partition: TopicPartition,
        from: u64,
        wants: impl Fn(&Part) -> bool,
    ) -> impl Iterator<Item = Lookup> {
        let parts = self.parts.get(&partition).map_or(&[][..], Vec::as_slice);
        let parts = parts.iter();
        let found = parts.filter(move |part| part.slice >= from && wants(part));
        found.filter_map(move |part| self.slices.get(&part.slice).map(lookup))
    }

    /// Returns the slice with the first frame at or after `index`. If two slices claim that frame,
    /// the later one wins.
    pub fn lookup_frame(&self, index: u64) -> Option<Lookup> {
        let first = |entry: &&SliceEntry| entry.summary.first_index.max(index);
        let slices = self.slices.values().rev();
        let candidates = slices.filter(|entry| first(entry) <= entry.last_index());
        candidates.min_by_key(first).map(lookup)
    }

    /// Returns the statistics of each slice.
    pub fn infos(&self, droppable: impl Fn(&SliceEntry) -> bool) -> Vec<SliceInfo> {
        let mut partitions: HashMap<u64, Vec<PartitionSpan>> = HashMap::new();
        for (partition, parts) in &self.parts {
            for part in parts {
                let spans = partitions.entry(part.slice).or_default();
                spans.push(part.span(*partition));
            }
        }
        let info = |(key, entry): (&u64, &SliceEntry)| {
            let mut spans = partitions.remove(key).unwrap_or_default();
            spans.sort_unstable_by_key(|span| span.partition);
            SliceInfo {
                number: entry.number,
                bytes: entry.file_bytes,
                first_index: entry.summary.first_index,
                last_index: entry.last_index(),
                max_timestamp_ms: spans.iter().map(|s| s.max_timestamp_ms).max().unwrap_or(-1),
                partitions: spans,
                sealed: entry.sealed(),
                poisoned: entry.poisoned,
                rescuing: !entry.is_sound(),
                droppable: droppable(entry),
            }
        };
        self.slices.iter().map(info).collect()
    }
}

fn lookup(entry: &SliceEntry) -> Lookup {
    Lookup {
        number: entry.number,
        position: entry.summary.first_sequence,
        void_from: entry.summary.void_from,
        first_index: entry.summary.first_index,
        last_index: entry.last_index(),
    }
}
