//! Reads the log in runs of frames, for a reader that keeps an index of its own.
//!
//! ```text
//! slice    │ pack of 100 frames │ pack of 100 frames │ 3 frames │ one large frame │
//! runs     │    with address    │    with address    │   run    │       run       │
//! ```
//! A run with an address is read without the slice's index, which takes a hundred times as long to
//! load as one pack. The address is only a hint, and any run can be read by its Raft indexes.

use std::ops::{Range, RangeInclusive};

use kafka_wire::RecordBatch;
use serde::{Deserialize, Serialize};

use super::Reader;
use crate::catalog::{Lookup, Part};
use crate::hold::lock;
use crate::pack::Pack;
use crate::slice_index::{BatchLocation, FrameLocation, SliceIndex};
use crate::{ClosedSlice, Disk, DiskError, Entry, ReadError, TopicPartition, Unreadable};
use crate::{VALUE_BYTES_MAX, value};

/// Frames that are in no pack form a run until it has this size.
const RUN_BYTES: u32 = 32 << 10;
/// A pack with fewer frames is not worth a run of its own.
const PACK_FRAMES_MIN: usize = 16;

/// A slice, with all that tells its contents from those of another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SliceSpan {
    /// The slice's number.
    pub number: u64,
    /// The Raft indexes of the frames that no later slice has overwritten.
    pub frames: RangeInclusive<u64>,
    /// The sequence of its last write, once the slice is sealed.
    pub sealed_at: Option<u64>,
}

/// Consecutive frames that are read together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The Raft index of the first frame.
    pub first: u64,
    /// The Raft index of the last frame.
    pub last: u64,
    bytes: u32,
    pack: Option<PackAddress>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PackAddress {
    slice: u64,
    location: u32,
    frames: u32,
}

/// A batch of a run that cannot be read as a whole.
pub struct SalvagedBatch {
    /// The Raft index of its frame.
    pub frame: u64,
    /// Its partition.
    pub partition: TopicPartition,
    /// The batch, or its offsets if it cannot be read either.
    pub batch: Result<RecordBatch, Range<i64>>,
}

impl Run {
    /// Extends the run by the one that follows it, unless either is a pack or this one is full.
    pub fn absorb(&mut self, next: &Run) -> bool {
        let fits = self.pack.or(next.pack).is_none() && self.bytes < RUN_BYTES;
        if fits {
            self.last = next.last;
            self.bytes += next.bytes;
        }
        fits
    }
}

/// Says which partitions a reader wants.
pub type Wanted<'a> = &'a dyn Fn(TopicPartition) -> bool;

/// The stored log, on any type of disk. Calls block on that disk. All durable frames are visible,
/// committed or not.
pub trait StoredLog: Send + Sync {
    /// The slices that have frames within `frames`, in log order.
    fn slices(&self, frames: RangeInclusive<u64>) -> Vec<SliceSpan>;

    /// The first frame with a batch that reaches both its partition's offset and `since_ms`.
    fn first_frame(
        &self,
        offsets: &[(TopicPartition, i64)],
        since_ms: i64,
    ) -> Result<Option<u64>, ReadError>;

    /// The runs within `frames` that have batches of a wanted partition.
    fn runs(&self, frames: RangeInclusive<u64>, wanted: Wanted<'_>) -> Result<Vec<Run>, ReadError>;

    /// What retention and compaction have left of a run.
    fn read_run(&self, run: &Run) -> Result<Vec<Entry>, ReadError>;

    /// Reads the batches of a run one by one, so that damage costs as few as it can.
    fn salvage_run(&self, run: &Run) -> Result<Vec<SalvagedBatch>, ReadError>;

    /// The partitions of which retention has deleted records in the frames from `index` on.
    fn taken_from(&self, index: u64) -> Vec<TopicPartition>;

    /// Announces that single batches of a partition will be read from all over the log.
    fn expect_lone_reads(&self, partition: TopicPartition);

    /// Reads the beginning of the file that `write_derived` has put beside a slice.
    fn read_derived(&self, slice: u64, bytes_max: usize) -> Option<Vec<u8>>;

    /// Puts a file beside a sealed slice. It counts towards the log's size, and goes with it.
    fn write_derived(&self, slice: u64, bytes: &[u8]) -> Result<(), DiskError>;
}

fn derived_file(slice: u64) -> String {
    format!("slices/{slice}/history")
}

impl<D: Disk> StoredLog for Reader<D> {
    fn slices(&self, frames: RangeInclusive<u64>) -> Vec<SliceSpan> {
        let catalog = self.shared.catalog();
        let spans = catalog.slices().map(|entry| SliceSpan {
            number: entry.number,
            frames: entry.summary.first_index.max(1)..=entry.last_index(),
            sealed_at: entry.sealed().then_some(entry.summary.last_sequence),
        });
        let overlaps = |span: &SliceSpan| {
            span.frames.start().max(frames.start()) <= span.frames.end().min(frames.end())
        };
        let mut spans: Vec<_> = spans.filter(overlaps).collect();
        drop(catalog);
        spans.sort_by_key(|span| *span.frames.start());
        spans
    }

