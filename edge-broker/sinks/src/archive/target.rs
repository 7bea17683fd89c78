//! The trait that a bucket and a folder implement.

use base::background::BoxFuture;
use bytes::Bytes;
use uplink::http::Closes;

use super::name::{FileName, Name};
use crate::schedule::Fault;

/// The maximum number of entries in a listing. It covers one day of 10,000 partitions with an
/// object every 15 minutes.
pub(super) const LISTED_MAX: usize = 1_000_000;

/// The result of checking whether an object exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    Present,
    Absent,
    /// The access key has no permission to read.
    Unknown,
}

/// The unsorted contents of one folder. Files that are not archive objects are omitted.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    pub folders: Vec<String>,
    /// The objects, each with its size in bytes.
    pub files: Vec<(FileName, u64)>,
}

pub(crate) trait Target: Send + Sync {
    /// Returns an id that distinguishes this archive from others, as of the last operation.
    fn id(&self) -> u64;

    /// Checks that the archive is reachable and accepts the credentials.
    fn probe(&self) -> BoxFuture<'_, Result<(), Fault>>;

    /// The watcher of the idle connection, if the archive is reached through one.
    fn closes(&self) -> Option<&Closes> {
        None
    }

    fn stat<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Presence, Fault>>;

    /// Writes an object atomically. It is durable when this returns.
    fn put<'a>(&'a self, name: &'a Name, body: Bytes) -> BoxFuture<'a, Result<(), Fault>>;

    /// Reads an object. Returns `None` if it does not exist.
    fn get<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Option<Vec<u8>>, Fault>>;

    /// Lists the entries of a folder whose names begin with `prefix`. The listing is never partial.
    fn list<'a>(
        &'a self,
        folder: &'a str,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<Listing, Fault>>;
}

impl Listing {
    pub fn len(&self) -> usize {
        self.folders.len() + self.files.len()
    }
}
