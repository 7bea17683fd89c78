//! The table of writers, which detects duplicates by the latest sequence numbers of idempotent
//! producers and devices.
//!
//! ```text
//! producer 7 in orders[0]   epoch 2    numbers 40..=43 at offset 1200, 44..=44 at 1204, …
//! device "press1", boot 3              numbers 0..118, 120..121
//! ```
//! A writer that gets no acknowledgement sends its records again. The leader checks the table
//! before it assigns offsets, so a duplicate is never written, and applying a frame only updates
//! the table. A producer sends in order, so it is enough to remember its last batches. A device's
//! records may arrive late through another gateway, so 118 and 119 in the example are accepted
//! whenever they arrive.
//!
//! The table is limited by size, and entries do not expire with time. At 30,000 writers, the half
//! of the producers or of the devices that wrote least recently is forgotten. A forgotten writer is
//! treated as new, so if it resends its last records just then, they are stored twice. From log
//! level 7 on, a topic that has an eighth of all rows loses its rows first, so that many producers
//! in one topic do not evict other writers.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use edge_log::TopicPartition;
use kafka_wire::BatchHeader;
use serde::{Deserialize, Serialize};

use super::partition::add_span;
use crate::model::error::Refused;
use crate::model::heap::{block_bytes, tree_bytes};

/// The most writers that are remembered.
const WRITERS_MAX: usize = 30_000;

/// How many batches are remembered per producer, which is as many as it can have in flight.
const BATCHES_MAX: usize = 5;

/// The most ranges of sequence numbers per device. Beyond it, the lowest is forgotten.
const RANGES_MAX: usize = 64;

/// The most boots per device. A new boot replaces the one that wrote least recently.
const BOOTS_MAX: usize = 4;

/// The most partitions that are remembered per device.
const PARTITIONS_MAX: usize = 16;

/// The highest sequence number of a producer, after which it wraps to 0.
const NUMBER_MAX: i32 = i32::MAX;

/// A client that gives its records sequence numbers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Writer {
    /// An idempotent Kafka producer, in one partition.
    Producer(i64, TopicPartition),
    /// A device, by its name and boot.
    Device(String, u64),
}

/// The sequence numbers that a writer has used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// A producer's epoch.
    epoch: i16,
    /// The first and last sequence number and the base offset of each of a producer's recent
    /// batches.
    batches: Vec<(i32, i32, i64)>,
    /// A device's sequence numbers, as ascending ranges `from..to`.
    ranges: Vec<(i64, i64)>,
    /// The sorted partitions that hold a device's records. With more than `PARTITIONS_MAX` entries,
    /// the list may be incomplete.
    partitions: Vec<TopicPartition>,
    /// The index of the last frame with records from this writer.
    index: u64,
}

impl Written {
    /// Returns the original offset of a duplicate batch, or `None` if the batch is new and in
    /// sequence.
    pub fn offset_of(&self, header: &BatchHeader) -> Result<Option<i64>, Refused> {
        let (first, last) = sequence_range(header);
        let Some(&(_, newest, _)) = self.batches.last() else {
            return Ok(None);
        };
        let same = |batch: &&(i32, i32, i64)| (batch.0, batch.1) == (first, last);
        let expected = match header.producer_epoch.cmp(&self.epoch) {
            Ordering::Less => return Err(Refused::Fenced),
            Ordering::Greater => 0,
            Ordering::Equal => match self.batches.iter().find(same) {
                Some(&(_, _, offset)) => return Ok(Some(offset)),
                None => newest.wrapping_add(1) & NUMBER_MAX,
            },
        };
        match first == expected {
            true => Ok(None),
            false => Err(Refused::OutOfOrder { expected }),
        }
    }

    /// Records that a producer's batch was written.
    pub fn note_batch(&mut self, header: &BatchHeader) {
        if header.producer_epoch != self.epoch {
            self.epoch = header.producer_epoch;
            self.batches.clear();
        }
        let (first, last) = sequence_range(header);
        self.batches.push((first, last, header.base_offset));
        let excess = self.batches.len().saturating_sub(BATCHES_MAX);
        self.batches.drain(..excess);
    }

    /// A producer's epoch and the sequence number of its last record.
    pub fn last_of_producer(&self) -> (i16, i32) {
        (self.epoch, self.batches.last().map_or(-1, |batch| batch.1))
    }

    /// Whether the device's record with this sequence number is stored.
    pub fn has(&self, number: i64) -> bool {
        let covers = |&(from, to): &(i64, i64)| (from..to).contains(&number);
        self.ranges.iter().any(covers)
    }

    /// The sequence number after a device's last stored record.
    pub fn next(&self) -> i64 {
        self.ranges.last().map_or(0, |&(_, to)| to)
    }

    /// Marks a device's sequence numbers `from..to` as written.
    pub fn note_range(&mut self, from: i64, to: i64) {
        add_span(&mut self.ranges, from, to);
        let excess = self.ranges.len().saturating_sub(RANGES_MAX);
        self.ranges.drain(..excess);
    }

    /// The partitions that hold all records of a device, or `None` if they are unknown because
    /// there are too many.
    pub fn partitions(&self) -> Option<&[TopicPartition]> {
        let is_known = (1..=PARTITIONS_MAX).contains(&self.partitions.len());
        is_known.then_some(&self.partitions)
    }

