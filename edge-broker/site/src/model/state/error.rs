//! The errors that stop a gateway from applying the log, and their remedies.

use edge_log::FrameError;

use super::UnknownCheckpoint;
use crate::model::control::UnknownControl;

/// Why a gateway stopped applying the log. An entry that fails is never skipped, because later
/// entries may depend on it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// A control entry was written by another version of the program.
    #[error("{0}")]
    Control(UnknownControl),
    /// The checkpoint that the frames build on was written by another version of the program.
    #[error("{0}")]
    Checkpoint(UnknownCheckpoint),
    /// A frame that cannot be read.
    #[error("frame cannot be read: {0}")]
    Frame(FrameError),
    /// A batch in a frame cannot be read.
    #[error("batch in a frame cannot be read: {0}")]
    Batch(String),
    /// The disk lacks entries that it once had, because an older image of it was restored.
    #[error(
        "an older image of this disk was put back: its log ends at {last_index}, and had \
         more once"
    )]
    WentBack {
        /// The last index on the disk.
        last_index: u64,
    },
    /// An operator promoted another gateway while this one was running alone.
    #[error(
        "a person let another gateway of the site go on while this one did, too: what it \
         took since is only here, and can be read"
    )]
    Overruled,
    /// Raft could not be started from the stored state.
    #[error("raft could not be started: {0}")]
    Raft(String),
}

impl ApplyError {
    /// Whether the store no longer belongs to its site, so that the gateway has to join again.
    pub(crate) fn requires_rejoin(&self) -> bool {
        matches!(self, ApplyError::WentBack { .. } | ApplyError::Overruled)
    }

    /// The remedy.
    pub fn fix(&self) -> &'static str {
        match self {
            ApplyError::Control(_) | ApplyError::Checkpoint(_) => {
                "install the version of edge-broker that wrote it, or a later one; every record \
                 is still there"
            }
            ApplyError::WentBack { .. } => {
                "nothing: this gateway copies the log of the site and starts again; if the alarm \
                 stays, see what its log says about joining"
            }
            ApplyError::Overruled => {
                "nothing: this gateway copies the log of the site, starts again, and hands its \
                 messages in"
            }
            ApplyError::Frame(_) | ApplyError::Batch(_) | ApplyError::Raft(_) => {
                "run the newer program again, or move the data folder away to start anew"
            }
        }
    }
}
