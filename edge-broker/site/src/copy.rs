//! Copies of the log: for a gateway that is new, or that was away for longer than raft's window.
//!
//! ```text
//! any gateway that votes            the one that copies
//!   state at 900  ◀── Checkpoint ──   which records are needed, and whether the site knows us
//!   frames        ◀── Frames 121… ─   what is alive of them, into slices of their own
//!                                     checkpoint 900, start again: from 901 on raft brings them
//! ```
//! Frames and not partitions are copied: by the index of its frame a record has its age, and a
//! session its place. A copy is a restart: there is no second way into the state.
//!
//! [`Copier`] decides and is pure, `filling` carries out, `serving` answers. The links are the
//! program's business: it gives a function that asks another gateway.

mod copier;
mod error;
mod filling;
mod mending;
mod serving;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::copier::{Copier, Todo};
pub use self::error::CopyError;
pub(crate) use self::filling::Filling;
pub use self::filling::{copy_into, new_store};
pub use self::serving::{checkpoint, frames, piece_of, starts};

/// A question of a gateway that copies. Each has one answer, and may be asked again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyRequest {
    /// A piece of the site's state.
    Checkpoint {
        /// Of the state at this index; 0 = as it is now.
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
        /// That entry's term.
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
    /// Raft goes on behind this index.
    pub index: u64,
    /// Bytes of frames that came.
    pub bytes: u64,
}
