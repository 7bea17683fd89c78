//! The messages with which a gateway copies another gateway's log, and the functions that answer
//! them from the state. [`crate::copy`] describes the whole exchange.

mod copier;
mod error;

use std::collections::BTreeMap;

use bytes::Bytes;
use edge_log::{Checkpoint, TopicPartition};
use serde::{Deserialize, Serialize};

pub use self::copier::{Copier, Todo};
pub use self::error::CopyError;
use crate::model::State;

/// A request from a gateway that is copying the log. Each gets one response, and is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyRequest {
    /// Requests a piece of a checkpoint of the site's state.
    Checkpoint {
        /// The log index of the checkpoint, or 0 for the current state.
        index: u64,
        /// The first byte that is wanted.
        from_byte: u64,
    },
    /// Requests a range of frames. The response may contain only the first part of it.
    Frames {
        /// The first index.
        from: u64,
        /// The last index.
        to: u64,
    },
}

/// The response to a `CopyRequest`. It is at most 1 MB when encoded, unless it holds a single
/// larger batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyAnswer {
    /// A piece of the site's state.
    Checkpoint {
        /// The index of the last entry that the checkpoint covers.
        index: u64,
        /// The term of the last entry that the checkpoint covers.
        term: u64,
        /// The total size of the checkpoint.
        bytes_all: u64,
        /// This piece.
        piece: Bytes,
    },
    /// Frames, stripped of data that is no longer needed.
    Frames {
        /// The index, term and data of each frame.
        frames: Vec<(u64, u64, Bytes)>,
        /// The index at which the next request should start.
        next: u64,
        /// The approximate size of the log from `next` to its current end.
        bytes_left: u64,
    },
    /// This gateway does not have the requested data, or not yet.
    NotNow,
}

/// The result of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// The index after which Raft resumes replication.
    pub index: u64,
    /// The total size of the frames received.
    pub bytes: u64,
}

/// Bytes of a checkpoint in one answer.
pub(crate) const PIECE_BYTES: usize = 512 << 10;

/// Whether a gateway is certain to have the whole log. A learner may not.
fn has_whole_log(state: &State, store_id: u64) -> bool {
    state.voters.is_empty() || state.voters.contains(&store_id)
}

/// Returns a checkpoint of the current state, if this gateway has the whole log.
pub fn checkpoint(state: &State, store_id: u64) -> Option<Checkpoint> {
    has_whole_log(state, store_id).then(|| Checkpoint {
        index: state.applied_index,
        term: state.applied_term,
        data: state.encode(),
    })
}

/// Returns each partition's start offset, below which nothing needs copying. Returns `None` unless
/// this gateway has the log up to index `to`.
pub fn starts(state: &State, store_id: u64, to: u64) -> Option<BTreeMap<TopicPartition, i64>> {
    (has_whole_log(state, store_id) && state.applied_index >= to).then(|| state.starts())
}

/// A piece of a checkpoint.
pub fn piece_of(checkpoint: &Checkpoint, from_byte: u64) -> CopyAnswer {
    let data = &checkpoint.data;
    let from = (from_byte as usize).min(data.len());
    let to = (from + PIECE_BYTES).min(data.len());
    CopyAnswer::Checkpoint {
        index: checkpoint.index,
        term: checkpoint.term,
        bytes_all: data.len() as u64,
        piece: data.slice(from..to),
    }
}
