//! The errors that end a copy of the log. An unresponsive gateway is not one of them.

use std::fmt;

use edge_log::DiskError;

use crate::model::{OpenError, UnknownCheckpoint};

/// Why a copy failed. Except for the first three variants, the copy can simply be retried.
#[derive(Debug)]
pub enum CopyError {
    /// The site does not know this store.
    NoMember,
    /// The other gateways run a newer version.
    Newer(UnknownCheckpoint),
    /// The folder holds a log of its own.
    HasLog,
    /// This gateway is the leader, or is not part of a multi-gateway site.
    NotBehind,
    /// The folder cannot be opened.
    Open(OpenError),
    /// Writing the copy to this gateway's disk failed.
    Disk(DiskError),
}

impl fmt::Display for CopyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CopyError::NoMember => f.write_str(
                "the site does not know this gateway, or removed it; let it join first \
                 (edge-broker site join)",
            ),
            CopyError::Newer(unknown) => write!(f, "{unknown}; install that version here"),
            CopyError::HasLog => {
                f.write_str("the folder holds messages of its own; copy into an empty one")
            }
            CopyError::NotBehind => f.write_str("this gateway lacks nothing that others have"),
            CopyError::Open(error) => error.fmt(f),
            CopyError::Disk(DiskError::Full) => f.write_str(
                "the disk has no room for the messages of the site; free some, or raise \
                 storage.bytes_max",
            ),
            CopyError::Disk(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for CopyError {}

impl From<DiskError> for CopyError {
    fn from(error: DiskError) -> CopyError {
        CopyError::Disk(error)
    }
}

impl From<OpenError> for CopyError {
    fn from(error: OpenError) -> CopyError {
        CopyError::Open(error)
    }
}
