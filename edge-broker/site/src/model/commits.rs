//! Finds the transactions that a frame commits, for readers that receive transactional records only
//! once they are committed.
//!
//! ```text
//! frame      7      8       9      10      11          12
//! batch      A 40   plain   B 42   A 43    B aborts    A commits, span 40..44
//! they get          41                                 40  43
//! ```
//! The records keep their offsets but count as part of their marker's frame, so positions still
//! grow in the order of delivery. Nothing is buffered for an open transaction. The marker stores
//! where its records are, and they are read from their partition again in pieces. This module does
//! no I/O.
//!
//! A session advances past a transaction in one step, and a session that is at its limit drops the
//! whole transaction. The records use memory only at QoS 2 in a persistent session, about 60 bytes
//! each.

use std::ops::Range;

use bytes::Bytes;
use edge_log::TopicPartition;
use kafka_wire::RecordBatch;
use serde::{Deserialize, Serialize};

use super::committed_frame::{CommittedFrame, LogPosition};

/// How many offsets the first search goes back for a transaction whose marker has no span.
const LOOK_BACK_OFFSETS: i64 = 64;

/// The position of a transaction's records in one partition, as its commit marker stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionSpan {
    /// The offsets from the transaction's first record through its last. Batches of other producers
    /// may lie in between.
    pub offsets: Range<i64>,
    /// The frame of the first record, or `None` if that was written under another leader.
    pub first_frame: Option<u64>,
}

impl TransactionSpan {
    /// Encodes the span for storing in a marker.
    pub fn encode(&self) -> Bytes {
        postcard::to_vec(self).unwrap_or_default().into()
    }

    /// The span in a marker. Version 0.2 wrote none.
    fn of(marker: &RecordBatch) -> Option<TransactionSpan> {
        postcard::from_bytes(&marker.marker_span()?).ok()
    }
}

/// A transaction that a frame commits in one partition.
#[derive(Clone, Debug)]
pub struct Commit {
    pub tp: TopicPartition,
    pub producer_id: i64,
    pub marker_offset: i64,
    /// The part that has not been read yet. If the marker has no span, this is `None` until
    /// [`Commit::search`] has found it.
    pub span: Option<TransactionSpan>,
}

impl Commit {
    /// Finds the span that a marker lacks. The transaction begins after its producer's previous
    /// marker, or with its producer's first batch. `read` returns some batches from an offset on.
    pub fn search<E>(
        &self,
        read: impl Fn(i64) -> Result<Vec<RecordBatch>, E>,
    ) -> Result<TransactionSpan, E> {
        let mut back = LOOK_BACK_OFFSETS;
        loop {
            let mut next = self.marker_offset.saturating_sub(back).max(0);
            let (mut offsets, mut found_start) = (None::<Range<i64>>, next == 0);
            while next < self.marker_offset {
                let batches = read(next)?;
                next = batches.last().map_or(i64::MAX, RecordBatch::next_offset);
                for batch in batches.iter().filter(|batch| self.is_preceded_by(batch)) {
                    let header = batch.header();
                    found_start |= header.is_control() || header.base_sequence == 0;
                    let first = offsets.map_or(header.base_offset, |so_far| so_far.start);
                    offsets = (!header.is_control()).then_some(first..batch.next_offset());
                }
            }
            if found_start {
                return Ok(TransactionSpan {
                    offsets: offsets.unwrap_or_default(),
                    first_frame: None,
                });
            }
            back = back.saturating_mul(4);
        }
    }

    /// Whether `batch` is a transactional batch that the same producer wrote before this marker.
    fn is_preceded_by(&self, batch: &RecordBatch) -> bool {
        let header = batch.header();
        header.is_transactional()
            && header.producer_id == self.producer_id
            && header.base_offset < self.marker_offset
    }

    fn unread(&self) -> Range<i64> {
        let span = self.span.as_ref();
        span.map_or(0..0, |span| span.offsets.clone())
    }

    /// Whether `batch` contains unread records of this transaction.
    fn has_unread_in(&self, batch: &RecordBatch) -> bool {
        let unread = self.unread();
        batch.base_offset() < unread.end
            && batch.next_offset() > unread.start
            && self.is_preceded_by(batch)
            && !batch.header().is_control()
    }
}

