//! Reads sled's data file directly, without sled. This works because each stored value carries its
//! own identity and checksum.
//!
//! Slices that are no longer written are read this way, to save memory and I/O. An open sled
//! database of 16 MB keeps all its data in memory, because sled evicts a page only after 64
//! accesses to its cache shard, one of 256. Opening a database also reads and writes. While
//! draining a backlog, the process takes 126 MB with open databases, and 36 MB with direct reads.
//! For the same reason, sealing does not reopen a slice.
//!
//! sled may truncate a damaged file when it opens it, so a slice that was not closed cleanly is
//! scanned here first. This module also has the uncached read that verifies a new slice.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, Mode, OFlags};

use super::denied::{io_error, is_denial};
use super::files::folder_bytes;
use crate::{ClosedSlice, DiskError, Seen, Unreadable, VALUE_BYTES_MAX};
use crate::{secret, value};

const WINDOW_BYTES: usize = 1 << 20;
const BLOCK_BYTES: usize = 4096;

/// The most that `salvage` reads, because a damaged filesystem can report any size for a file.
const SALVAGED_BYTES_MAX: u64 = 16 << 20;

/// A slice's `db` file, for reading only.
pub struct SledFile {
    file: File,
    path: PathBuf,
}

impl SledFile {
    /// Opens the `db` file in a slice's folder. A missing file is `Damaged` only if the slice's
    /// other files exist. If they are missing too, the disk may just be unmounted.
    pub fn open(slice: &Path) -> Result<SledFile, DiskError> {
        let path = slice.join("db");
        match File::open(&path) {
            Ok(file) => Ok(SledFile { file, path }),
            Err(error) if error.kind() == ErrorKind::NotFound && has_other_files(slice) => {
                Err(DiskError::Damaged(format!("{} is gone", path.display())))
            }
            Err(error) => Err(io_error("open", &path)(error)),
        }
    }
}

/// Whether the folder has the slice's secret or sled's `conf` file.
fn has_other_files(slice: &Path) -> bool {
    [secret::FILE, "conf"]
        .iter()
        .any(|name| slice.join(name).exists())
}

impl ClosedSlice for SledFile {
    fn find_values(&self, found: &mut dyn FnMut(u64, &[u8]) -> usize) -> Result<Seen, DiskError> {
        walk(&self.file, found).map_err(io_error("read", &self.path))
    }

    fn read_at(
        &self,
        unreadable: Unreadable,
        location: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, DiskError> {
        let mut to = vec![0; bytes];
        let len = match unreadable {
            Unreadable::IsError => read_window(&self.file, &mut to, location),
            Unreadable::IsZero => {
                read_around_errors(&self.file, &mut to, location).map(|(len, _)| len)
            }
        };
        to.truncate(len.map_err(io_error("read", &self.path))?);
        Ok(to)
    }

    fn bytes(&self) -> u64 {
        self.file
            .metadata()
            .map_or_else(|_| folder_bytes(&self.path), |meta| meta.len())
    }
}

/// Reads a plain file, with zeros where the disk cannot read.
pub fn salvage(path: &Path) -> Result<Option<(Vec<u8>, Seen)>, DiskError> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(io_error("open", path))?,
    };
    let size = file.metadata().map_err(io_error("read", path))?.len();
    let mut bytes = vec![0; size.min(SALVAGED_BYTES_MAX) as usize];
    let (len, seen) = read_around_errors(&file, &mut bytes, 0).map_err(io_error("read", path))?;
    bytes.truncate(len);
    Ok(Some((bytes, seen)))
}

/// Scans the file for the magic bytes of values, and calls `found` at each match.
fn walk(file: &File, found: &mut dyn FnMut(u64, &[u8]) -> usize) -> std::io::Result<Seen> {
    let mut window = vec![0; WINDOW_BYTES + VALUE_BYTES_MAX];
    let (mut location, mut seen) = (0, Seen::All);
    loop {
        let (len, in_window) = read_around_errors(file, &mut window, location)?;
        if in_window == Seen::Part {
            seen = Seen::Part;
        }
        let bytes = &window[..len];
        let mut at = 0;
        while let Some(next) = find(&bytes[at..], &value::MAGIC) {
            at += next;
            if at >= WINDOW_BYTES {
                break;
            }
            at += found(location + at as u64, &bytes[at..]).max(1);
        }
        if len < window.len() && at < WINDOW_BYTES {
            return Ok(seen);
        }
        // Windows overlap, so every value that began in this one was seen whole. Continue after
        // them.
        location += at.clamp(WINDOW_BYTES, WINDOW_BYTES + VALUE_BYTES_MAX) as u64;
    }
}

