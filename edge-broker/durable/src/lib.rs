//! Replaces files so that a power cut leaves the old one or the new one. This package is internal.
//!
//! The usual recipe is to write, sync, rename, and sync the folder. That is not enough on FAT,
//! which most USB sticks have. There the entry in the folder holds the size and the first cluster,
//! and Linux fills them in only when the renamed file itself is written back.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

/// Creates or replaces a file. Only its owner may read it, unless `prepare` changes that.
pub fn replace(
    path: &Path,
    bytes: &[u8],
    prepare: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let (file, temporary) = write_temporary(path, bytes)?;
    prepare(&file)?;
    file.sync_all()?;
    rename(&temporary, path)
}

/// Writes `PATH.new` with owner-only permissions, and does not sync it.
pub fn write_temporary(path: &Path, bytes: &[u8]) -> io::Result<(File, PathBuf)> {
    let temporary = path.with_added_extension("new");
    // A file or a link that is already there may belong to somebody else.
    let _ = fs::remove_file(&temporary);
    let mut options = File::options();
    let mut file = (options.write(true).create_new(true).mode(0o600)).open(&temporary)?;
    file.write_all(bytes)?;
    Ok((file, temporary))
}

/// Renames a file or a folder whose contents are synced, and makes its new name durable.
///
/// On FAT, a power cut during this call can leave an empty file where there was none before.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    // This keeps FAT from freeing the old file's clusters while its entry still points to them.
    let _replaced = rustix::fs::open(to, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
    fs::rename(from, to)?;
    // The folder comes first. Otherwise both names could own the same clusters after a power cut,
    // and removing the temporary file would destroy the real one.
    sync_parent(to)?;
    sync(to)
}

/// Syncs a file's contents, or a folder's entries.
pub fn sync(path: &Path) -> io::Result<()> {
    match File::open(path)?.sync_all() {
        // Some network filesystems cannot sync a folder, and write its changes through.
        Err(error) if is_unsupported(&error) && path.is_dir() => Ok(()),
        synced => synced,
    }
}

/// Syncs the folder that contains this path.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    sync(parent.unwrap_or(Path::new(".")))
}

fn is_unsupported(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidInput | ErrorKind::Unsupported
    )
}
