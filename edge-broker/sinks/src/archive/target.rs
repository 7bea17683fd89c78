//! The trait that a bucket and a folder implement.

use bytes::Bytes;
use door::background::BoxFuture;

use super::name::{FileName, Name};
use crate::schedule::Fault;

/// A listing has at most so many entries: 10,000 partitions with an object every quarter hour.
pub(super) const LISTED_MAX: usize = 1_000_000;

/// The result of checking whether an object exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    Present,
    Absent,
    /// The key may not read.
    Unknown,
}

/// All that one folder has, in no order. Files that are no objects are left out.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    pub folders: Vec<String>,
    /// Each with its size.
    pub files: Vec<(FileName, u64)>,
}

pub(crate) trait Target: Send + Sync {
    /// Tells this archive from others, as of the last operation.
    fn id(&self) -> u64;

    /// Fails unless the archive answers, and takes the key.
    fn probe(&self) -> BoxFuture<'_, Result<(), Fault>>;

    fn stat<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Presence, Fault>>;

    /// Writes an object whole or not at all. It is durable when this returns.
    fn put<'a>(&'a self, name: &'a Name, body: Bytes) -> BoxFuture<'a, Result<(), Fault>>;

    /// None if there is no such object.
    fn get<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Option<Vec<u8>>, Fault>>;

    /// The entries of a folder whose names begin with `prefix`: all of them, or an error.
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
