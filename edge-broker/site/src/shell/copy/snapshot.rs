//! The reads that a backup needs in addition to the state: a snapshot of the log, and the unapplied
//! entries at its end.

use edge_log::{Entry, Snapshot};

use crate::model::ReadError;
use crate::shell::site::Site;

impl Site {
    /// Starts a snapshot of the log. To get the state that matches its frames, call
    /// [`ask`](Site::ask) once the snapshot has taken effect.
    pub fn snapshot(&self) -> Result<Snapshot, ReadError> {
        let reader = self.shared().reader().ok_or(ReadError::Stopping)?;
        Ok(reader.snapshot())
    }

    /// Reads about `bytes_max` of the entries after `index` that the log had when it was opened.
    /// This method blocks.
    ///
    /// On a disk that accepts no writes, the last entries cannot be confirmed. They are therefore
    /// not applied, although they may have been acknowledged to their senders.
    pub fn entries_behind(&self, index: u64, bytes_max: usize) -> Result<Vec<Entry>, ReadError> {
        let reader = self.shared().reader().ok_or(ReadError::Stopping)?;
        let to = self.open_report().last_index + 1;
        let read = reader.entries(index + 1, to, bytes_max);
        read.map_err(|error| ReadError::Storage(error.to_string()))
    }
}
