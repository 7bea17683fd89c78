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
//! [`Copier`] decides and is pure, `import` carries out, `export` answers. The links are the
//! program's business: it gives a function that asks another gateway.

mod export;
mod import;
mod repair;
mod snapshot;

pub use self::import::{copy_into, new_store};
pub use super::log_reader::frames;
pub use crate::core::copy::{
    Copied, Copier, CopyAnswer, CopyError, CopyRequest, Todo, checkpoint, piece_of, starts,
};
