//! The reads that a backup needs beside the state: a snapshot of the log, and its very end.

use edge_log::{Entry, Snapshot};

use crate::model::ReadError;
use crate::shell::site::Site;

impl Site {
    /// Begins a snapshot of the log. Its frames belong to a state that [`ask`](Site::ask) shows
    /// once the snapshot is in force.
    pub fn snapshot(&self) -> Result<Snapshot, ReadError> {
        let reader = self.shared().reader().ok_or(ReadError::Stopping)?;
        Ok(reader.snapshot())
    }

    /// The first of the entries after an index that the log had when it was opened. Blocks.
    ///
    /// A disk that takes no writes cannot prove its last entries, so they are not applied, although
    /// their senders may have had an acknowledgement.
    pub fn entries_behind(&self, index: u64, bytes_max: usize) -> Result<Vec<Entry>, ReadError> {
        let reader = self.shared().reader().ok_or(ReadError::Stopping)?;
        let to = self.open_report().last_index + 1;
        let read = reader.entries(index + 1, to, bytes_max);
        read.map_err(|error| ReadError::Storage(error.to_string()))
    }
}
