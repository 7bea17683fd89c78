//! Tracks a *shortage*, the time in which other files leave the filesystem less free space than the
//! store has to keep.
//!
//! A store that may reuse space goes on appending in a shortage, but only into space that it has
//! freed itself and that no other program has taken since. Its size at the start of the shortage is
//! saved in a file. Otherwise each restart would begin a new shortage with a smaller log.

use crate::{Disk, DiskError};

/// The file with the store's size at the start of the shortage, as a decimal number of bytes.
const FILE: &str = "shortage";

/// The least reserve of a store with slices of the usual size, which is enough for one journal.
const RESERVE_BYTES_MIN: u64 = 2 << 20;

/// The state of the shortage.
#[derive(Debug)]
pub struct Shortage {
    may_reuse: bool,
    /// The store's size at the start of the shortage, or `None` if there is no shortage.
    start_bytes: Option<u64>,
    /// The value that the file has.
    saved_bytes: Option<u64>,
}

impl Shortage {
    /// Reads what an earlier process has saved.
    pub fn load(disk: &impl Disk) -> Shortage {
        let file = disk.read_file(FILE, 32).ok().flatten().unwrap_or_default();
        Shortage {
            may_reuse: false,
            start_bytes: None,
            saved_bytes: String::from_utf8_lossy(&file).trim().parse().ok(),
        }
    }

    pub fn allow_reuse(&mut self, may_reuse: bool) {
        self.may_reuse = may_reuse;
        self.start_bytes = self.start_bytes.or(self.saved_bytes).filter(|_| may_reuse);
    }

    pub fn start_bytes(&self) -> Option<u64> {
        self.start_bytes
    }

    /// Begins a shortage, unless one has begun already or the store may not reuse space.
    pub fn begin(&mut self, used_bytes: u64) {
        if self.may_reuse {
            self.start_bytes.get_or_insert(used_bytes);
        }
    }

    /// Ends the shortage if the filesystem has clearly more to spare than the store itself has
    /// freed. `step_bytes` is the space that retention frees at a time.
    pub fn end_if_relieved(&mut self, used_bytes: u64, spare_bytes: u64, step_bytes: u64) {
        // A log that has shrunk by many steps has expired, and does not need that space back.
        let freed_bytes = self.freed_bytes(used_bytes).min(4 * step_bytes);
        if spare_bytes > freed_bytes + step_bytes {
            self.start_bytes = None;
        }
    }

    fn freed_bytes(&self, used_bytes: u64) -> u64 {
        self.start_bytes.unwrap_or(0).saturating_sub(used_bytes)
    }

    /// The bytes by which the store's files may grow again. Up to one slice stays free for the
    /// journal, rewrites, checkpoints and control entries, without which nothing could be freed.
    pub fn reusable_bytes(&self, used_bytes: u64, free_bytes: u64, slice_bytes: u64) -> u64 {
        let reserve_bytes = RESERVE_BYTES_MIN.max(self.start_bytes.unwrap_or(0) / 8);
        let still_free = self.freed_bytes(used_bytes).min(free_bytes);
        still_free.saturating_sub(reserve_bytes.min(slice_bytes))
    }

    /// Whether the file is up to date.
    pub fn is_saved(&self) -> bool {
        self.saved_bytes == self.start_bytes
    }

    /// Writes the file, or removes it if the shortage is over.
    pub fn save(&mut self, disk: &impl Disk) -> Result<(), DiskError> {
        match self.start_bytes {
            Some(bytes) => disk.replace_file(FILE, bytes.to_string().as_bytes())?,
            None => disk.remove_file(FILE)?,
        }
        self.saved_bytes = self.start_bytes;
        Ok(())
    }
}
