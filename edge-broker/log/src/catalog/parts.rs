//! Tracks the offset range and size of each partition in each slice.
//!
//! After an overwrite, a part may overstate what its slice holds. Lookups use the parts to find
//! slices, and retention and compaction use them to estimate sizes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::{Catalog, SliceEntry};
use crate::slice_index::BatchLocation;
use crate::{KeptBatches, PartitionSpan, TopicPartition};

/// A partition's part of one slice.
#[derive(Clone, Copy, Debug)]
pub struct Part {
    /// The slice's key: the position in write order.
    pub(super) slice: u64,
    pub(super) first_offset: i64,
    pub(super) next_offset: i64,
    pub(super) bytes: u64,
    pub(super) max_timestamp_ms: i64,
    /// The bytes that stay, if the whole part is thinned.
    kept_bytes: Option<u64>,
}

/// The live and total bytes of a slice's batches. They are updated whenever a part or a start
/// offset changes, because upkeep reads them many times a second, and there may be as many parts as
/// partitions times slices.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LiveBytes {
    /// The bytes at or after their partition's start offset. A part that straddles the start counts
    /// in proportion to its offsets.
    pub live: u64,
    pub all: u64,
}

impl LiveBytes {
    fn add(&mut self, part: &Part, start: i64) {
        self.all += part.bytes;
        self.live += part.live(start);
    }

    fn take(&mut self, part: &Part, start: i64) {
        self.all -= part.bytes;
        self.live -= part.live(start);
    }
}

/// Returns the start offset of a partition. If the partition is not in `starts`, all its records
/// are dead.
pub(super) fn start_of(starts: &BTreeMap<TopicPartition, i64>, partition: TopicPartition) -> i64 {
    starts.get(&partition).copied().unwrap_or(i64::MAX)
}

impl Part {
    fn live(&self, start: i64) -> u64 {
        let thinned = self.kept_bytes.filter(|_| start < self.next_offset);
        let thinned = thinned.map(|bytes| bytes.min(self.bytes));
        thinned.unwrap_or_else(|| self.bytes_between(start, i64::MAX))
    }

    /// Estimates the part's bytes for the offsets `from..to`, in proportion to its offset range.
    /// Even a tiny share, as after a jump in the offsets, counts as one byte, because a slice
    /// without live bytes is removed.
    pub fn bytes_between(&self, from: i64, to: i64) -> u64 {
        let offsets = self.next_offset - self.first_offset;
        let within = self
            .next_offset
            .min(to)
            .saturating_sub(from.max(self.first_offset))
            .max(0);
        let bytes = u128::from(self.bytes) * within as u128 / offsets.max(1) as u128;
        (bytes as u64).max(u64::from(within > 0))
    }

    /// The offset after its last record.
    pub fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// The latest timestamp of its records.
    pub fn max_timestamp_ms(&self) -> i64 {
        self.max_timestamp_ms
    }

    /// Returns this part as a span of `partition`.
    pub(super) fn span(&self, partition: TopicPartition) -> PartitionSpan {
        PartitionSpan {
            partition,
            first_offset: self.first_offset,
            next_offset: self.next_offset,
            bytes: self.bytes,
            max_timestamp_ms: self.max_timestamp_ms,
        }
    }
}

/// Adds a batch to a partition's part of `slice`, and updates the slice's byte counts.
pub(super) fn grow_part(
    parts: &mut Vec<Part>,
    slice: u64,
    batch: &BatchLocation,
    slice_bytes: &mut LiveBytes,
    start: i64,
) {
    match parts.last_mut() {
        Some(part) if part.slice == slice => {
            slice_bytes.take(part, start);
            // The base offset can be lower if the batch overwrites earlier ones in this slice.
            part.first_offset = part.first_offset.min(batch.base_offset);
            part.next_offset = batch.next_offset();
            part.bytes += u64::from(batch.len);
            part.kept_bytes = None;
            part.max_timestamp_ms = part.max_timestamp_ms.max(batch.max_timestamp_ms);
            slice_bytes.add(part, start);
        }
        _ => {
            let part = Part {
                slice,
                first_offset: batch.base_offset,
                next_offset: batch.next_offset(),
                bytes: u64::from(batch.len),
                max_timestamp_ms: batch.max_timestamp_ms,
                kept_bytes: None,
            };
            slice_bytes.add(&part, start);
            parts.push(part);
        }
    }
}

impl Catalog {
    pub(super) fn add_part(&mut self, slice: u64, span: &PartitionSpan) {
        let parts = self.parts.entry(span.partition).or_default();
        let kept = self.kept.get(&span.partition);
        let part = Part {
            slice,
            first_offset: span.first_offset,
            next_offset: span.next_offset,
            bytes: span.bytes,
            max_timestamp_ms: span.max_timestamp_ms,
            kept_bytes: kept.and_then(|it| it.bytes_of(span.first_offset..span.next_offset)),
        };
        let at = parts.partition_point(|other| other.slice < slice);
        parts.insert(at, part);
        if let Some(entry) = self.slices.get_mut(&slice) {
            entry
                .bytes
                .add(&part, start_of(&self.starts, span.partition));
        }
    }

    /// Removes the parts of one slice.
    pub(super) fn remove_parts(&mut self, slice: u64) {
        self.parts.retain(|_, parts| {
            if let Ok(at) = parts.binary_search_by_key(&slice, |part| part.slice) {
                parts.remove(at);
            }
            !parts.is_empty()
        });
        if let Some(entry) = self.slices.get_mut(&slice) {
            entry.bytes = LiveBytes::default();
        }
    }

