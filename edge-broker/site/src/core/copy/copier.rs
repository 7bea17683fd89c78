//! The copier: what it asks next, and what it does with the answers.
//!
//! ```text
//! round 1   state at 900   frames 121 to 900     meanwhile the site wrote much more
//! round 2   state at 980   frames 901 to 980     little: raft brings the rest
//! ```
//! Pure: [`Copier::poll`] gives the next thing to do, [`Copier::handle_answer`] takes an answer,
//! from whichever gateway. It is made anew for each try, with what the store has by then.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use edge_log::{Checkpoint, Entry, EntryKind, Frame, Item, TopicPartition};
use kafka_wire::RecordBatch;

use super::{Copied, CopyAnswer, CopyError, CopyRequest};
use crate::model::collect::CollectTree;
use crate::model::state::holes::{self, Span};
use crate::model::{Level, State};

/// The site may take a gateway in while it copies already; after so many answers it will not.
const STRANGER_MAX: u32 = 30;

/// The next thing to do for a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Todo {
    /// Ask another gateway; its answer goes to [`Copier::handle_answer`].
    Ask(CopyRequest),
    /// Records below these offsets are not needed any more, and may be deleted to free space.
    Free(BTreeMap<TopicPartition, i64>),
    /// Take these into the store.
    Store(Vec<Entry>),
    /// Close the slice: the source lacks records here. A start finds holes between slices only.
    Close,
    /// Everything up to this checkpoint is in the store. Save it, and start again.
    Save(Checkpoint),
}

/// A copy in progress.
pub struct Copier {
    store_id: u64,
    /// An older state does not help.
    reach_index: u64,
    next_index: u64,
    /// The number of bytes that Raft can replicate, with a margin.
    rest_bytes: u64,
    /// Nothing was stored yet.
    is_new: bool,
    phase: Phase,
    todo: VecDeque<Todo>,
    copied: Copied,
    left_bytes: u64,
    stranger: u32,
    /// The site's state of this round.
    state: Box<State>,
    /// The next offset of each partition that came since the last hole.
    ends: BTreeMap<TopicPartition, i64>,
}

enum Phase {
    /// As much as there is of a checkpoint.
    State(Option<(Checkpoint, Vec<u8>)>),
    Frames(Checkpoint),
}

impl Copier {
    /// Creates a copier for the store with this id, which lacks frames from `next_index` on.
    /// `reach_index` is what it wrote itself, committed or not: it never goes back before that. The
    /// site keeps `window_bytes` of its log for raft.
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
            stranger: 0,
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

    /// Whether the site's level lets the copy be packed. The original may be, and must fit.
    #[doc(hidden)]
    pub fn may_pack(&self) -> bool {
        self.state.level >= Level::JOURNAL
    }

    /// The copy so far.
    pub fn copied(&self) -> Copied {
        self.copied
    }

    /// Bytes so far, and of all, about.
    pub fn progress(&self) -> (u64, u64) {
        let done = self.copied.bytes;
        (done, done + self.left_bytes)
    }

    /// Takes an answer; false if it does not help, so that the next request has to wait.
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
            // That gateway may have forgotten the checkpoint: begin with another.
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
            self.stranger += 1;
            return match self.stranger < STRANGER_MAX {
                true => Ok(false),
                false => Err(CopyError::NoMember),
            };
        }
        // That gateway is behind, too.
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
        let is_whole = next > first && next <= last + 1;
        if !is_whole || !indexes.is_sorted_by(|a, b| a < b) {
            self.phase = Phase::Frames(checkpoint);
            return false;
        }
        let known = frames.into_iter().map(entry);
        let mut entries: Vec<Entry> = known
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

    /// The first and the last frame of a copy are always there, if need be as empty entries: what
    /// this store wrote itself is void from the first one on, and the last one says how far the
    /// copy goes.
    fn mark_ends(
        &mut self,
        entries: &mut Vec<Entry>,
        first: u64,
        next: u64,
        checkpoint: &Checkpoint,
    ) {
        let empty = |index, term| entry((index, term, Bytes::new()));
        let begins = entries.first().is_some_and(|entry| entry.index == first);
        if std::mem::take(&mut self.is_new) && !begins {
            let term = entries.first().map_or(checkpoint.term, |entry| entry.term);
            entries.insert(0, empty(first, term));
        }
        let ends = entries.last().is_some_and(|entry| entry.index + 1 == next);
        if next > checkpoint.index && !ends {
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
