//! Manages the demo's working folder, and measures the duration of a plain fdatasync there.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const SYNCS: usize = 60;
const SYNC_BYTES: usize = 4096;
/// The file of sled's data in a slice.
const SLICE_FILE: &str = "db";
/// The `f_type` of tmpfs (linux/magic.h).
const TMPFS: rustix::fs::FsWord = 0x0102_1994;

/// A folder that is removed on drop, unless `keep` is set.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    keep: bool,
}

impl Folder {
    /// Creates a new folder in the system's temporary directory.
    pub fn create(keep: bool) -> io::Result<Folder> {
        let name = format!("edge-broker-demo-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        fs::create_dir(&path)?;
        Ok(Folder { path, keep })
    }

    /// Uses the folder `path`, which must be new or empty. It is not removed afterwards.
    pub fn at(path: &Path) -> io::Result<Folder> {
        fs::create_dir_all(path)?;
        if fs::read_dir(path)?.next().is_some() {
            let path = path.display();
            let text = format!("{path} is not empty: name a new folder for the demo");
            return Err(io::Error::other(text));
        }
        let path = path.canonicalize()?;
        Ok(Folder { path, keep: true })
    }

    /// Whether the folder outlives the demo.
    pub fn is_kept(&self) -> bool {
        self.keep
    }

    /// Returns the folder's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the folder is in memory, where a sync means nothing.
    pub fn in_memory(&self) -> bool {
        rustix::fs::statfs(&self.path).is_ok_and(|found| found.f_type == TMPFS)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if !self.keep {
            // Somebody else may have removed it.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// Overwrites the middle of every slice of a data folder. One slice is not enough: after a kill,
/// the next one may hold its records again.
///
/// Only for proving that the demo can fail.
pub fn damage(data: &Path) -> io::Result<()> {
    let slices = fs::read_dir(data.join("slices"))?.flatten();
    let files = slices.map(|slice| slice.path().join(SLICE_FILE));
    for path in files.filter(|path| path.exists()) {
        let file = File::options().write(true).open(path)?;
        let length = file.metadata()?.len();
        file.write_all_at(&vec![0; (length / 2) as usize], length / 4)?;
    }
    Ok(())
}

/// Measures the median duration of an fdatasync after appending 4 KB to a file in `folder`.
pub fn bare_sync(folder: &Path) -> io::Result<Duration> {
    let path = folder.join("sync-test");
    let mut file = File::create(&path)?;
    let mut took = [Duration::ZERO; SYNCS];
    for took in &mut took {
        file.write_all(&[0x5A; SYNC_BYTES])?;
        let begun = Instant::now();
        file.sync_data()?;
        *took = begun.elapsed();
    }
    fs::remove_file(path)?;
    took.sort_unstable();
    Ok(took[SYNCS / 2])
}
