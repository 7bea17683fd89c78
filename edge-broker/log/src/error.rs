//! Errors, by who must act.

/// A frame that cannot be read: the store's damage, or a newer program's format.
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

/// The answer of a disk that cannot do what was asked.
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
    /// The system did not let us: a file of another user, too many open files, no memory. That says
    /// nothing about what is stored, so nothing is decided by it.
    #[error("{what}; {remedy}")]
    Denied {
        /// The operation that was refused, and its file.
        what: String,
        /// The command or setting that makes it possible.
        remedy: String,
    },
}

impl DiskError {
    /// Sorts the outcome of a read by which something is decided: what the disk cannot read may be
    /// gone (inside), what the system denies is not (outside).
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

/// Why a store could not be opened. Damage is no reason: it is salvaged and reported.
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
    /// A sync failed, and so did the proof of a new slice.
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
    /// The place is damaged; [`maintain`](crate::Store::maintain) salvages what is left of the
    /// slice, after which the same read answers with what survived.
    #[error("stored bytes are damaged: {0}")]
    Damaged(String),
    /// The disk failed for now.
    #[error("cannot read: {0}")]
    Disk(DiskError),
    /// Entries before this index are no longer kept.
    #[error("entry is no longer kept, first index: {first_index}")]
    Compacted {
        /// The first index that is.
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
