//! The table of writers: what those who number their records have written last.
//!
//! ```text
//! producer 7 in orders[0]   epoch 2    numbers 40..=43 at offset 1200, 44..=44 at 1204, …
//! device "press1", boot 3              numbers 0..118, 120..121
//! ```
//! Somebody who got no answer sends the same again. The leader asks the table before it gives
//! offsets, so a repeat is never written; apply only notes what was. A producer sends in order: its
//! last batches are enough. Records of a device may come late, by way of another gateway: 118 and
//! 119 of the example are still new, whenever they come.
//!
//! Bounded by number: once there are 30,000 writers, half of the producers or of the devices are
//! forgotten: those that wrote longest ago in the log. No clock decides. A forgotten writer is
//! taken for a new one: should it send its last records again just then, they are stored twice.
//! From level 7 on a topic with an eighth of all rows gives up its own first, so that a crowd of
//! producers in one topic makes nobody else forgotten.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use edge_log::TopicPartition;
use kafka_wire::BatchHeader;
use serde::{Deserialize, Serialize};

use super::partition::add_span;
use crate::model::error::Refused;
use crate::model::heap::{block_bytes, tree_bytes};

/// Writers remembered.
const WRITERS_MAX: usize = 30_000;

/// Batches of a producer: as many as it has on the way at once.
const BATCHES_MAX: usize = 5;

/// Ranges of a device; beyond it the lowest is forgotten.
const RANGES_MAX: usize = 64;

/// Boots of one device; a new one replaces the one that wrote longest ago.
const BOOTS_MAX: usize = 4;

/// Partitions remembered of one device.
const PARTITIONS_MAX: usize = 16;

/// Numbers of a producer go from 0 to this, and then from 0 again.
const NUMBER_MAX: i32 = i32::MAX;

/// Somebody who numbers what he sends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Writer {
    /// An idempotent Kafka producer, in one partition.
    Producer(i64, TopicPartition),
    /// A device since one of its boots.
    Device(String, u64),
}

/// Numbers that a writer has used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// Of a producer.
    epoch: i16,
    /// Of a producer: first and last number of each batch, and its base offset.
    batches: Vec<(i32, i32, i64)>,
    /// Of a device: numbers `from..to`, ascending.
    ranges: Vec<(i64, i64)>,
    /// Of a device: where its records are, in order. One too many: nobody knows any more.
    partitions: Vec<TopicPartition>,
    /// Index of the last frame with records of it.
    index: u64,
}

impl Written {
    /// Offset of a producer's batch that was written before; none if it is new and follows.
    pub fn offset_of(&self, header: &BatchHeader) -> Result<Option<i64>, Refused> {
        let (first, last) = numbers(header);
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

    /// A producer's batch was written.
    pub fn note_batch(&mut self, header: &BatchHeader) {
        if header.producer_epoch != self.epoch {
            self.epoch = header.producer_epoch;
            self.batches.clear();
        }
        let (first, last) = numbers(header);
        self.batches.push((first, last, header.base_offset));
        let beyond = self.batches.len().saturating_sub(BATCHES_MAX);
        self.batches.drain(..beyond);
    }

    /// Epoch of a producer, and the number of its last record.
    pub fn last_of_producer(&self) -> (i16, i32) {
        (self.epoch, self.batches.last().map_or(-1, |batch| batch.1))
    }

    /// Whether a device's record is there.
    pub fn has(&self, number: i64) -> bool {
        let of_it = |&(from, to): &(i64, i64)| (from..to).contains(&number);
        self.ranges.iter().any(of_it)
    }

    /// The number after the last record of a device that is there.
    pub fn next(&self) -> i64 {
        self.ranges.last().map_or(0, |&(_, to)| to)
    }

    /// Records `from..to` of a device were written.
    pub fn note_range(&mut self, from: i64, to: i64) {
        add_span(&mut self.ranges, from, to);
        let beyond = self.ranges.len().saturating_sub(RANGES_MAX);
        self.ranges.drain(..beyond);
    }

    /// The partitions that hold all records of a device. `None` means not known, as they are many.
    pub fn partitions(&self) -> Option<&[TopicPartition]> {
        let is_known = (1..=PARTITIONS_MAX).contains(&self.partitions.len());
        is_known.then_some(&self.partitions)
    }

    /// Records of a device went to this partition. Returns whether that is news.
    pub fn note_partition(&mut self, tp: TopicPartition) -> bool {
        let place = self.partitions.binary_search(&tp);
        let news = place
            .err()
            .filter(|_| self.partitions.len() <= PARTITIONS_MAX);
        news.inspect(|at| self.partitions.insert(*at, tp)).is_some()
    }
}

/// First and last number of a producer's batch.
fn numbers(header: &BatchHeader) -> (i32, i32) {
    let first = header.base_sequence;
    (
        first,
        first.wrapping_add(header.last_offset_delta) & NUMBER_MAX,
    )
}

/// Part of the state.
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
            Writer::Producer(id, place) if *place == tp => Some((*id, row)),
            _ => None,
        })
    }

    /// Forgets the producers whose ids are not kept. Devices stay.
    pub(super) fn retain_producers(&mut self, is_kept: impl Fn(i64) -> bool) {
        self.0.retain(|writer, _| match writer {
            Writer::Producer(id, _) => is_kept(*id),
            Writer::Device(..) => true,
        });
    }

    /// The row of a writer that has records in the frame at this index.
    pub fn writes(&mut self, writer: Writer, index: u64) -> &mut Written {
        if !self.0.contains_key(&writer) {
            self.make_room_for(&writer);
        }
        let written = self.0.entry(writer).or_default();
        written.index = index;
        written
    }

    /// Before a new writer comes to a full table: forgets the older half of the producers of the
    /// topic that has most, if it is crowded.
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
        let is_there =
            |writer: &Writer| matches!(writer, Writer::Producer(_, tp) if tp.topic == topic);
        self.0
            .retain(|writer, written| !is_there(writer) || written.index > middle);
    }

    /// Frees a row for a writer if needed. One device cannot make the gateway forget others,
    /// however often it boots.
    fn make_room_for(&mut self, writer: &Writer) {
        if let Writer::Device(name, _) = writer {
            let of_device = |boot| Writer::Device(name.clone(), boot);
            let boots = self.0.range(of_device(0)..=of_device(u64::MAX));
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

    /// Forgets half of the writers of the more numerous kind, so that producers that come and go
    /// cost no device its row.
    fn forget_half(&mut self) {
        let is_device = |writer: &Writer| matches!(writer, Writer::Device(..));
        let devices = self.0.keys().filter(|writer| is_device(writer)).count();
        let of_devices = 2 * devices > self.0.len();
        let many = self
            .0
            .iter()
            .filter(|(writer, _)| is_device(writer) == of_devices);
        let mut indexes: Vec<u64> = many.map(|(_, written)| written.index).collect();
        let half = indexes.len() / 2;
        let (_, &mut middle, _) = indexes.select_nth_unstable(half);
        self.0
            .retain(|writer, written| is_device(writer) != of_devices || written.index > middle);
    }
}

#[cfg(test)]
mod tests;
