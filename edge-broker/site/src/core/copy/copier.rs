//! The state machine that copies the log from other gateways, in rounds of a checkpoint and the
//! frames up to it.
//!
//! ```text
//! round 1   state at 900   frames 121 to 900     meanwhile the site wrote much more
//! round 2   state at 980   frames 901 to 980     little is left, so Raft replicates the rest
//! ```
//! The copier does no I/O. [`Copier::poll`] returns the next action, and [`Copier::handle_answer`]
//! accepts a response from any gateway. Each attempt creates a new copier, which resumes from what
//! the store already has.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use edge_log::{Checkpoint, Entry, EntryKind, Frame, Item, TopicPartition};
use kafka_wire::RecordBatch;

use super::{Copied, CopyAnswer, CopyError, CopyRequest};
use crate::model::State;
use crate::model::collect::CollectTree;
use crate::model::state::holes::{self, Span};

/// The copy fails after this many checkpoints that do not list this gateway as a member. A few are
/// normal, because the site may admit it after the copy has begun.
const NON_MEMBER_MAX: u32 = 30;

/// The next thing to do for a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Todo {
    /// Ask another gateway; its answer goes to [`Copier::handle_answer`].
    Ask(CopyRequest),
    /// Records below these offsets are not needed any more, and may be deleted to free space.
    Free(BTreeMap<TopicPartition, i64>),
    /// Write these entries to the store.
    Store(Vec<Entry>),
    /// Close the current slice, because the source lacks records here. The check at start-up only
    /// detects holes between slices.
    Close,
    /// Everything up to this checkpoint is in the store. Save the checkpoint, and restart.
    Save(Checkpoint),
}

/// A copy in progress.
pub struct Copier {
    store_id: u64,
    /// The lowest acceptable checkpoint index.
    reach_index: u64,
    next_index: u64,
    /// The copy ends when at most this many bytes remain, which Raft can replicate with a margin.
    rest_bytes: u64,
    /// Whether no frame has been stored yet.
    is_new: bool,
    phase: Phase,
    todo: VecDeque<Todo>,
    copied: Copied,
    left_bytes: u64,
    /// The number of checkpoints received that did not list this gateway as a member.
    non_member_count: u32,
    /// The site's state from the current round's checkpoint.
    state: Box<State>,
    /// The next expected offset of each partition seen since the last hole.
    ends: BTreeMap<TopicPartition, i64>,
}

enum Phase {
    /// Downloading a checkpoint. Holds the part received so far.
    State(Option<(Checkpoint, Vec<u8>)>),
    /// Downloading the frames up to this checkpoint.
    Frames(Checkpoint),
}

impl Copier {
    /// Creates a copier for the store with this id, which lacks the frames from `next_index` on.
    /// The copy must extend to at least `reach_index`, which covers all that the store wrote
    /// itself, committed or not. `window_bytes` is how much of its log the site retains for Raft.
    pub fn new(store_id: u64, reach_index: u64, next_index: u64, window_bytes: u64) -> Copier {
        Copier {
            store_id,
            reach_index,
            next_index,
            rest_bytes: window_bytes / 2,
            is_new: true,
            phase: Phase::State(None),
            todo: VecDeque::new(),
            copied: Copied::default(),
            left_bytes: 0,
            non_member_count: 0,
            state: Box::default(),
            ends: BTreeMap::new(),
        }
    }

    /// The next thing to do.
    pub fn poll(&mut self) -> Todo {
        let todo = self.todo.pop_front();
        todo.unwrap_or_else(|| Todo::Ask(self.request()))
    }

    fn request(&self) -> CopyRequest {
        match &self.phase {
            Phase::State(None) => CopyRequest::Checkpoint {
                index: 0,
                from_byte: 0,
            },
            Phase::State(Some((checkpoint, data))) => CopyRequest::Checkpoint {
                index: checkpoint.index,
                from_byte: data.len() as u64,
            },
            Phase::Frames(checkpoint) => CopyRequest::Frames {
                from: self.next_index,
                to: checkpoint.index,
            },
        }
    }

    /// The copy so far.
    pub fn copied(&self) -> Copied {
        self.copied
    }

    /// Returns the bytes copied so far, and the approximate total.
    pub fn progress(&self) -> (u64, u64) {
        let done = self.copied.bytes;
        (done, done + self.left_bytes)
    }

    /// Handles a response. Returns false if it brought no progress, in which case the caller should
    /// pause before the next request.
    pub fn handle_answer(&mut self, answer: CopyAnswer) -> Result<bool, CopyError> {
        let phase = std::mem::replace(&mut self.phase, Phase::State(None));
        match (phase, answer) {
            (
                Phase::State(part),
                CopyAnswer::Checkpoint {
                    index,
                    term,
                    bytes_all,
                    piece,
                },
            ) => {
                let data = Bytes::new();
                let new = (Checkpoint { index, term, data }, Vec::new());
                let (checkpoint, mut data) = part.unwrap_or(new);
                let is_whole = data.len() as u64 + piece.len() as u64 == bytes_all;
                if checkpoint.index != index || piece.is_empty() {
                    return Ok(false);
                }
                data.extend_from_slice(&piece);
                if is_whole {
                    let data = data.into();
                    return self.take_state(Checkpoint { data, ..checkpoint });
                }
                self.phase = Phase::State(Some((checkpoint, data)));
                Ok(true)
            }
            (
                Phase::Frames(checkpoint),
                CopyAnswer::Frames {
                    frames,
                    next,
                    bytes_left,
                },
            ) => Ok(self.take_frames(checkpoint, frames, next, bytes_left)),
            // The source may have discarded the checkpoint, so start over with a new one.
            (Phase::State(_), _) => Ok(false),
            (phase, _) => {
                self.phase = phase;
                Ok(false)
            }
        }
    }

