//! The messages with which a gateway copies the log of another one, and the answers that the state
//! gives. [`crate::copy`] describes the whole exchange.

mod copier;
mod error;

use std::collections::BTreeMap;

use bytes::Bytes;
use edge_log::{Checkpoint, TopicPartition};
use serde::{Deserialize, Serialize};

pub use self::copier::{Copier, Todo};
pub use self::error::CopyError;
use crate::model::State;

/// A request of a gateway that copies. Each has one answer, and may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyRequest {
    /// A piece of the site's state.
    Checkpoint {
        /// Of the state at this index. 0 means the current state.
        index: u64,
        /// The first byte that is wanted.
        from_byte: u64,
    },
    /// The first of these frames.
    Frames {
        /// The first index.
        from: u64,
        /// The last index.
        to: u64,
    },
}

/// The answer: at most 1 MB when encoded, but for one larger batch alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyAnswer {
    /// A piece of the site's state.
    Checkpoint {
        /// The last index whose effects are in it.
        index: u64,
        /// The term of the last entry that the checkpoint covers.
        term: u64,
        /// Length of all pieces.
        bytes_all: u64,
        /// This piece.
        piece: Bytes,
    },
    /// Frames, without what nobody needs any more.
    Frames {
        /// Index, term and data of each.
        frames: Vec<(u64, u64, Bytes)>,
        /// The index to go on from.
        next: u64,
        /// About how much there is from there on, up to now.
        bytes_left: u64,
    },
    /// This gateway does not have it, or not yet.
    NotNow,
}

/// A copy that was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// Raft goes on after this index.
    pub index: u64,
    /// Bytes of frames that came.
    pub bytes: u64,
}

/// Bytes of a checkpoint in one answer.
pub(crate) const PIECE_BYTES: usize = 512 << 10;

/// Whether a gateway has all of the log: one that does not vote may lack some.
fn has_all(state: &State, store_id: u64) -> bool {
    state.voters.is_empty() || state.voters.contains(&store_id)
}

/// The state as it is now, if this gateway has all of it.
pub fn checkpoint(state: &State, store_id: u64) -> Option<Checkpoint> {
    has_all(state, store_id).then(|| Checkpoint {
        index: state.applied_index,
        term: state.applied_term,
        data: state.encode(),
    })
}

/// The starts below which nothing is needed, if this gateway has the log up to an index.
pub fn starts(state: &State, store_id: u64, to: u64) -> Option<BTreeMap<TopicPartition, i64>> {
    (has_all(state, store_id) && state.applied_index >= to).then(|| state.starts())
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