    fn first_frame(
        &self,
        offsets: &[(TopicPartition, i64)],
        since_ms: i64,
    ) -> Result<Option<u64>, ReadError> {
        self.attempt(|| self.first_frame_once(offsets, since_ms))
    }

    fn runs(&self, frames: RangeInclusive<u64>, wanted: Wanted<'_>) -> Result<Vec<Run>, ReadError> {
        self.attempt(|| {
            let mut runs = Vec::new();
            self.each_slice(frames.clone(), &mut |slice, index, ordinals| {
                runs.extend(runs_in(slice, index, ordinals, wanted));
            })?;
            let tail = self.shared.tail_from(*frames.start());
            let tail = tail.iter().filter(|entry| frames.contains(&entry.index));
            let first_of_tail = tail.clone().next().map_or(u64::MAX, |entry| entry.index);
            runs.retain(|run| run.first < first_of_tail);
            runs.iter_mut()
                .for_each(|run| run.last = run.last.min(first_of_tail - 1));
            runs.extend(tail.map(|entry| Run {
                first: entry.index,
                last: entry.index,
                bytes: entry.data.len() as u32,
                pack: None,
            }));
            Ok(runs)
        })
    }

    fn read_run(&self, run: &Run) -> Result<Vec<Entry>, ReadError> {
        if let Some(entries) = self.read_pack(run) {
            return Ok(entries);
        }
        let left = self.attempt(|| self.frames_left_once(run.first, run.last + 1, usize::MAX))?;
        Ok(left.entries)
    }

    fn salvage_run(&self, run: &Run) -> Result<Vec<SalvagedBatch>, ReadError> {
        let mut located = Vec::new();
        self.each_slice(run.first..=run.last, &mut |slice, index, ordinals| {
            for (partition, batches) in &index.partitions {
                let frame = |batch: &BatchLocation| index.frames[batch.frame as usize];
                let within = batches_in(batches, &ordinals).iter();
                located.extend(within.map(|batch| (slice, frame(batch), *partition, *batch)));
            }
        })?;
        located.sort_by_key(|(_, frame, ..)| frame.index);
        let read = located.iter().map(|(slice, frame, partition, batch)| {
            let read = self.batches(*slice, &[(frame.sequence, *batch)]);
            let read = read.ok().and_then(|mut batches| batches.pop());
            SalvagedBatch {
                frame: frame.index,
                partition: *partition,
                batch: read.ok_or(batch.base_offset..batch.next_offset()),
            }
        });
        Ok(read.collect())
    }

    fn taken_from(&self, index: u64) -> Vec<TopicPartition> {
        self.shared.catalog().taken(index..u64::MAX)
    }

    fn expect_lone_reads(&self, partition: TopicPartition) {
        *lock(&self.addresses.expected) = Some(partition);
    }

    fn read_derived(&self, slice: u64, bytes_max: usize) -> Option<Vec<u8>> {
        let read = self.shared.disk.read_file(&derived_file(slice), bytes_max);
        read.ok().flatten()
    }

    fn write_derived(&self, slice: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let disk = &self.shared.disk;
        disk.replace_file(&derived_file(slice), bytes)?;
        let file_bytes = disk.slice_bytes(slice);
        if let Some(entry) = self.shared.catalog_mut().get_mut(slice) {
            entry.file_bytes = file_bytes;
        }
        Ok(())
    }
}

impl<D: Disk> Reader<D> {
    fn first_frame_once(
        &self,
        offsets: &[(TopicPartition, i64)],
        since_ms: i64,
    ) -> Result<Option<u64>, ReadError> {
        let catalog = self.shared.catalog();
        let first_slices = offsets.iter().filter_map(|&(partition, offset)| {
            let reaches =
                |part: &Part| part.next_offset() > offset && part.max_timestamp_ms() >= since_ms;
            catalog.lookup(partition, 0, reaches).next()
        });
        let first: Option<Lookup> = first_slices.min_by_key(|lookup| lookup.first_index);
        drop(catalog);
        let Some(lookup) = first else {
            return Ok(None);
        };
        let found = self.with_index(&lookup, |index, void_from| {
            let firsts = offsets.iter().filter_map(|&(partition, offset)| {
                let mut batches = index.batches_from(partition, offset, void_from).iter();
                batches.find(|batch| batch.max_timestamp_ms >= since_ms)
            });
            firsts.map(|it| index.frames[it.frame as usize].index).min()
        })?;
        // After an overwrite, the catalogue can promise more than the slice has.
        Ok(Some(found.unwrap_or(lookup.last_index + 1)))
    }