    fn take_state(&mut self, checkpoint: Checkpoint) -> Result<bool, CopyError> {
        let state = State::decode(&checkpoint.data).map_err(CopyError::Newer)?;
        let is_member = state.voters.contains(&self.store_id)
            || state.members.list.contains_key(&self.store_id);
        if !is_member {
            self.non_member_count += 1;
            return match self.non_member_count < NON_MEMBER_MAX {
                true => Ok(false),
                false => Err(CopyError::NoMember),
            };
        }
        // The source is lagging too.
        if checkpoint.index < self.reach_index || checkpoint.index + 1 < self.next_index {
            return Ok(false);
        }
        self.todo.push_back(Todo::Free(state.starts()));
        *self.state = state;
        match self.next_index > checkpoint.index {
            true => self.save(checkpoint),
            false => self.phase = Phase::Frames(checkpoint),
        }
        Ok(true)
    }

    fn take_frames(
        &mut self,
        checkpoint: Checkpoint,
        frames: Vec<(u64, u64, Bytes)>,
        next: u64,
        bytes_left: u64,
    ) -> bool {
        let (first, last) = (self.next_index, checkpoint.index);
        let indexes = frames.iter().map(|(index, ..)| *index);
        let is_in_range = next > first && next <= last + 1;
        if !is_in_range || !indexes.is_sorted_by(|a, b| a < b) {
            self.phase = Phase::Frames(checkpoint);
            return false;
        }
        let received = frames.into_iter().map(entry);
        let mut entries: Vec<Entry> = received
            .filter(|entry| (first..next).contains(&entry.index))
            .collect();
        self.copied.bytes += entries.iter().map(|e| e.data.len() as u64).sum::<u64>();
        self.mark_ends(&mut entries, first, next, &checkpoint);
        entries.into_iter().for_each(|entry| self.store(entry));
        (self.next_index, self.left_bytes) = (next, bytes_left);
        if next <= last {
            self.phase = Phase::Frames(checkpoint);
        } else if bytes_left <= self.rest_bytes {
            self.save(checkpoint);
        }
        true
    }

    fn store(&mut self, entry: Entry) {
        let batches = batches_of(&entry);
        let mut follows_hole = false;
        for &(tp, from, to) in &batches {
            let end = self.ends.insert(tp, to).unwrap_or(from);
            follows_hole |= end < from && !holes::expected(&self.state, (tp, end, from)).is_empty();
        }
        if follows_hole {
            self.ends = batches.iter().map(|&(tp, _, to)| (tp, to)).collect_tree();
            self.todo.push_back(Todo::Close);
        }
        match self.todo.back_mut() {
            Some(Todo::Store(entries)) => entries.push(entry),
            _ => self.todo.push_back(Todo::Store(vec![entry])),
        }
    }

    fn save(&mut self, checkpoint: Checkpoint) {
        self.copied.index = checkpoint.index;
        self.todo.push_back(Todo::Save(checkpoint));
    }

    /// Ensures that a copy has its first and last frame, inserting empty entries if necessary. The
    /// first one invalidates this store's own entries from that index on, and the last one marks
    /// how far the copy extends.
    fn mark_ends(
        &mut self,
        entries: &mut Vec<Entry>,
        first: u64,
        next: u64,
        checkpoint: &Checkpoint,
    ) {
        let empty = |index, term| entry((index, term, Bytes::new()));
        let has_first = entries.first().is_some_and(|entry| entry.index == first);
        if std::mem::take(&mut self.is_new) && !has_first {
            let term = entries.first().map_or(checkpoint.term, |entry| entry.term);
            entries.insert(0, empty(first, term));
        }
        let has_last = entries.last().is_some_and(|entry| entry.index + 1 == next);
        if next > checkpoint.index && !has_last {
            entries.push(empty(checkpoint.index, checkpoint.term));
        }
    }
}

/// The offsets of each batch of an entry.
fn batches_of(entry: &Entry) -> Vec<Span> {
    let span = |item| match item {
        Item::Batch { partition, batch } => {
            let batch = RecordBatch::parse_stored(batch).ok()?;
            Some((partition, batch.base_offset(), batch.next_offset()))
        }
        Item::Control(_) => None,
    };
    let frame = Frame::decode(entry.data.clone());
    frame
        .iter()
        .flat_map(Frame::items)
        .filter_map(span)
        .collect()
}

fn entry((index, term, data): (u64, u64, Bytes)) -> Entry {
    Entry {
        index,
        term,
        kind: EntryKind::Normal,
        data,
    }
}

#[cfg(test)]
mod tests;
