//! Records the last complete backup in a small file in the data folder.
//!
//! The CLI writes this file after it has written the whole backup, whether or not the gateway is
//! running.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::manifest::Summary;

/// The name of the file that records the last backup.
pub const FILE: &str = "last-backup.json";
const FILE_BYTES_MAX: u64 = 4096;

/// The last completed backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    /// The wall-clock time at which the backup began.
    pub time_ms: i64,
    /// The backup's length.
    pub bytes: u64,
    /// Whether the backup omits the messages of non-internal topics.
    pub state_only: bool,
}

impl LastBackup {
    /// Returns the backup's age at `now_ms`, or 0 if the clock has been set back to before the
    /// backup.
    pub fn age_ms(&self, now_ms: i64) -> u64 {
        now_ms.saturating_sub(self.time_ms).max(0).unsigned_abs()
    }
}

/// The last backup of the gateway in a data folder; none if there was none.
pub fn read(data: &Path) -> Option<LastBackup> {
    let file = File::open(data.join(FILE)).ok()?.take(FILE_BYTES_MAX);
    serde_json::from_str(&io::read_to_string(file).ok()?).ok()
}

/// Records a backup, in a file that belongs to the owner of the data folder.
pub fn write(data: &Path, summary: &Summary) -> io::Result<()> {
    let last = LastBackup {
        time_ms: summary.about.time_ms,
        bytes: summary.bytes,
        state_only: summary.about.state_only,
    };
    let folder = fs::metadata(data)?;
    durable::replace(&data.join(FILE), &serde_json::to_vec(&last)?, |file| {
        if file.metadata()?.uid() != folder.uid() {
            fchown(file, Some(folder.uid()), Some(folder.gid()))?;
        }
        Ok(())
    })
}
