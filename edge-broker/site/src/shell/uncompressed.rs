//! Uncompressed copies of the batches that this gateway has just built, for live subscribers.
//!
//! The batches would otherwise be decompressed a millisecond after they were compressed. Copying
//! starts when a reader first asks for a copy, and stops when too many remain unclaimed.

use edge_log::TopicPartition;
use kafka_wire::{Compression, RecordBatch};
use rustc_hash::FxHashMap;

/// The copies may take the memory budget's share for recent frames, divided by this number.
pub(crate) const SHARE_DIVISOR: usize = 4;

/// The partition, offset and term of a batch. A leader assigns each offset once, so the copy from a
/// frame that was never committed cannot be mistaken for the batch that replaced it.
type Key = (TopicPartition, i64, i32);

fn key(tp: TopicPartition, batch: &RecordBatch) -> Key {
    let header = batch.header();
    (tp, header.base_offset, header.partition_leader_epoch)
}

/// The copies that nobody has taken yet.
pub(crate) struct Uncompressed {
    copies: FxHashMap<Key, RecordBatch>,
    bytes: usize,
    bytes_max: usize,
    is_wanted: bool,
}

impl Uncompressed {
    pub fn new(bytes_max: usize) -> Uncompressed {
        Uncompressed {
            copies: FxHashMap::default(),
            bytes: 0,
            bytes_max,
            is_wanted: false,
        }
    }

    /// Keeps these copies if they fit, and returns whether more are wanted.
    pub fn add(&mut self, copies: Vec<(TopicPartition, RecordBatch)>) -> bool {
        for (tp, copy) in copies {
            self.bytes += copy.bytes().len();
            self.copies.insert(key(tp, &copy), copy);
        }
        if self.bytes > self.bytes_max {
            *self = Uncompressed::new(self.bytes_max);
        }
        self.is_wanted
    }

    /// Memory that the copies take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes the copy of a committed batch.
    pub fn take(&mut self, tp: TopicPartition, batch: &RecordBatch) -> Option<RecordBatch> {
        self.is_wanted |= batch.compression() != Compression::None;
        let copy = self.copies.remove(&key(tp, batch))?;
        self.bytes -= copy.bytes().len();
        let records = |it: &RecordBatch| it.decompress(self.bytes_max).map(|it| it.bytes().clone());
        debug_assert!(records(&copy) == records(batch));
        Some(copy)
    }
}

#[cfg(test)]
mod tests {
    use kafka_wire::{BatchBuilder, Record};

    use super::*;

    fn partition(partition: u32) -> TopicPartition {
        let topic = Default::default();
        TopicPartition { topic, partition }
    }

    /// A copy of 100 kB, and its batch.
    fn batches(offset: i64, term: i32) -> (RecordBatch, RecordBatch) {
        let mut builder = BatchBuilder::new(Compression::Lz4);
        builder.push(&Record {
            value: Some(vec![1; 100_000].into()),
            ..Record::default()
        });
        (
            builder.uncompressed(offset, term),
            builder.build(offset, term),
        )
    }

    #[test]
    fn a_copy_stands_only_for_its_own_batch() {
        let (mut kept, (copy, batch)) = (Uncompressed::new(512 << 10), batches(7, 2));
        kept.add(vec![(partition(0), copy.clone())]);
        assert!(kept.take(partition(1), &batch).is_none());
        assert!(kept.take(partition(0), &batches(8, 2).1).is_none());
        assert!(kept.take(partition(0), &batches(7, 3).1).is_none());
        assert!(kept.take(partition(0), &batch) == Some(copy));
    }

    #[test]
    fn copies_are_wanted_for_as_long_as_they_are_taken() {
        let (mut kept, tp) = (Uncompressed::new(512 << 10), partition(0));
        assert!(!kept.add(Vec::new()));
        assert!(kept.take(tp, &batches(0, 1).1).is_none());
        for (copy, batch) in (1..10).map(|offset| batches(offset, 1)) {
            assert!(kept.add(vec![(tp, copy)]));
            assert!(kept.take(tp, &batch).is_some());
        }
        let left_lying = (10..20).position(|offset| !kept.add(vec![(tp, batches(offset, 1).0)]));
        assert_eq!(left_lying, Some(5));
        assert!(kept.copies.is_empty());
    }
}