    /// Sets the start offsets of the partitions. Records below a start offset are dead, and so are
    /// all records of a partition that is not listed.
    pub fn set_starts(&mut self, starts: Arc<BTreeMap<TopicPartition, i64>>) {
        for (partition, parts) in &self.parts {
            let old = start_of(&self.starts, *partition);
            let new = start_of(&starts, *partition);
            if old == new {
                continue;
            }
            for part in parts {
                let (before, after) = (part.live(old), part.live(new));
                if before != after
                    && let Some(entry) = self.slices.get_mut(&part.slice)
                {
                    entry.bytes.live = entry.bytes.live - before + after;
                }
            }
        }
        self.taken
            .retain(|partition, _| starts.contains_key(partition));
        if self
            .removals
            .keys()
            .any(|known| !starts.contains_key(known))
        {
            Arc::make_mut(&mut self.removals).retain(|known, _| starts.contains_key(known));
        }
        self.starts = starts;
    }

    /// Sets the batches that stay in the partitions that are thinned.
    pub fn set_kept(&mut self, all: KeptBatches) {
        for (partition, parts) in &mut self.parts {
            let (kept, start) = (all.get(partition), start_of(&self.starts, *partition));
            if kept == self.kept.get(partition) {
                continue;
            }
            for part in parts {
                let before = part.live(start);
                let offsets = part.first_offset..part.next_offset;
                part.kept_bytes = kept.and_then(|it| it.bytes_of(offsets));
                if let Some(entry) = self.slices.get_mut(&part.slice) {
                    entry.bytes.live = entry.bytes.live - before + part.live(start);
                }
            }
        }
        self.kept = Arc::new(all);
    }

    /// Whether a record is neither below the start of its partition nor thinned out.
    pub fn keeps(&self, partition: TopicPartition, offset: i64) -> bool {
        let kept = self.kept.get(&partition);
        offset >= start_of(&self.starts, partition) && !kept.is_some_and(|it| it.is_dead(offset))
    }

    /// The numbers of the slices that have records below the start of a partition.
    pub fn with_dead_records(&self) -> BTreeSet<u64> {
        let dead = self.parts.iter().flat_map(|(partition, parts)| {
            let start = start_of(&self.starts, *partition);
            parts.iter().filter(move |part| part.first_offset < start)
        });
        let entries = dead.filter_map(|part| self.slices.get(&part.slice));
        entries.map(|entry| entry.number).collect()
    }

    /// Records that retention dropped a whole slice, with its records of every partition. Records
    /// that were thinned out are noted only if a reader may lack them.
    pub fn note_dropped(&mut self, number: u64) {
        let last_index = self.get(number).map_or(0, SliceEntry::last_index);
        let mut parts = self.parts_of(number);
        parts.retain(|part| {
            let kept = self.kept.get(&part.partition);
            let missed_below = kept.map_or(0, |it| it.missed_below);
            part.first_offset < start_of(&self.starts, part.partition).max(missed_below)
        });
        for part in parts {
            self.note_taken([(part.partition, last_index)]);
            self.note_removal(part.partition, last_index);
        }
    }

    /// Notes, for each given partition, the last frame from which retention deleted records.
    pub fn note_taken(&mut self, frames: impl IntoIterator<Item = (TopicPartition, u64)>) {
        for (partition, index) in frames {
            let last = self.taken.entry(partition).or_default();
            *last = index.max(*last);
        }
    }

    /// Notes that records of a partition were removed from the frame `index`, and perhaps from
    /// earlier frames.
    pub fn note_removal(&mut self, partition: TopicPartition, index: u64) {
        if self.starts.contains_key(&partition) {
            let removal = Arc::make_mut(&mut self.removals)
                .entry(partition)
                .or_default();
            removal.times += 1;
            removal.last_index = index.max(removal.last_index);
        }
    }

    /// Returns the partitions whose last record deleted by retention was in one of `frames`.
    pub fn taken(&self, frames: Range<u64>) -> Vec<TopicPartition> {
        let matching = self.taken.iter().filter(|(_, last)| frames.contains(last));
        matching.map(|(partition, _)| *partition).collect()
    }

    /// The parts of a partition in some of the slices, with the slices' numbers.
    pub fn parts_in(
        &self,
        partition: TopicPartition,
        numbers: &BTreeSet<u64>,
    ) -> impl Iterator<Item = (u64, Part)> {
        let parts = self.parts.get(&partition).map_or(&[][..], Vec::as_slice);
        let with_number = |part: &Part| Some((self.slices.get(&part.slice)?.number, *part));
        let with_number = parts.iter().filter_map(with_number);
        with_number.filter(|(number, _)| numbers.contains(number))
    }

    /// The parts of one slice.
    pub fn parts_of(&self, number: u64) -> Vec<PartitionSpan> {
        let Some(key) = self.key_of(number) else {
            return Vec::new();
        };
        let span_of = |(partition, parts): (&TopicPartition, &Vec<Part>)| {
            let at = parts.binary_search_by_key(&key, |part| part.slice).ok()?;
            Some(parts[at].span(*partition))
        };
        self.parts.iter().filter_map(span_of).collect()
    }
}

#[cfg(test)]
mod tests;
