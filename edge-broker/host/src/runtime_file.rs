//! Fallback locations for runtime files, such as the admin socket, when the data folder is not
//! writable.
//!
//! That happens when an SD card is full or has turned read-only. A service often has no other
//! folder of its own, and `/tmp` may be on the same card. Several folders are therefore tried, and
//! the first writable one is used:
//!
//! ```text
//! /run/user/1000/edge-broker-9f86d081884c7d65.sock     the number follows from the data folder
//! ```
//! Commands search all of these folders, because their environment may differ from the gateway's.
//! `progress` and the admin socket use this module.

use std::fs::{self, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use crate::machine::{first_folder_in, folder_in};

/// The longest file that is read.
const BYTES_MAX: u64 = 16 << 20;

/// A runtime file, which may be in any of several folders.
#[derive(Debug, Clone)]
pub struct RuntimeFile {
    paths: Vec<PathBuf>,
    /// The id of the user that runs the gateway.
    owner: u32,
}

impl RuntimeFile {
    /// A file of this process.
    pub fn own(data: &Path, extension: &str) -> RuntimeFile {
        RuntimeFile::of(data, extension, rustix::process::geteuid().as_raw())
    }

    /// A file that a gateway of the user `owner` may have made.
    pub fn of(data: &Path, extension: &str, owner: u32) -> RuntimeFile {
        let folders = [
            folder_in("XDG_RUNTIME_DIR"),
            first_folder_in("RUNTIME_DIRECTORY"),
            Some(PathBuf::from(format!("/run/user/{owner}"))),
            // For root, and for a unit that says `RuntimeDirectory=edge-broker`.
            Some("/run".into()),
            Some("/run/edge-broker".into()),
            Some(std::env::temp_dir()),
            Some("/dev/shm".into()),
        ];
        let hash = fnv1a(data.as_os_str().as_encoded_bytes());
        let name = format!("edge-broker-{hash:016x}.{extension}");
        let folders = folders.into_iter().flatten();
        RuntimeFile {
            paths: folders.map(|folder| folder.join(&name)).collect(),
            owner,
        }
    }

    /// A file that may be in these folders only, for tests.
    pub fn in_folders(folders: &[&Path]) -> RuntimeFile {
        RuntimeFile {
            paths: folders.iter().map(|folder| folder.join("note")).collect(),
            owner: rustix::process::geteuid().as_raw(),
        }
    }

    /// Returns the file's possible paths, in the order in which they are tried.
    pub fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// Writes the file to the first folder that accepts it. After a kill, the file is either the
    /// old one or the new one.
    pub fn write(&self, text: &str) -> io::Result<()> {
        let mut outcome = Err(io::ErrorKind::NotFound.into());
        for path in &self.paths {
            outcome = base::replace_file(path, text.as_bytes(), |_| Ok(()));
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// Reads the file at each path where it exists. Anyone can create files at some of these paths,
    /// so only files of the gateway's user and of root count.
    pub fn read(&self) -> Vec<String> {
        let texts = self.paths.iter().filter_map(|path| self.read_at(path));
        texts.collect()
    }

    fn read_at(&self, path: &Path) -> Option<String> {
        let no_link = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
        let mut options = OpenOptions::new();
        let file = options.read(true).custom_flags(no_link).open(path).ok()?;
        let file_owner = file.metadata().ok()?.uid();
        let mut text = String::new();
        file.take(BYTES_MAX).read_to_string(&mut text).ok()?;
        (file_owner == self.owner || file_owner == 0).then_some(text)
    }

    /// Removes the file.
    pub fn remove(&self) {
        for path in &self.paths {
            // Errors are ignored, because the file may not exist or may belong to another user.
            let _ = fs::remove_file(path);
        }
    }
}

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A service has no XDG_RUNTIME_DIR, and `/tmp` may be on the read-only card, so unwritable
    /// folders must be skipped.
    #[test]
    fn the_first_folder_that_takes_a_file_gets_it() {
        let folder = tempfile::tempdir().unwrap();
        let missing = folder.path().join("missing");
        let outside = RuntimeFile::in_folders(&[&missing, folder.path()]);
        outside.write("one").unwrap();
        outside.write("two").unwrap();
        assert_eq!(outside.read(), ["two"]);
        outside.remove();
        assert!(outside.read().is_empty());
        assert!(RuntimeFile::in_folders(&[&missing]).write("one").is_err());
        let usual = RuntimeFile::own(folder.path(), "sock");
        let in_memory = usual.paths().last().unwrap();
        assert!(in_memory.starts_with("/dev/shm"));
    }

    #[test]
    fn a_link_is_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let other = folder.path().join("other");
        fs::write(&other, "of somebody else").unwrap();
        std::os::unix::fs::symlink(&other, folder.path().join("note")).unwrap();
        let outside = RuntimeFile::in_folders(&[folder.path()]);
        assert!(outside.read().is_empty());
        outside.write("ours").unwrap();
        assert_eq!(fs::read_to_string(&other).unwrap(), "of somebody else");
    }
}