    /// Adds a partition to those that hold a device's records. Returns whether the list changed.
    pub fn note_partition(&mut self, tp: TopicPartition) -> bool {
        let found = self.partitions.binary_search(&tp);
        let slot = found
            .err()
            .filter(|_| self.partitions.len() <= PARTITIONS_MAX);
        slot.inspect(|at| self.partitions.insert(*at, tp)).is_some()
    }
}

/// The first and last sequence number of a producer's batch.
fn sequence_range(header: &BatchHeader) -> (i32, i32) {
    let first = header.base_sequence;
    (
        first,
        first.wrapping_add(header.last_offset_delta) & NUMBER_MAX,
    )
}

/// The table of writers in the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writers(BTreeMap<Writer, Written>);

impl Writers {
    /// The row of a writer, if it is known.
    pub fn get(&self, writer: &Writer) -> Option<&Written> {
        self.0.get(writer)
    }

    /// The memory of the table.
    pub(crate) fn heap_bytes(&self) -> usize {
        let rows = self.0.iter().map(|(writer, row)| {
            let name = match writer {
                Writer::Producer(..) => 0,
                Writer::Device(name, _) => name.len(),
            };
            let batches = row.batches.capacity() * size_of::<(i32, i32, i64)>();
            let ranges = row.ranges.capacity() * size_of::<(i64, i64)>();
            let partitions = row.partitions.capacity() * size_of::<TopicPartition>();
            [name, batches, ranges, partitions].map(block_bytes)
        });
        tree_bytes::<(Writer, Written)>(self.0.len()) + rows.flatten().sum::<usize>()
    }

    /// The producers of a partition, by id.
    pub fn producers(&self, tp: TopicPartition) -> impl Iterator<Item = (i64, &Written)> {
        self.0.iter().filter_map(move |(writer, row)| match writer {
            Writer::Producer(id, partition) if *partition == tp => Some((*id, row)),
            _ => None,
        })
    }

    /// Forgets the producers whose ids `is_kept` rejects. Devices are not affected.
    pub(super) fn retain_producers(&mut self, is_kept: impl Fn(i64) -> bool) {
        self.0.retain(|writer, _| match writer {
            Writer::Producer(id, _) => is_kept(*id),
            Writer::Device(..) => true,
        });
    }

    /// Returns a writer's row, creating it if necessary, and records that the writer has records in
    /// the frame at `index`.
    pub fn writes(&mut self, writer: Writer, index: u64) -> &mut Written {
        if !self.0.contains_key(&writer) {
            self.evict_for(&writer);
        }
        let written = self.0.entry(writer).or_default();
        written.index = index;
        written
    }

    /// If the table is too full for `new`, forgets the older half of the producers in the topic
    /// that has the most. That topic must have at least an eighth of all rows.
    pub(super) fn thin_crowded_topic(&mut self, new: &Writer) {
        if self.0.len() < WRITERS_MAX || self.0.contains_key(new) {
            return;
        }
        let mut indexes = BTreeMap::<_, Vec<u64>>::new();
        for (writer, written) in &self.0 {
            if let Writer::Producer(_, tp) = writer {
                indexes.entry(tp.topic).or_default().push(written.index);
            }
        }
        let most = indexes.into_iter().max_by_key(|(_, rows)| rows.len());
        let Some((topic, mut rows)) = most.filter(|(_, rows)| rows.len() >= WRITERS_MAX / 8) else {
            return;
        };
        let half = rows.len() / 2;
        let (_, &mut middle, _) = rows.select_nth_unstable(half);
        let is_in_topic =
            |writer: &Writer| matches!(writer, Writer::Producer(_, tp) if tp.topic == topic);
        self.0
            .retain(|writer, written| !is_in_topic(writer) || written.index > middle);
    }

    /// Frees a row for a writer if needed. One device cannot make the gateway forget others,
    /// however often it boots.
    fn evict_for(&mut self, writer: &Writer) {
        if let Writer::Device(name, _) = writer {
            let key_for = |boot| Writer::Device(name.clone(), boot);
            let boots = self.0.range(key_for(0)..=key_for(u64::MAX));
            let oldest = boots.clone().min_by_key(|(_, written)| written.index);
            if boots.count() >= BOOTS_MAX
                && let Some(oldest) = oldest.map(|(writer, _)| writer.clone())
            {
                self.0.remove(&oldest);
            }
        }
        if self.0.len() >= WRITERS_MAX {
            self.forget_half();
        }
    }

    /// Forgets half of the writers of the more numerous kind, so that short-lived producers do not
    /// evict devices.
    fn forget_half(&mut self) {
        let is_device = |writer: &Writer| matches!(writer, Writer::Device(..));
        let devices = self.0.keys().filter(|writer| is_device(writer)).count();
        let evicts_devices = 2 * devices > self.0.len();
        let candidates = self
            .0
            .iter()
            .filter(|(writer, _)| is_device(writer) == evicts_devices);
        let mut indexes: Vec<u64> = candidates.map(|(_, written)| written.index).collect();
        let half = indexes.len() / 2;
        let (_, &mut middle, _) = indexes.select_nth_unstable(half);
        self.0.retain(|writer, written| {
            is_device(writer) != evicts_devices || written.index > middle
        });
    }
}

#[cfg(test)]
mod tests;