/// The transactions that one frame commits and that have not been fully read yet.
#[derive(Debug)]
pub struct Commits {
    /// The frame without its batches.
    frame: CommittedFrame,
    pub left: Vec<Commit>,
}

impl Commits {
    /// Returns the frame without its transactional batches, and the transactions that it commits. A
    /// leader puts no records into a frame with markers.
    pub fn split(frame: &CommittedFrame) -> (CommittedFrame, Option<Commits>) {
        let all = frame.batches.iter();
        let markers = all
            .clone()
            .filter(|(_, it)| it.marker_commits() == Some(true));
        let commit = |(tp, marker): &(_, RecordBatch)| Commit {
            tp: *tp,
            producer_id: marker.header().producer_id,
            marker_offset: marker.base_offset(),
            span: TransactionSpan::of(marker),
        };
        let left: Vec<_> = markers.map(commit).collect();
        let commits = (!left.is_empty()).then(|| Commits {
            frame: with_batches(frame, Vec::new()),
            left,
        });
        let plain = all.filter(|(_, batch)| !batch.header().is_transactional());
        (with_batches(frame, plain.cloned().collect()), commits)
    }

    /// The index of the frame.
    pub fn index(&self) -> u64 {
        self.frame.index
    }

    /// The first position that was not read. All spans must be known.
    pub fn next(&self) -> Option<LogPosition> {
        let unread = self.left.iter().filter(|one| !one.unread().is_empty());
        let (partition, offset) = unread.map(|one| (one.tp, one.unread().start)).min()?;
        Some(LogPosition {
            frame: self.index(),
            partition,
            offset,
        })
    }

    /// The offset after the last record to be read from a partition. All spans must be known.
    pub fn end_in(&self, tp: TopicPartition) -> i64 {
        let here = self.left.iter().filter(|one| one.tp == tp);
        here.map(|one| one.unread().end).max().unwrap_or(0)
    }

    /// Leaves out all records before a position.
    pub fn skip_to(&mut self, to: LogPosition) {
        if to.frame != self.index() {
            return;
        }
        self.left.retain(|one| one.tp >= to.partition);
        let here = self.left.iter_mut().filter(|one| one.tp == to.partition);
        for span in here.filter_map(|one| one.span.as_mut()) {
            span.offsets.start = span.offsets.start.max(to.offset);
        }
    }

    /// Makes the next piece of the frame from batches that were read at [`Commits::next`].
    pub fn take(&mut self, from: LogPosition, batches: Vec<RecordBatch>) -> CommittedFrame {
        let offset = batches.last().map_or(i64::MAX, RecordBatch::next_offset);
        let here: Vec<_> = self
            .left
            .iter()
            .filter(|it| it.tp == from.partition)
            .collect();
        let batches = batches.into_iter();
        let wanted = batches.filter(|batch| here.iter().any(|one| one.has_unread_in(batch)));
        let wanted = wanted.map(|batch| (from.partition, batch)).collect();
        self.skip_to(LogPosition { offset, ..from });
        with_batches(&self.frame, wanted)
    }

    /// Returns the final piece of the frame, which has no records.
    pub fn finish(self) -> CommittedFrame {
        self.frame
    }
}

fn with_batches(
    frame: &CommittedFrame,
    batches: Vec<(TopicPartition, RecordBatch)>,
) -> CommittedFrame {
    CommittedFrame { batches, ..*frame }
}

/// Tracks how many frames after being written the transactional records of a topic are delivered. A
/// reader that has not reached the delivering frame loses messages when these records are removed.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommitLag {
    /// The most frames between the first record of a transaction and its marker.
    frames_max: u64,
    /// The frame of the last marker whose transaction began in an unknown frame.
    unknown_to: u64,
}

impl CommitLag {
    /// Records that a reader has reached a commit in the frame at `index`.
    pub fn note(&mut self, commit: &Commit, index: u64) {
        match commit.span.as_ref().and_then(|span| span.first_frame) {
            Some(first) => self.frames_max = self.frames_max.max(index.saturating_sub(first)),
            None => self.unknown_to = self.unknown_to.max(index),
        }
    }

    /// The last frame that can deliver records which were written up to the frame `written`.
    pub fn last_delivery(self, written: u64) -> u64 {
        written.saturating_add(self.frames_max).max(self.unknown_to)
    }
}

#[cfg(test)]
mod tests;
