//! Swaps the logs at the end of a join: the gateway's own log moves to `before/`, and the copy of
//! the site's log replaces it.
//!
//! ```text
//! file site/swap   none   "out"                        "in"                          none
//! the folder       own    own ─▶ before/, name by name  joining/ ─▶ here, by name    the site's
//! ```
//! The gateway writes `out` once the copy is complete, and restarts. Before it opens the log, each
//! start finishes any swap in progress. Each file or folder is moved at most once per phase, and
//! the next phase begins only when all moves are durable, so a power cut at any point is safe.

mod plan;

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use peers::files;
use rustix::fs::FlockOperation;

pub(crate) use self::plan::Plan;

/// The files and folders of a store. They are moved out in this order and moved in in reverse, so
/// the data folder has `identity` only while it has a complete store. The lock file is not moved,
/// because this process holds the lock through it.
pub const STORE_NAMES: [&str; 8] = [
    "identity",
    "checkpoint",
    "slices",
    "quarantine",
    "spool",
    "compacted",
    "wear",
    "ballast",
];

/// The folder for the copy of the site's log, until it is swapped in.
pub(crate) fn joining(data: &Path) -> PathBuf {
    data.join("joining")
}

/// The folder for the log from before the join, until its messages are backfilled.
pub fn before(data: &Path) -> PathBuf {
    data.join("before")
}

/// The folder for the membership state other than the log.
pub(crate) fn site(data: &Path) -> PathBuf {
    data.join("site")
}

fn marker(data: &Path) -> PathBuf {
    site(data).join("swap")
}

/// Makes the next start swap the logs. The copy must be closed.
pub(crate) fn begin(data: &Path) -> io::Result<()> {
    mark(data, "out")
}

/// Finishes a pending swap, or removes an abandoned copy. Returns whether the log was replaced.
/// This blocks, and must be called before the log is opened.
pub fn finish(data: &Path) -> io::Result<bool> {
    match try_finish(data) {
        // On a read-only filesystem, serve the store in the data folder if it is complete.
        Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => {
            match data.join("identity").exists() {
                true => Ok(false),
                false => Err(error),
            }
        }
        // The folder belongs to another user. Opening the log will fail too, with an error that
        // gives the remedy.
        Err(error) if is_denied(&error) => match fs::metadata(data.join("identity")) {
            Err(denied) if is_denied(&denied) => Ok(false),
            _ => Err(error),
        },
        finished => finished,
    }
}

fn is_denied(error: &io::Error) -> bool {
    error.kind() == ErrorKind::PermissionDenied
}

fn try_finish(data: &Path) -> io::Result<bool> {
    let phase = match fs::read_to_string(marker(data)) {
        Ok(phase) => phase,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            if Plan::left(data).is_none() {
                remove(&joining(data))?;
            }
            return Ok(false);
        }
        Err(error) => return Err(error),
    };
    // If another process holds the lock, opening the log will fail too and report that.
    let Some(_lock) = lock(data)? else {
        return Ok(false);
    };
    if phase != "in" {
        fs::create_dir_all(before(data))?;
        move_all(data, &before(data), STORE_NAMES.iter())?;
        mark(data, "in")?;
    }
    move_all(&joining(data), data, STORE_NAMES.iter().rev())?;
    remove(&joining(data))?;
    Plan::remove(data)?;
    fs::remove_file(marker(data))?;
    sync(&site(data))?;
    Ok(true)
}

fn move_all<'n>(
    from: &Path,
    to: &Path,
    names: impl Iterator<Item = &'n &'n str>,
) -> io::Result<()> {
    for name in names {
        unless_missing(fs::rename(from.join(name), to.join(name)))?;
    }
    sync(to)?;
    match from.exists() {
        true => sync(from),
        false => Ok(()),
    }
}

fn mark(data: &Path, phase: &str) -> io::Result<()> {
    write(&marker(data), phase.as_bytes())?;
    sync(data)
}

/// Writes a small file in the folder of the site, which is made if need be.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    path.parent().map_or(Ok(()), files::make_folder)?;
    files::write(path, bytes)
}

