//! Decides which transaction markers compaction removes. Does no I/O.
//!
//! ```text
//! one producer   data commit  dead commit  dead commit  data abort  dead commit  data commit
//! afterwards     data commit                    commit       abort               data commit
//! ```
//! A commit marker stays as long as a record of its transaction does, because MQTT subscribers get
//! the records at the marker. After that it is removed if the next marker of its producer is also a
//! commit. Even ten commits a second thus leave only one marker for each surviving record, and two
//! for each abort. Each producer's first marker among the slices that are rewritten together also
//! stays, because its records may be in an earlier slice.
//!
//! An abort marker always stays. Each fetch reports the aborted transaction to the consumer, which
//! would skip all later records of that producer if the marker were missing.

use std::collections::{HashMap, HashSet};

use kafka_wire::{BatchHeader, RecordBatch};

use crate::TopicPartition;

/// How many producers, and how many aborts, a round tracks. Beyond that, further markers are not
/// removed.
const TRACKED_MAX: usize = 16_384;

/// The markers that a round has seen.
#[derive(Clone, Debug, Default)]
pub struct Markers {
    /// The producers, keyed by partition and producer id.
    producers: HashMap<(TopicPartition, i64), Producer>,
    /// The commit markers that are followed by an abort marker, as partition and offset.
    before_abort: HashSet<(TopicPartition, i64)>,
}

#[derive(Clone, Copy, Debug)]
struct Producer {
    /// Offset of its newest commit marker.
    last_commit: i64,
    /// Set when `before_abort` was too full to record one of this producer's aborts. Its later
    /// markers are then ignored.
    is_closed: bool,
}

impl Markers {
    /// Records a marker. The markers of a partition must be passed in offset order.
    pub fn note(&mut self, partition: TopicPartition, marker: &RecordBatch) {
        let is_commit = marker.marker_commits() == Some(true);
        let key = (partition, marker.header().producer_id);
        let has_space = self.producers.len() < TRACKED_MAX;
        let newest = Producer {
            last_commit: marker.base_offset(),
            is_closed: false,
        };
        match self.producers.get_mut(&key) {
            Some(producer) if producer.is_closed => {}
            Some(producer) if is_commit => *producer = newest,
            Some(producer) if self.before_abort.len() < TRACKED_MAX => {
                self.before_abort.insert((partition, producer.last_commit));
            }
            Some(producer) => producer.is_closed = true,
            None if is_commit && has_space => drop(self.producers.insert(key, newest)),
            None => {}
        }
    }

    /// Whether `marker` and the next marker of the same producer are both commit markers.
    pub fn is_redundant(&self, partition: TopicPartition, marker: &RecordBatch) -> bool {
        let (offset, key) = (
            marker.base_offset(),
            (partition, marker.header().producer_id),
        );
        let producer = self.producers.get(&key);
        producer.is_some_and(|producer| offset < producer.last_commit)
            && !self.before_abort.contains(&(partition, offset))
            && marker.marker_commits() == Some(true)
    }
}

/// The producers that have no surviving record after their last marker, by partition and producer
/// id. The set is maintained during a scan of adjacent slices.
#[derive(Debug, Default)]
pub struct Emptied(HashSet<(TopicPartition, i64)>);

impl Emptied {
    /// Notes that some records of a batch survive compaction.
    pub fn note_kept(&mut self, partition: TopicPartition, batch: &BatchHeader) {
        if batch.is_transactional() {
            self.0.remove(&(partition, batch.producer_id));
        }
    }

    /// Notes a marker. Returns whether its transaction is known to have no record left.
    pub fn note_marker(&mut self, partition: TopicPartition, marker: &BatchHeader) -> bool {
        let key = (partition, marker.producer_id);
        let is_empty = self.0.contains(&key);
        if self.0.len() < TRACKED_MAX {
            self.0.insert(key);
        }
        is_empty
    }
}
