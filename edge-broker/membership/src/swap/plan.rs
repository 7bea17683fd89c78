//! The plan file, from which a join resumes after a power cut.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::protocol::{Welcome, decode, encode};

/// Everything that a gateway needs to go on with joining after a power cut.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    pub store_id: u64,
    pub welcome: Welcome,
    /// Whether to drop the messages that only the old log has.
    pub forget: bool,
    /// Frames of the old store up to this index go into the copy. 0 means none.
    pub own_index: u64,
}

impl Plan {
    fn file(data: &Path) -> PathBuf {
        super::site(data).join("plan")
    }

    /// Reads the plan that an interrupted join has left, if any.
    pub fn left(data: &Path) -> Option<Plan> {
        decode(&fs::read(Plan::file(data)).ok()?)
    }

    pub fn write(&self, data: &Path) -> std::io::Result<()> {
        super::write(&Plan::file(data), &encode(self))
    }

    /// Removes the plan, once it has been carried out or abandoned.
    pub fn remove(data: &Path) -> std::io::Result<()> {
        super::unless_missing(fs::remove_file(Plan::file(data)))
    }

    /// Abandons the plan, and leaves nothing of it behind.
    pub fn give_up(data: &Path) {
        // If the plan cannot be removed, the next start resumes the copy.
        let _ = Plan::remove(data).and_then(|()| super::remove(&super::joining(data)));
    }
}
