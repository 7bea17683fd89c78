//! Reads the log on the calling thread, concurrently with the writer.
//!
//! A read looks up locations under the catalogue's lock, releases the lock, and then reads the
//! disk. If retention has removed the slice in the meantime, the read is retried.

mod lone;
mod runs;
mod snapshot;
mod together;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kafka_wire::{DECOMPRESSED_BYTES_MAX, RecordBatch};

pub use self::runs::{Run, SalvagedBatch, SliceSpan, StoredLog};
pub use self::snapshot::{Snapshot, SnapshotError};
use crate::catalog::{Lookup, Part, SliceEntry};
use crate::frame::FrameBuilder;
use crate::reduce::{is_dead, reduced};
use crate::scan::Found;
use crate::shared::Shared;
use crate::slice_index::{BatchLocation, FrameLocation, SliceIndex};
use crate::value;
use crate::{Disk, DiskError, Entry, EntryKind, ReadError, Removal, TopicPartition};

/// The frames of an index range that retention and compaction have left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FramesLeft {
    /// The frames in index order, without those that retention or compaction emptied.
    pub entries: Vec<Entry>,
    /// The index to go on from.
    pub next_index: u64,
    /// The partitions whose last record deleted by retention was in the range covered by this read,
    /// or after it if the read has reached `to_index`. Only deletions since the store was opened
    /// are known.
    pub taken: Vec<TopicPartition>,
}

/// Reads records and entries. Clones share everything. Calls block on the disk.
pub struct Reader<D: Disk> {
    shared: Arc<Shared<D>>,
    addresses: Arc<lone::AddressCache>,
}

impl<D: Disk> Clone for Reader<D> {
    fn clone(&self) -> Reader<D> {
        Reader {
            shared: Arc::clone(&self.shared),
            addresses: Arc::clone(&self.addresses),
        }
    }
}

/// The write sequence of a batch's frame, and the batch's location in it.
type LocatedBatch = (u64, BatchLocation);

/// How often a read is attempted, because retention or salvage may remove a slice while it is being
/// read.
const ATTEMPTS_MAX: usize = 3;

impl<D: Disk> Reader<D> {
    pub(crate) fn new(shared: Arc<Shared<D>>) -> Reader<D> {
        let addresses = Arc::default();
        Reader { shared, addresses }
    }

