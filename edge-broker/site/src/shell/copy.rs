//! Copies the log to a gateway that is new, or that has fallen behind by more than Raft's window.
//!
//! ```text
//! any gateway that votes            the one that copies
//!   state at 900  ◀── Checkpoint ──   which records are needed, and whether the site knows us
//!   frames        ◀── Frames 121… ─   their live records, into slices of their own
//!                                     checkpoint 900, start again: from 901 on raft brings them
//! ```
//! The copy consists of frames instead of partitions, because the ages of records and the positions
//! of sessions refer to frame indexes. It takes effect through a restart, so that there is only one
//! way to load the state.
//!
//! [`Copier`] makes the decisions and does no I/O, `import` carries them out, and `export` answers
//! the requests. The application provides the transport, as a function that sends a request to
//! another gateway.

mod export;
mod import;
mod repair;
mod snapshot;

pub use self::import::{copy_into, new_store};
pub use super::log_reader::frames;
pub use crate::core::copy::{
    Copied, Copier, CopyAnswer, CopyError, CopyRequest, Todo, checkpoint, piece_of, starts,
};
