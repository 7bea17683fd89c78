//! Writes small files atomically, so that a power cut leaves either the old content or the new.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// Writes a file that only its owner may read. Once this returns, it is on the disk.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    durable::replace(path, bytes, |_| Ok(()))
}

/// Creates a private folder and its parents. Once this returns, they are on the disk.
pub fn make_folder(folder: &Path) -> io::Result<()> {
    // The topmost parent of a relative path is the empty path, which stands for the current folder.
    if folder.is_dir() || folder.as_os_str().is_empty() {
        return Ok(());
    }
    folder.parent().map_or(Ok(()), make_folder)?;
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    // Make the new directory entry durable.
    durable::sync_parent(folder)
}
