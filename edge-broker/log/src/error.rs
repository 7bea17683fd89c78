//! The error types of the log, grouped by who has to handle them.

/// A frame cannot be read, because it is damaged or was written by a newer version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The bytes end before the frame does.
    #[error("frame ends early, at byte: {at_bytes}")]
    Short {
        /// The byte position in the frame.
        at_bytes: usize,
    },
    /// Written by a newer program.
    #[error("frame is of a newer format, update the program; level: {0}")]
    Level(u8),
    /// An item of a kind this program does not know.
    #[error("frame holds an unknown item, update the program; item: {0}")]
    Item(u8),
}

/// An error from a disk operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// No space left on the device.
    #[error("no space left on the device, free some")]
    Full,
    /// Reading, writing or syncing failed.
    #[error("the disk failed: {0}")]
    Io(String),
    /// The stored bytes are not those that were written.
    #[error("stored bytes are damaged: {0}")]
    Damaged(String),
    /// Another process holds the folder.
    #[error("the data folder is in use by another process: {0}")]
    Locked(String),
    /// The filesystem takes no writes; what is there can be read.
    #[error("the filesystem is read-only")]
    ReadOnly,
    /// The operating system refused, for example because of another user's file, too many open
    /// files or lack of memory. This implies nothing about the stored data, so it is never treated
    /// as damage.
    #[error("{what}; {remedy}")]
    Denied {
        /// The operation that was refused, and its file.
        what: String,
        /// The command or setting that makes it possible.
        remedy: String,
    },
}

impl DiskError {
    /// Separates `Denied` from the other outcomes of a read. `Denied` becomes the outer error,
    /// because no data is lost. Any other error becomes the inner one, and means that the data may
    /// be lost.
    ///
    /// `unless_denied(read)?.ok()` is what was read, or `None` for a file that is damaged.
    pub(crate) fn unless_denied<T>(
        read: Result<T, DiskError>,
    ) -> Result<Result<T, DiskError>, DiskError> {
        match read {
            Err(denied @ DiskError::Denied { .. }) => Err(denied),
            read => Ok(read),
        }
    }
}

/// Why a store could not be opened. Damage does not prevent opening: the store salvages what it can
/// and reports the rest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// Another process has it open.
    #[error("the data folder is in use, stop the other process: {0}")]
    Locked(String),
    /// The folder cannot be read or written at all.
    #[error("the data folder cannot be used: {0}")]
    Disk(DiskError),
}

impl From<DiskError> for OpenError {
    fn from(cause: DiskError) -> OpenError {
        match cause {
            DiskError::Locked(by) => OpenError::Locked(by),
            other => OpenError::Disk(other),
        }
    }
}

/// Why nothing became durable. The caller repeats the call with the same entries.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PersistError {
    /// No space: the store's own limit, or the filesystem's.
    #[error("storage is full, free some: {cause}")]
    Full {
        /// The limit that was reached.
        cause: String,
    },
    /// A sync failed, and a new slice could not be written and verified either.
    #[error("storage failed, next try in {retry_after_ms} ms: {cause}")]
    Poisoned {
        /// When to try again.
        retry_after_ms: u64,
        /// The disk's error message.
        cause: String,
        /// The remedy, if the system refused and not the disk.
        remedy: Option<String>,
    },
    /// The filesystem takes no writes.
    #[error("{}", DiskError::ReadOnly)]
    ReadOnly,
}

/// Why nothing could be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The requested data is damaged. [`maintain`](crate::Store::maintain) salvages what is left of
    /// the slice, after which the same read returns what survived.
    #[error("stored bytes are damaged: {0}")]
    Damaged(String),
    /// The disk failed for now.
    #[error("cannot read: {0}")]
    Disk(DiskError),
    /// The requested entry is no longer stored.
    #[error("entry is no longer kept, first index: {first_index}")]
    Compacted {
        /// The first index that is still stored.
        first_index: u64,
    },
}

impl From<DiskError> for ReadError {
    fn from(cause: DiskError) -> ReadError {
        match cause {
            DiskError::Damaged(what) => ReadError::Damaged(what),
            other => ReadError::Disk(other),
        }
    }
}
