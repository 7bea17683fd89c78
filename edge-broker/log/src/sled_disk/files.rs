//! Plain files beside the slices.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::denied::{disk_error, io_error};
use super::written::note_metadata_sync;
use crate::DiskError;

/// The name suffix of a file that is still being written.
pub const TEMPORARY: &str = ".tmp";

/// Makes the names in a folder durable.
pub fn sync_folder(path: &Path) -> Result<(), DiskError> {
    note_metadata_sync();
    File::open(path)
        .and_then(|folder| folder.sync_all())
        .map_err(io_error("sync", path))
}

/// Removes the temporary files and the dead or unfinished slices that an earlier process left
/// behind.
pub fn remove_leftovers(dir: &Path) {
    let slices = dir.join("slices");
    let entries = fs::read_dir(&slices).into_iter().flatten().flatten();
    let dead = entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(".dead"));
    let dead: Vec<fs::DirEntry> = dead.collect();
    // The renames to `.dead` must be durable before any contents are deleted. Otherwise a power cut
    // could bring back part of a slice.
    if !dead.is_empty() && sync_folder(&slices).is_ok() {
        for entry in dead {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
    let entries = fs::read_dir(&slices).into_iter().flatten().flatten();
    for slice in entries.map(|entry| entry.path()) {
        let _ = match is_unfinished(&slice) {
            true => fs::remove_dir_all(slice),
            false => fs::remove_file(slice.join(format!("journal{TEMPORARY}"))),
        };
    }
    for folder in [dir, &dir.join("checkpoint")] {
        let files = fs::read_dir(folder).into_iter().flatten().flatten();
        for file in files.filter(|file| file.file_name().to_string_lossy().ends_with(TEMPORARY)) {
            let _ = fs::remove_file(file.path());
        }
    }
}

/// Whether the creation of a slice was interrupted before its data file existed. A slice that lost
/// that file later is recognised by still having its secret.
fn is_unfinished(slice: &Path) -> bool {
    let precedes_db =
        |name: &String| name == "conf" || name == "blobs" || name.starts_with("snap.");
    !slice.join("db").exists() && names(slice).is_ok_and(|names| names.iter().all(precedes_db))
}

/// Lists the names in a folder. A single unreadable entry fails the call, because an omitted entry
/// would be treated as lost.
pub fn names(path: &Path) -> Result<Vec<String>, DiskError> {
    let list = || {
        let entries = fs::read_dir(path)?;
        let names = entries.map(|entry| Ok(entry?.file_name()));
        names.collect::<std::io::Result<Vec<_>>>()
    };
    let names = list().map_err(io_error("list", path))?;
    // The store never creates names that are not UTF-8.
    let texts = names.into_iter().filter_map(|name| name.into_string().ok());
    Ok(texts.collect())
}

/// Reads at most the first `bytes_max` bytes of a file. Returns `None` if it does not exist.
pub fn read(path: &Path, bytes_max: usize) -> Result<Option<Vec<u8>>, DiskError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(disk_error("open", path, &error)),
    };
    let mut bytes = Vec::new();
    file.take(bytes_max as u64)
        .read_to_end(&mut bytes)
        .map_err(io_error("read", path))?;
    Ok(Some(bytes))
}

/// Replaces a file durably. Each part is one write.
pub fn replace(path: &Path, parts: &[&[u8]]) -> Result<(), DiskError> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(TEMPORARY);
    let temporary = Path::new(&temporary);
    let written = write_new(temporary, parts).and_then(|()| durable::rename(temporary, path));
    if let Err(error) = written {
        let _ = fs::remove_file(temporary);
        return Err(disk_error("write", path, &error));
    }
    note_metadata_sync();
    Ok(())
}

/// Creates a file in a folder that is synced later.
pub fn create(path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
    write_new(path, &[bytes]).map_err(io_error("create", path))
}

/// Writes a new file that only the gateway's user can read, because some files hold secrets.
fn write_new(path: &Path, parts: &[&[u8]]) -> std::io::Result<()> {
    let mut options = fs::OpenOptions::new();
    options.create(true).truncate(true).write(true).mode(0o600);
    let mut file = options.open(path)?;
    parts.iter().try_for_each(|part| file.write_all(part))?;
    note_metadata_sync();
    file.sync_all()
}

/// Creates a file with all its blocks allocated. After an error, the file does not exist.
pub fn allocate(path: &Path, bytes: u64) -> Result<(), DiskError> {
    let file = File::create(path).map_err(io_error("create", path))?;
    let allocated = rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes);
    let synced = allocated.map_err(Into::into).and_then(|()| file.sync_all());
    if synced.is_err() {
        let _ = fs::remove_file(path);
    }
    synced.map_err(io_error("allocate", path))
}

/// The unit in which the files of a folder are written back. That is a page, which has 16 KiB on a
/// Raspberry Pi 5, but ext4 writes only the blocks of a page that have changed.
pub fn block_bytes(dir: &Path) -> usize {
    const EXT4_SUPER_MAGIC: rustix::fs::FsWord = 0xef53;
    match rustix::fs::statfs(dir) {
        Ok(found) if found.f_type == EXT4_SUPER_MAGIC => (found.f_bsize as usize).max(4096),
        _ => rustix::param::page_size(),
    }
}

/// Size of all files in a folder and below.
pub fn folder_bytes(path: &Path) -> u64 {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.map(|entry| entry_bytes(&entry)).sum()
}

/// Size of a file, or of all files below a folder.
pub fn entry_bytes(entry: &fs::DirEntry) -> u64 {
    match entry.metadata() {
        Ok(meta) if meta.is_dir() => folder_bytes(&entry.path()),
        Ok(meta) => meta.len(),
        Err(_) => 0,
    }
}