    /// Reads whole batches of one partition in offset order, starting with the one that contains
    /// `from_offset`, or else the first after it. Returns at most `bytes_max`, except that the
    /// first batch is returned whatever its size.
    ///
    /// All durable batches are visible, committed or not. The caller must enforce its own limit.
    pub fn read(
        &self,
        partition: TopicPartition,
        from_offset: i64,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, ReadError> {
        if bytes_max <= 1
            && let Some(batch) = self.read_lone(partition, from_offset)
        {
            return Ok(vec![batch]);
        }
        self.read_within(partition, from_offset..i64::MAX, bytes_max)
    }

    /// Like `read`, but it stops after the first batch that reaches the end of `offsets`.
    pub fn read_within(
        &self,
        partition: TopicPartition,
        offsets: Range<i64>,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, ReadError> {
        self.attempt(|| self.read_once(partition, &offsets, bytes_max))
    }

    /// Reads what remains of the frames `from_index..to_index`, even below [`Reader::first_index`].
    /// Returns as many as fit into `bytes_max`, but at least one if any exists.
    pub fn frames_left(
        &self,
        from_index: u64,
        to_index: u64,
        bytes_max: usize,
    ) -> Result<FramesLeft, ReadError> {
        let mut left = self.attempt(|| self.frames_left_once(from_index, to_index, bytes_max))?;
        // The caller may have the later frames in memory, and would then never learn of a deletion.
        let is_last = from_index < to_index && left.next_index >= to_index;
        let end = if is_last { u64::MAX } else { left.next_index };
        left.taken = self.shared.catalog().taken(from_index..end);
        Ok(left)
    }

    /// Like `frames_left`, but for another store that copies the log: without control entries other
    /// than dates, and without batches below the `starts`.
    pub fn frames_alive(
        &self,
        from_index: u64,
        to_index: u64,
        bytes_max: usize,
        starts: &BTreeMap<TopicPartition, i64>,
    ) -> Result<FramesLeft, ReadError> {
        let mut left = self.attempt(|| self.frames_left_once(from_index, to_index, bytes_max))?;
        let alive = |mut entry: Entry| {
            let keep = |partition, batch: &[u8], builder: &mut FrameBuilder| {
                if !is_dead(partition, batch, starts) {
                    builder.push_batch(partition, batch);
                }
            };
            entry.data = reduced(&entry.data, entry.term, keep)?.into();
            Some(entry)
        };
        left.entries = left.entries.into_iter().filter_map(alive).collect();
        Ok(left)
    }

    /// Whether a record is neither below the start of its partition nor thinned out.
    pub fn keeps(&self, partition: TopicPartition, offset: i64) -> bool {
        self.shared.catalog().keeps(partition, offset)
    }

    /// Removals by partition. The map is the same allocation until the next removal.
    pub fn removals(&self) -> Arc<BTreeMap<TopicPartition, Removal>> {
        self.shared.catalog().removals.clone()
    }

    /// About how many bytes of batches lie in frames from an index on.
    pub fn bytes_from(&self, index: u64) -> u64 {
        let catalog = self.shared.catalog();
        let bytes = |entry: &SliceEntry| {
            let (first, end) = (entry.summary.first_index, entry.last_index() + 1);
            let wanted = end.saturating_sub(index.max(first));
            let all = end.saturating_sub(first).max(1);
            (u128::from(entry.bytes.live) * u128::from(wanted) / u128::from(all)) as u64
        };
        catalog.slices().map(bytes).sum()
    }

    /// Reads the Raft entries `from_index..to_index`: as many as fit into `bytes_max`, but at least
    /// one if any exists. A lost entry is returned as an empty one. Raft needs its entries
    /// unmodified, so indexes below [`Reader::first_index`] are refused even if parts of them
    /// remain.
    pub fn entries(
        &self,
        from_index: u64,
        to_index: u64,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        self.attempt(|| self.entries_once(from_index, to_index, bytes_max))
    }

    /// Offset of the first record whose timestamp is not before `timestamp_ms`.
    pub fn offset_for_timestamp(
        &self,
        partition: TopicPartition,
        timestamp_ms: i64,
    ) -> Result<Option<i64>, ReadError> {
        self.attempt(|| self.offset_for_timestamp_once(partition, timestamp_ms))
    }

    /// The offset after a partition's last batch in the frames up to `index`, or `from_offset` if
    /// that is higher. Only the indexes of slices are read.
    pub fn end_at(
        &self,
        partition: TopicPartition,
        from_offset: i64,
        index: u64,
    ) -> Result<i64, ReadError> {
        self.attempt(|| {
            let catalog = self.shared.catalog();
            let lookups = catalog.lookup(partition, 0, |part| part.next_offset() > from_offset);
            let lookups: Vec<_> = lookups.filter(|one| one.first_index <= index).collect();
            drop(catalog);
            for lookup in lookups.iter().rev() {
                let end = self.with_index(lookup, |found, void_from| {
                    let to = void_from.min(index.saturating_add(1));
                    let batches = found.batches_from(partition, from_offset, to);
                    batches.last().map(BatchLocation::next_offset)
                })?;
                if let Some(end) = end {
                    return Ok(end);
                }
            }
            Ok(from_offset)
        })
    }

    /// The first Raft index that is still stored.
    pub fn first_index(&self) -> u64 {
        self.shared.catalog().first_index
    }

    fn attempt<T>(&self, read: impl Fn() -> Result<T, ReadError>) -> Result<T, ReadError> {
        let mut attempt = 1;
        loop {
            match read() {
                Err(ReadError::Disk(_) | ReadError::Damaged(_)) if attempt < ATTEMPTS_MAX => {
                    attempt += 1;
                }
                result => return result,
            }
        }
    }

    fn read_once(
        &self,
        partition: TopicPartition,
        offsets: &Range<i64>,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, ReadError> {
        let mut batches = Vec::new();
        let (mut offset, mut bytes, mut from, mut copies) = (offsets.start, 0, 0, None);
        loop {
            let catalog = self.shared.catalog();
            if copies.replace(catalog.copies) != Some(catalog.copies) {
                // Search again from the start. A copy takes the position of its first original,
                // which may be before `from`, and also holds the records of the later originals.
                from = 0;
            }
            let reaches = |part: &Part| part.next_offset() > offset;
            let lookup = catalog.lookup(partition, from, reaches).next();
            drop(catalog);
            let Some(lookup) = lookup else {
                return Ok(batches);
            };
            let (left, space) = (offset..offsets.end, bytes_max.saturating_sub(bytes));
            let (locations, is_last) =
                self.locations(&lookup, partition, left, space, batches.is_empty())?;
            self.note_addresses(&lookup, partition);
            for (_, location) in &locations {
                bytes += location.len as usize;
                offset = location.next_offset();
            }
            batches.extend(self.batches(lookup.number, &locations)?);
            if is_last {
                return Ok(batches);
            }
            from = lookup.position + 1;
        }
    }

    /// Locations of batches in one slice, as many as fit, and whether the read ends with them.
    fn locations(
        &self,
        lookup: &Lookup,
        partition: TopicPartition,
        offsets: Range<i64>,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<(Vec<LocatedBatch>, bool), ReadError> {
        self.with_index(lookup, |index, void_from| {
            let (mut found, mut bytes) = (Vec::new(), 0);
            let batches = index.batches_from(partition, offsets.start, void_from);
            for batch in batches {
                bytes += batch.len as usize;
                if bytes > bytes_max && !(at_least_one && found.is_empty()) {
                    break;
                }
                found.push((index.frames[batch.frame as usize].sequence, *batch));
                if batch.next_offset() >= offsets.end {
                    return (found, true);
                }
            }
            let has_more = found.len() < batches.len();
            (found, has_more)
        })
    }

    /// Calls `inspect` with a slice's index and its `void_from`. The index of an unsealed slice is
    /// in the catalogue.
    fn with_index<T>(
        &self,
        lookup: &Lookup,
        inspect: impl FnOnce(&SliceIndex, u64) -> T,
    ) -> Result<T, ReadError> {
        {
            let catalog = self.shared.catalog();
            if let Some(live) = catalog.get(lookup.number).and_then(|s| s.live.as_ref()) {
                return Ok(inspect(live, lookup.void_from));
            }
        }
        match self.shared.index(lookup.number) {
            Ok(index) => Ok(inspect(&index, lookup.void_from)),
            Err(error) => Err(self.failed(lookup.number, error)),
        }
    }

    fn batches(
        &self,
        number: u64,
        located: &[LocatedBatch],
    ) -> Result<Vec<RecordBatch>, ReadError> {
        if located.is_empty() {
            return Ok(Vec::new());
        }
        let failed = |error| self.failed(number, error);
        let slice = self.shared.slice(number).map_err(failed)?;
        let read = |(sequence, location): &LocatedBatch| {
            let (start, len) = (location.start as usize, location.len as usize);
            let bytes = value::read_range(&slice, *sequence, start, len).map_err(failed)?;
            RecordBatch::parse_stored(Bytes::from(bytes))
                .map_err(|error| ReadError::Damaged(format!("batch in slice {number}: {error}")))
        };
        located.iter().map(read).collect()
    }

    fn failed(&self, number: u64, error: DiskError) -> ReadError {
        self.shared.note_failed_read(number, &error);
        error.into()
    }

    fn entries_once(
        &self,
        from_index: u64,
        to_index: u64,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        let first_index = self.first_index();
        if from_index < first_index {
            return Err(ReadError::Compacted { first_index });
        }
        let to_index = to_index.min(self.shared.last_index() + 1);
        let left = self.frames_left_once(from_index, to_index, bytes_max)?;
        let (mut entries, mut at) = (Vec::with_capacity(left.entries.len()), from_index);
        for entry in left.entries {
            entries.extend((at..entry.index).map(|lost| self.lost_entry(lost)));
            at = entry.index + 1;
            entries.push(entry);
        }
        entries.extend((at..left.next_index).map(|lost| self.lost_entry(lost)));
        Ok(entries)
    }

    /// Makes one attempt to read the remaining frames of an index range.
    fn frames_left_once(
        &self,
        from_index: u64,
        to_index: u64,
        bytes_max: usize,
    ) -> Result<FramesLeft, ReadError> {
        let tail = self.shared.tail_from(from_index);
        let tail_index = tail.first().map_or(u64::MAX, |entry| entry.index);
        let mut left = FramesLeft {
            next_index: from_index,
            ..FramesLeft::default()
        };
        let (mut bytes, mut from, end) = (0, from_index, to_index.min(tail_index));
        while let Some(lookup) = self
            .slice_from(from)
            .filter(|it| it.first_index.max(from) < end)
        {
            let (frames, is_full) = self.with_index(&lookup, |index, _| {
                let all = &index.frames[index.ordinals(from..end.min(lookup.last_index + 1))];
                let fits = |(nth, frame): &(usize, &FrameLocation)| {
                    bytes += frame.data_bytes as usize;
                    bytes <= bytes_max || left.entries.len() + nth == 0
                };
                let count = all.iter().enumerate().take_while(fits).count();
                (all[..count].to_vec(), count < all.len())
            })?;
            left.entries
                .extend(self.read_entries(lookup.number, &frames)?);
            if is_full {
                left.next_index = left.entries.last().map_or(from, |entry| entry.index + 1);
                return Ok(left);
            }
            from = lookup.last_index + 1;
        }
        let tail = tail.into_iter().filter(|entry| entry.index < to_index);
        left.entries.extend(tail);
        left.next_index = to_index.max(from_index);
        Ok(left)
    }

    /// Returns the slice with the first remaining frame at or after `index`.
    fn slice_from(&self, index: u64) -> Option<Lookup> {
        self.shared.catalog().lookup_frame(index)
    }

    /// Returns a placeholder for a lost entry. It has no data, and changes nothing.
    fn lost_entry(&self, index: u64) -> Entry {
        let term = self.shared.catalog().term_at(index);
        Entry {
            index,
            term,
            kind: EntryKind::Normal,
            data: Bytes::new(),
        }
    }

    fn read_entries(&self, number: u64, frames: &[FrameLocation]) -> Result<Vec<Entry>, ReadError> {
        if frames.is_empty() {
            return Ok(Vec::new());
        }
        let failed = |error| self.failed(number, error);
        let slice = self.shared.slice(number).map_err(failed)?;
        let read = |frame: &FrameLocation| value::read_frame(&slice, frame.sequence);
        let entries = frames.iter().map(|frame| read(frame).map(Found::entry));
        entries.collect::<Result<_, _>>().map_err(failed)
    }

    fn offset_for_timestamp_once(
        &self,
        partition: TopicPartition,
        timestamp_ms: i64,
    ) -> Result<Option<i64>, ReadError> {
        let reaches_time = |part: &Part| part.max_timestamp_ms() >= timestamp_ms;
        let catalog = self.shared.catalog();
        let lookups: Vec<_> = catalog.lookup(partition, 0, reaches_time).collect();
        drop(catalog);
        for lookup in lookups {
            let found: Option<LocatedBatch> = self.with_index(&lookup, |index, void_from| {
                let mut batches = index.batches_from(partition, i64::MIN, void_from).iter();
                let batch = batches.find(|batch| batch.max_timestamp_ms >= timestamp_ms)?;
                Some((index.frames[batch.frame as usize].sequence, *batch))
            })?;
            if let Some(batch) = self.batches(lookup.number, found.as_slice())?.first() {
                return Ok(Some(first_record_at(batch, timestamp_ms)));
            }
        }
        Ok(None)
    }
}

fn first_record_at(batch: &RecordBatch, timestamp_ms: i64) -> i64 {
    let Ok(records) = batch.records(DECOMPRESSED_BYTES_MAX) else {
        return batch.base_offset();
    };
    let mut records = records.filter_map(Result::ok);
    let found = records.find(|(_, record)| record.timestamp_ms >= timestamp_ms);
    found.map_or(batch.base_offset(), |(offset, _)| offset)
}
