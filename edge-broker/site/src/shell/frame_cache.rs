//! A bounded cache of the newest committed frames, so that readers that keep up need no disk
//! access.

use std::collections::VecDeque;
use std::sync::Arc;

use edge_log::TopicPartition;
use kafka_wire::RecordBatch;
use rustc_hash::FxHashMap;

use crate::model::committed_frame::CommittedFrame;

/// The approximate size of a frame or batch in the log, without its records.
const OVERHEAD_BYTES: usize = 128;
/// The additional memory for a frame's allocations. It matters for frames with a single message.
const ALLOCATION_BYTES: usize = 192;

/// A frame and its proposal number, which is 0 if another gateway proposed it.
pub(crate) type WithProposal = (Arc<CommittedFrame>, u64);

/// Frames by index and batches by partition.
pub(crate) struct FrameCache {
    frames: VecDeque<WithProposal>,
    batches: FxHashMap<TopicPartition, VecDeque<RecordBatch>>,
    bytes: usize,
    bytes_max: usize,
    /// Every committed frame from this index on is here.
    complete_from: u64,
    /// The last committed frame with batches.
    committed: u64,
    /// The total size of all frames that were ever added.
    pub committed_bytes: u64,
}

impl FrameCache {
    pub fn new(bytes_max: usize, committed: u64) -> Self {
        FrameCache {
            frames: VecDeque::new(),
            batches: FxHashMap::default(),
            bytes: 0,
            bytes_max,
            complete_from: committed + 1,
            committed,
            committed_bytes: 0,
        }
    }

    pub fn push(&mut self, mut frame: CommittedFrame, own_proposal: u64) {
        frame.batches.shrink_to_fit();
        let bytes = bytes_of(&frame);
        self.bytes += bytes + ALLOCATION_BYTES;
        self.committed_bytes += bytes as u64;
        for (tp, batch) in &frame.batches {
            self.batches
                .entry(*tp)
                .or_default()
                .push_back(batch.clone());
        }
        self.committed = self.committed.max(frame.index);
        self.frames.push_back((Arc::new(frame), own_proposal));
        self.evict_beyond(self.bytes_max);
    }

    /// Releases all but the newest frames. A reader that is further behind reads the disk.
    pub fn shrink(&mut self) {
        self.evict_beyond(self.bytes_max / 32);
        self.frames.shrink_to_fit();
        self.batches.values_mut().for_each(VecDeque::shrink_to_fit);
    }

    fn evict_beyond(&mut self, bytes: usize) {
        while self.bytes > bytes && self.frames.len() > 1 {
            self.pop();
        }
    }

    /// Drops the frames before `index`, which retention or compaction has reached. A quiet log
    /// would keep them here for months, and readers would get records that are gone.
    pub fn forget_before(&mut self, index: u64) {
        while self.frames.front().is_some_and(|one| one.0.index < index) {
            self.pop();
        }
    }

    fn pop(&mut self) {
        let Some((frame, _)) = self.frames.pop_front() else {
            return;
        };
        self.bytes -= bytes_of(&frame) + ALLOCATION_BYTES;
        self.complete_from = frame.index + 1;
        for (tp, _) in &frame.batches {
            if let Some(batches) = self.batches.get_mut(tp) {
                batches.pop_front();
                if batches.is_empty() {
                    self.batches.remove(tp);
                }
            }
        }
    }

    /// Memory that the frames take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn committed(&self) -> u64 {
        self.committed
    }

    /// Finds the first frame at or after `index`, or reports how far the log must be read from
    /// disk.
    pub fn find(&self, index: u64) -> Found {
        if index < self.complete_from {
            return Found::OnDisk {
                to: self.complete_from,
            };
        }
        // Most readers have caught up, and a search would touch frames all over the memory.
        let mut newest = self.frames.iter().rev().take(2);
        let at = match newest.position(|one| one.0.index < index) {
            Some(unread) => self.frames.len() - unread,
            None => self.frames.partition_point(|one| one.0.index < index),
        };
        match self.frames.get(at) {
            Some(frame) => Found::Here(frame.clone()),
            None => Found::Nothing {
                committed: self.committed,
            },
        }
    }

    /// The batches from the one that contains `from` on, or `None` if that batch is not cached.
    ///
    /// The batch may not be cached yet, because a partition's offsets can be published before its
    /// last frame is pushed. An empty list would wrongly tell the reader that those records are
    /// gone.
    pub fn read(
        &self,
        tp: TopicPartition,
        from: i64,
        bytes_max: usize,
    ) -> Option<Vec<RecordBatch>> {
        let batches = self.batches.get(&tp)?;
        if batches.front()?.base_offset() > from {
            return None;
        }
        let at = batches.partition_point(|batch| batch.next_offset() <= from);
        let mut out = Vec::new();
        let mut bytes = 0;
        for batch in batches.iter().skip(at) {
            bytes += batch.bytes().len();
            if bytes > bytes_max && !out.is_empty() {
                break;
            }
            out.push(batch.clone());
        }
        (!out.is_empty()).then_some(out)
    }
}

/// The result of looking up a frame in the cache.
pub(crate) enum Found {
    Here(WithProposal),
    OnDisk { to: u64 },
    Nothing { committed: u64 },
}

fn bytes_of(frame: &CommittedFrame) -> usize {
    let batches = frame
        .batches
        .iter()
        .map(|(_, batch)| batch.bytes().len() + OVERHEAD_BYTES);
    batches.sum::<usize>() + OVERHEAD_BYTES
}

#[cfg(test)]
mod tests;
