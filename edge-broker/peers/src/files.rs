//! Small files that a power cut leaves whole: the old one or the new one.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// Writes a file that only its owner may read. Once this returns, it is on the disk.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    durable::replace(path, bytes, |_| Ok(()))
}

/// Makes a folder for such files, with those above it. Once this returns, it is on the disk.
pub fn make_folder(folder: &Path) -> io::Result<()> {
    // Above a relative path is the empty one, which stands for the current folder.
    if folder.is_dir() || folder.as_os_str().is_empty() {
        return Ok(());
    }
    folder.parent().map_or(Ok(()), make_folder)?;
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    // Its name is in the one above.
    durable::sync_parent(folder)
}