    /// Calls `inspect` for each slice that has some of `frames`, with their places in its index.
    fn each_slice(
        &self,
        frames: RangeInclusive<u64>,
        inspect: &mut dyn FnMut(u64, &SliceIndex, Range<usize>),
    ) -> Result<(), ReadError> {
        let (mut from, to) = frames.into_inner();
        while from <= to {
            let found = self.slice_from(from);
            let Some(lookup) = found.filter(|lookup| lookup.first_index <= to) else {
                break;
            };
            self.with_index(&lookup, |index, _| {
                let ordinals = index.ordinals(from..to.min(lookup.last_index) + 1);
                inspect(lookup.number, index, ordinals);
            })?;
            from = lookup.last_index + 1;
        }
        Ok(())
    }

    /// Reads a run at its address. Returns `None` unless exactly its frames are there.
    pub(super) fn read_pack(&self, run: &Run) -> Option<Vec<Entry>> {
        let address = run.pack?;
        let slice = self.shared.disk.read_slice(address.slice).ok()?;
        let location = u64::from(address.location);
        let bytes = (slice.read_at(Unreadable::IsError, location, VALUE_BYTES_MAX)).ok()?;
        let head = value::check_prefix(self.shared.secret, &bytes).filter(|it| it.is_pack())?;
        let entries = Pack::decode(&head, &bytes)?.into_entries()?;
        let ends = (entries.first()?.index, entries.last()?.index);
        let is_same = entries.len() == address.frames as usize && ends == (run.first, run.last);
        is_same.then_some(entries)
    }
}

fn batches_in<'b>(batches: &'b [BatchLocation], ordinals: &Range<usize>) -> &'b [BatchLocation] {
    let before = |ordinal| batches.partition_point(|batch| (batch.frame as usize) < ordinal);
    &batches[before(ordinals.start)..before(ordinals.end)]
}

/// Divides some frames of a slice into runs, and keeps those with batches of wanted partitions.
pub(super) fn runs_in(
    slice: u64,
    index: &SliceIndex,
    ordinals: Range<usize>,
    wanted: Wanted<'_>,
) -> Vec<Run> {
    let mut is_wanted = vec![false; ordinals.len()];
    for (_, batches) in index.partitions.iter().filter(|(it, _)| wanted(**it)) {
        for batch in batches_in(batches, &ordinals) {
            is_wanted[batch.frame as usize - ordinals.start] = true;
        }
    }
    let location = |ordinal| index.locations.of_frame(ordinal);
    let run_of = |frames: &[FrameLocation], pack| Run {
        first: frames[0].index,
        last: frames[frames.len() - 1].index,
        bytes: frames.iter().map(|frame| frame.data_bytes).sum(),
        pack,
    };
    let (mut runs, mut at, mut skipped_bytes) = (Vec::<Run>::new(), ordinals.start, 0);
    while at < ordinals.end {
        let is_beside = |other: &usize| location(at).is_some() && location(*other) == location(at);
        let count = (at..ordinals.end).take_while(is_beside).count();
        let pack = location(at).filter(|_| count >= PACK_FRAMES_MIN);
        let pack = pack.map(|location| PackAddress {
            slice,
            location,
            frames: count as u32,
        });
        let end = at + count.max(1);
        let run = run_of(&index.frames[at..end], pack);
        if is_wanted[at - ordinals.start..end - ordinals.start].contains(&true) {
            // A few small frames between two wanted ones cost less than a further run.
            let before = runs.last_mut().filter(|_| skipped_bytes < 1024);
            let bytes = run.bytes.saturating_add(skipped_bytes);
            if !before.is_some_and(|before| before.absorb(&Run { bytes, ..run })) {
                runs.push(run);
            }
            skipped_bytes = 0;
        } else {
            skipped_bytes = run.bytes.saturating_add(skipped_bytes);
        }
        at = end;
    }
    runs
}
