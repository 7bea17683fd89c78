//! The trait that a bucket and a folder implement. [`Store`](super::store::Store) explains it.

use bytes::Bytes;
use door::background::BoxFuture;

use super::name::{FileName, Name};
use crate::schedule::Fault;

/// A listing has at most so many entries: 10,000 partitions with an object every quarter hour.
pub(super) const LISTED_MAX: usize = 1_000_000;

/// The answer to a look for an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    Present,
    Absent,
    /// The key may not read.
    Unknown,
}

/// All that one folder has, in no order. Files that are no objects are left out.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Listing {
    pub folders: Vec<String>,
    /// Each with its size.
    pub files: Vec<(FileName, u64)>,
}

pub(super) trait Target: Send + Sync {
    fn id(&self) -> u64;

    fn probe(&self) -> BoxFuture<'_, Result<(), Fault>>;

    fn look<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Presence, Fault>>;

    fn put<'a>(&'a self, name: &'a Name, body: Bytes) -> BoxFuture<'a, Result<(), Fault>>;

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
