//! The markers of transactions that compaction leaves out.
//!
//! ```text
//! one producer   data commit  dead commit  dead commit  data abort  dead commit  data commit
//! afterwards     data commit                    commit       abort               data commit
//! ```
//! A commit marker stays as long as a record of its transaction does, because MQTT subscribers get
//! the records at the marker. After that it goes if the next marker of its producer commits, too.
//! So ten commits a second leave a marker for each record that is left, and two for each abort.
//! Each producer's first marker among the slices that are rewritten together stays as well, because
//! its records may be in an earlier one.
//!
//! An abort marker stays. A consumer is told of the aborted transaction with each fetch, and
//! without the marker it would skip all later records of that producer. Pure.

use std::collections::{HashMap, HashSet};

use kafka_wire::{BatchHeader, RecordBatch};

use crate::TopicPartition;

/// Producers, and aborts, that a round remembers. With more of them, further markers stay.
const KNOWN_MAX: usize = 16_384;

/// The markers that a round has met.
#[derive(Clone, Debug, Default)]
pub struct Markers {
    /// By partition and producer id.
    producers: HashMap<(TopicPartition, i64), Producer>,
    /// Commit markers that an abort marker follows.
    before_abort: HashSet<(TopicPartition, i64)>,
}

#[derive(Clone, Copy, Debug)]
struct Producer {
    /// Offset of its newest commit marker.
    last_commit: i64,
    /// An abort of it found no space: its later markers are not noted.
    is_closed: bool,
}

impl Markers {
    /// A marker there is; those of a partition come in the order of their offsets.
    pub fn note(&mut self, partition: TopicPartition, marker: &RecordBatch) {
        let commits = marker.marker_commits() == Some(true);
        let key = (partition, marker.header().producer_id);
        let has_space = self.producers.len() < KNOWN_MAX;
        let newest = Producer {
            last_commit: marker.base_offset(),
            is_closed: false,
        };
        match self.producers.get_mut(&key) {
            Some(known) if known.is_closed => {}
            Some(known) if commits => *known = newest,
            Some(known) if self.before_abort.len() < KNOWN_MAX => {
                self.before_abort.insert((partition, known.last_commit));
            }
            Some(known) => known.is_closed = true,
            None if commits && has_space => drop(self.producers.insert(key, newest)),
            None => {}
        }
    }

    /// Whether a marker commits, and so does the next one of its producer.
    pub fn is_spare(&self, partition: TopicPartition, marker: &RecordBatch) -> bool {
        let (offset, key) = (
            marker.base_offset(),
            (partition, marker.header().producer_id),
        );
        let known = self.producers.get(&key);
        known.is_some_and(|known| offset < known.last_commit)
            && !self.before_abort.contains(&(partition, offset))
            && marker.marker_commits() == Some(true)
    }
}

/// During a walk over neighbouring slices: the producers that have no record left behind their last
/// marker, by partition and producer id.
#[derive(Debug, Default)]
pub struct Emptied(HashSet<(TopicPartition, i64)>);

impl Emptied {
    /// A batch keeps some of its records.
    pub fn note_kept(&mut self, partition: TopicPartition, batch: &BatchHeader) {
        if batch.is_transactional() {
            self.0.remove(&(partition, batch.producer_id));
        }
    }

    /// Notes a marker. Returns whether its transaction is known to have no record left.
    pub fn note_marker(&mut self, partition: TopicPartition, marker: &BatchHeader) -> bool {
        let key = (partition, marker.producer_id);
        let is_empty = self.0.contains(&key);
        if self.0.len() < KNOWN_MAX {
            self.0.insert(key);
        }
        is_empty
    }
}