/// Removes a folder. Succeeds if it does not exist.
pub(crate) fn remove(folder: &Path) -> io::Result<()> {
    unless_missing(fs::remove_dir_all(folder))
}

/// The outcome of removing or moving a file, where a missing file is no error.
pub(crate) fn unless_missing(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

fn lock(data: &Path) -> io::Result<Option<File>> {
    let mut options = File::options();
    let file = options.create(true).truncate(false).write(true);
    let file = file.open(data.join("lock"))?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(file)),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a fake store whose entries contain a text that identifies it.
    fn store(at: &Path, names: &[&str], text: &str) {
        for name in names {
            match *name {
                "slices" | "checkpoint" | "quarantine" | "spool" => {
                    fs::create_dir_all(at.join(name)).unwrap();
                    fs::write(at.join(name).join("file"), text).unwrap();
                }
                _ => fs::write(at.join(name), text).unwrap(),
            }
        }
    }

    fn text(at: &Path, name: &str) -> Option<String> {
        let path = at.join(name);
        let path = if path.is_dir() {
            path.join("file")
        } else {
            path
        };
        fs::read_to_string(path).ok()
    }

    const OLD: [&str; 5] = ["identity", "checkpoint", "slices", "wear", "quarantine"];
    const NEW: [&str; 4] = ["identity", "checkpoint", "slices", "compacted"];

    fn prepared() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        store(data, &OLD, "old");
        fs::write(data.join("tls"), "kept").unwrap();
        fs::create_dir(joining(data)).unwrap();
        store(&joining(data), &NEW, "new");
        folder
    }

    fn check(data: &Path, stop: &str) {
        for name in STORE_NAMES {
            let has = |names: &[&str], text: &str| names.contains(&name).then(|| text.to_owned());
            assert_eq!(text(data, name), has(&NEW, "new"), "{name}, {stop}");
            assert_eq!(
                text(&before(data), name),
                has(&OLD, "old"),
                "{name}, {stop}"
            );
        }
        assert_eq!(text(data, "tls").as_deref(), Some("kept"));
        assert!(!joining(data).exists() && !marker(data).exists(), "{stop}");
    }

    #[test]
    fn the_swap_completes_after_a_power_cut_at_any_step() {
        let folder = prepared();
        begin(folder.path()).unwrap();
        assert!(finish(folder.path()).unwrap());
        check(folder.path(), "never");
        assert!(!finish(folder.path()).unwrap(), "once");

        for stop in 0..OLD.len() {
            let folder = prepared();
            let data = folder.path();
            begin(data).unwrap();
            fs::create_dir(before(data)).unwrap();
            for name in &OLD[..stop] {
                fs::rename(data.join(name), before(data).join(name)).unwrap();
            }
            assert!(finish(data).unwrap());
            check(data, &format!("out {stop}"));
        }
        for stop in 0..=NEW.len() {
            let folder = prepared();
            let data = folder.path();
            fs::create_dir(before(data)).unwrap();
            move_all(data, &before(data), STORE_NAMES.iter()).unwrap();
            mark(data, "in").unwrap();
            for name in &NEW[..stop] {
                fs::rename(joining(data).join(name), data.join(name)).unwrap();
            }
            assert!(finish(data).unwrap());
            check(data, &format!("in {stop}"));
        }
    }

    #[test]
    fn an_incomplete_copy_is_removed_and_the_local_log_kept() {
        let folder = prepared();
        assert!(!finish(folder.path()).unwrap());
        assert_eq!(text(folder.path(), "identity").as_deref(), Some("old"));
        assert!(!joining(folder.path()).exists() && !before(folder.path()).exists());
    }

    #[test]
    fn a_folder_that_another_process_uses_is_left_alone() {
        let folder = prepared();
        begin(folder.path()).unwrap();
        let held = lock(folder.path()).unwrap();
        assert!(!finish(folder.path()).unwrap());
        drop(held);
        assert_eq!(text(folder.path(), "identity").as_deref(), Some("old"));
        assert!(finish(folder.path()).unwrap());
    }
}
