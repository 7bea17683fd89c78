//! Keeps versions 0.2 and 0.3 out of a folder that may have journals and packs.
//!
//! Those versions would mistake journals and packs for damage, and quarantine intact slices.
//! However, they read every entry in `checkpoint/` before they change anything, and refuse to start
//! if one is a folder. The barrier is such a folder. Their error message shows its name, so the
//! name tells the user what to do.

use std::path::Path;

use super::denied::io_error;
use super::{files, private};
use crate::DiskError;

/// The barrier's name in `checkpoint/`.
pub const NAME: &str = "needs-version-0.4-do-not-move-this";

/// The content of a file inside the barrier, which exists because some tools do not copy empty
/// folders.
const README: &[u8] = b"This data folder needs edge-broker 0.4 or later. An older version would \
    lose its messages,\nand this folder keeps it from starting. Update the program, or restore a \
    backup of that version.\n";

/// Whether the data folder has the barrier.
pub fn exists(dir: &Path) -> bool {
    dir.join("checkpoint").join(NAME).join("README").exists()
}

/// Creates the barrier. Its name is durable before the file appears in it.
pub fn write(dir: &Path) -> Result<(), DiskError> {
    let checkpoints = dir.join("checkpoint");
    let path = checkpoints.join(NAME);
    let created = private().recursive(true).create(&path);
    created.map_err(io_error("create", &path))?;
    files::sync_folder(&checkpoints)?;
    files::replace(&path.join("README"), &[README])
}
