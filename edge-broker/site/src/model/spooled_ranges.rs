//! Remembers which records came into the log from a spool, and may thus be behind newer ones.
//!
//! Every gateway notes this from the marks of late frames, so a new leader knows it too. Rules and
//! MQTT uplinks ask for it.

use std::collections::VecDeque;
use std::ops::Range;

use edge_log::TopicPartition;
use kafka_wire::RecordBatch;
use rustc_hash::FxHashMap;

/// The number of ranges that are kept for a partition. The oldest are forgotten first.
const RANGES_MAX: usize = 1024;

/// Consecutive records from a spool.
#[derive(Clone, Debug)]
pub(crate) struct SpooledRange {
    /// The leader's term. If this log is replaced by a copy, other records get these offsets.
    leader_epoch: i32,
    offsets: Range<i64>,
    /// How far the clock of the spool's gateway was behind the leader's, or 0 if it was not.
    clock_behind_ms: i64,
}

impl SpooledRange {
    pub fn of(batch: &RecordBatch, clock_behind_ms: i64) -> SpooledRange {
        SpooledRange {
            leader_epoch: batch.header().partition_leader_epoch,
            offsets: batch.base_offset()..batch.next_offset(),
            clock_behind_ms: clock_behind_ms.max(0),
        }
    }
}

/// The latest ranges of each partition, in the order in which they were written.
#[derive(Default)]
pub(crate) struct SpooledRanges(FxHashMap<TopicPartition, VecDeque<SpooledRange>>);

impl SpooledRanges {
    pub fn add(&mut self, tp: TopicPartition, new: SpooledRange) {
        let ranges = self.0.entry(tp).or_default();
        if let Some(last) = ranges.back_mut()
            && last.leader_epoch == new.leader_epoch
            && last.offsets.end == new.offsets.start
        {
            last.offsets.end = new.offsets.end;
            last.clock_behind_ms = last.clock_behind_ms.max(new.clock_behind_ms);
            return;
        }
        if ranges.len() == RANGES_MAX {
            ranges.pop_front();
        }
        ranges.push_back(new);
    }

    /// If the batch came from a spool, returns how far its gateway's clock was behind.
    pub fn clock_behind_ms(&self, tp: TopicPartition, batch: &RecordBatch) -> Option<i64> {
        let offset = batch.base_offset();
        let newest_first = self.0.get(&tp)?.iter().rev();
        let range = newest_first
            .take_while(|it| offset < it.offsets.end)
            .find(|it| it.offsets.contains(&offset))?;
        let is_same_term = range.leader_epoch == batch.header().partition_leader_epoch;
        is_same_term.then_some(range.clock_behind_ms)
    }
}