fn read_window(file: &File, window: &mut [u8], location: u64) -> std::io::Result<usize> {
    let mut len = 0;
    while len < window.len() {
        match file.read_at(&mut window[len..], location + len as u64) {
            Ok(0) => break,
            Ok(count) => len += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(len)
}

/// Bytes that the disk cannot read become zero, and the values in them fail their checks.
fn read_around_errors(
    file: &File,
    window: &mut [u8],
    location: u64,
) -> std::io::Result<(usize, Seen)> {
    match read_window(file, window, location) {
        Ok(len) => return Ok((len, Seen::All)),
        Err(error) if is_denial(&error) => return Err(error),
        Err(_) => {}
    }
    let size = file.metadata().map_or(0, |meta| meta.len());
    let len = size.saturating_sub(location).min(window.len() as u64) as usize;
    let (mut at, mut seen) = (0, Seen::All);
    while at < len {
        // Read in aligned blocks. The kernel fails whole blocks, so a read across a boundary would
        // lose data of the good block too.
        let location = location + at as u64;
        let end = (at + BLOCK_BYTES - location as usize % BLOCK_BYTES).min(len);
        if file.read_exact_at(&mut window[at..end], location).is_err() {
            window[at..end].fill(0);
            seen = Seen::Part;
        }
        at = end;
    }
    Ok(match len {
        0 => (0, Seen::Part),
        len => (len, seen),
    })
}

fn find(bytes: &[u8], needle: &[u8; 4]) -> Option<usize> {
    let first = needle[0];
    let mut at = 0;
    while let Some(next) = bytes.get(at..)?.iter().position(|byte| *byte == first) {
        at += next;
        if bytes[at..].starts_with(needle) {
            return Some(at);
        }
        at += 1;
    }
    None
}

/// Whether the device has the same file contents as the page cache. Reads with `O_DIRECT` if
/// possible, and otherwise asks the kernel to drop the file from its cache first.
pub fn is_on_device(path: &Path) -> Result<bool, DiskError> {
    let cached = File::open(path).map_err(io_error("open", path))?;
    let direct = rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECT, Mode::empty());
    if let Ok(direct) = direct
        && let Ok(same) = compare(&cached, &File::from(direct))
    {
        return Ok(same);
    }
    let before = checksum(&cached).map_err(io_error("read", path))?;
    let _ = rustix::fs::fadvise(&cached, 0, None, Advice::DontNeed);
    let after = checksum(&cached).map_err(io_error("read", path))?;
    Ok(before == after)
}

const CHUNK_BYTES: usize = 1 << 20;

/// Compares two handles of one file piece by piece; `O_DIRECT` wants memory, location and length
/// aligned.
fn compare(cached: &File, direct: &File) -> std::io::Result<bool> {
    let mut expected = vec![0; CHUNK_BYTES];
    let mut memory = vec![0; CHUNK_BYTES + BLOCK_BYTES];
    let shift = memory.as_ptr().align_offset(BLOCK_BYTES);
    let found = &mut memory[shift..shift + CHUNK_BYTES];
    let mut location = 0;
    loop {
        let len = read_window(cached, &mut expected, location)?;
        let read = direct.read_at(found, location)?;
        if read != len || expected[..len] != found[..len] {
            return Ok(false);
        }
        if len < CHUNK_BYTES {
            return Ok(true);
        }
        location += len as u64;
    }
}

fn checksum(file: &File) -> std::io::Result<u32> {
    let mut bytes = vec![0; CHUNK_BYTES];
    let (mut crc, mut location) = (0, 0);
    loop {
        let len = read_window(file, &mut bytes, location)?;
        crc = crc32c::crc32c_append(crc, &bytes[..len]);
        if len < CHUNK_BYTES {
            return Ok(crc);
        }
        location += len as u64;
    }
}

#[cfg(test)]
mod tests;
