//! The disk under the demo: a folder of its own, and what one bare fdatasync takes there.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const SYNCS: usize = 60;
const SYNC_BYTES: usize = 4096;
/// The file of sled's data in a slice.
const SLICE_FILE: &str = "db";
/// `f_type` of a filesystem that is memory (linux/magic.h).
const TMPFS: rustix::fs::FsWord = 0x0102_1994;

/// A folder that is removed in the end, unless it is kept.
#[derive(Debug)]
pub struct Folder {
    path: PathBuf,
    keep: bool,
}

impl Folder {
    /// A new folder below the temporary one.
    pub fn create(keep: bool) -> io::Result<Folder> {
        let name = format!("edge-broker-demo-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        fs::create_dir(&path)?;
        Ok(Folder { path, keep })
    }

    /// A folder that was named: made, or empty before; it is kept.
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

/// The median of writing 4 KB to the end of a file and one fdatasync, in this folder.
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
