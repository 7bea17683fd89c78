//! Compares the frames of a backup with its state: counts their records, and finds missing ones.
//!
//! Both the writer and the reader of a backup use this module. Missing records can be detected from
//! their offsets only in topics that were never compacted.

use std::collections::BTreeMap;

use edge_log::{Entry, Frame, Item};
use edge_site::state::State;
use edge_site::{RecordBatch, TopicId, TopicPartition, is_internal};

use crate::manifest::Count;

/// The maximum number of ranges of missing records in a backup.
const MISSING_MAX: usize = 10_000;

/// Tracks how much of each partition the frames seen so far cover.
pub struct Coverage {
    partitions: BTreeMap<TopicPartition, Partition>,
    /// The index and the term of the state.
    last: (u64, u64),
    next_index: u64,
    frames: u64,
    /// Offsets `from..to` that should have records and have none.
    pub missing: Vec<(TopicPartition, i64, i64)>,
}

struct Partition {
    /// Whether the topic is not an internal one.
    is_ordinary: bool,
    /// The offset after the last record so far.
    next: i64,
    end: i64,
    /// The ranges in which every offset has a record.
    filled: Vec<(i64, i64)>,
    records: u64,
}

impl Partition {
    /// Advances to the offset `to`, and returns the skipped ranges that should have had records.
    fn skip_to(&mut self, to: i64) -> impl Iterator<Item = (i64, i64)> {
        let from = self.next;
        self.next = from.max(to);
        let skipped = self
            .filled
            .iter()
            .map(move |it| (it.0.max(from), it.1.min(to)));
        skipped.filter(|(from, to)| from < to)
    }
}

impl Coverage {
    /// Expects all records of a state, or only those of its internal topics.
    pub fn of(state: &State, state_only: bool) -> Coverage {
        let mut partitions = BTreeMap::new();
        for (&topic, stored) in &state.topics {
            let is_ordinary = !is_internal(&stored.name);
            let all = (0..).zip(&stored.partitions);
            for (partition, marks) in all.filter(|_| !(is_ordinary && state_only)) {
                let tp = TopicPartition { topic, partition };
                let next = state.first_stored(tp);
                if next >= marks.end {
                    continue;
                }
                let expected = Partition {
                    is_ordinary,
                    next,
                    end: marks.end,
                    filled: state.filled_offsets(tp),
                    records: 0,
                };
                partitions.insert(tp, expected);
            }
        }
        Coverage {
            partitions,
            last: (state.applied_index, state.applied_term),
            next_index: 1,
            frames: 0,
            missing: Vec::new(),
        }
    }

    /// The next offset that is expected in each partition.
    pub fn starts(&self) -> BTreeMap<TopicPartition, i64> {
        let all = self.partitions.iter();
        all.map(|(tp, partition)| (*tp, partition.next)).collect()
    }

    /// Handles the next frame. An error describes how it contradicts the state.
    pub fn handle_frame(&mut self, entry: &Entry) -> Result<(), &'static str> {
        if !(self.next_index..=self.last.0).contains(&entry.index) || entry.term > self.last.1 {
            return Err("a frame is out of order");
        }
        let frame = Frame::decode(entry.data.clone()).ok();
        let frame = frame.filter(|frame| frame.header().proposer_term == entry.term);
        for item in frame.ok_or("a frame cannot be decoded")?.items() {
            let Item::Batch { partition, batch } = item else {
                return Err("a frame has a control entry");
            };
            let batch = RecordBatch::parse_stored(batch);
            self.handle_batch(partition, &batch.or(Err("a batch cannot be decoded"))?)?;
        }
        (self.next_index, self.frames) = (entry.index + 1, self.frames + 1);
        Ok(())
    }

    fn handle_batch(
        &mut self,
        tp: TopicPartition,
        batch: &RecordBatch,
    ) -> Result<(), &'static str> {
        let partition = self.partitions.get_mut(&tp);
        let partition = partition.ok_or("a batch belongs to no partition")?;
        let base = batch.base_offset();
        if !(0..partition.end).contains(&base) || batch.next_offset() > partition.end {
            return Err("a batch lies outside of its partition");
        }
        let missing = partition.skip_to(base).map(|(from, to)| (tp, from, to));
        self.missing.extend(missing);
        // The first batch may begin before the start of its partition.
        let offsets = (batch.next_offset() - partition.next).max(0).unsigned_abs();
        if !batch.header().is_control() {
            partition.records += offsets.min(batch.record_count().into());
        }
        partition.next = partition.next.max(batch.next_offset());
        match self.missing.len() <= MISSING_MAX {
            true => Ok(()),
            false => Err("records are missing in more than 10 000 places"),
        }
    }

    /// Marks all remaining records as missing, and returns the totals.
    pub fn finish(&mut self, damaged_regions: u64) -> Count {
        for (tp, partition) in &mut self.partitions {
            let missing = partition.skip_to(partition.end);
            self.missing
                .extend(missing.map(|(from, to)| (*tp, from, to)));
        }
        let lost = self.missing.iter().map(|(_, from, to)| to.abs_diff(*from));
        Count {
            frames: self.frames,
            messages: self.messages_by_topic().values().sum(),
            lost_messages: lost.fold(0, u64::saturating_add),
            damaged_places: damaged_regions,
            spooled_messages: 0,
        }
    }

    /// The number of messages seen so far in each non-internal, non-empty topic.
    pub fn messages_by_topic(&self) -> BTreeMap<TopicId, u64> {
        let mut counts = BTreeMap::new();
        for (tp, partition) in self.partitions.iter().filter(|(_, it)| it.is_ordinary) {
            *counts.entry(tp.topic).or_default() += partition.records;
        }
        counts
    }
}
