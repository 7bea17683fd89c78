//! Finds the keys that still name a file in the old data folder after the data was moved.
//!
//! Such a file is not renewed, and disappears with the old folder. The gateway only warns, because
//! a key always means the path that it names.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use super::Config;

/// A key that names a file in an earlier data folder.
pub struct LeftBehind {
    key: String,
    named: PathBuf,
    /// The same file in the present data folder.
    pub copy: PathBuf,
}

impl fmt::Display for LeftBehind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, named, copy) = (&self.key, self.named.display(), self.copy.display());
        write!(
            out,
            "{key} names {named}, outside the data folder; if the data was moved, \
             set it to {copy} and run edge-broker reload"
        )
    }
}

impl Config {
    /// Returns the keys that still point into the old data folder. Blocks.
    pub fn files_left_behind(&self) -> Vec<LeftBehind> {
        let left_behind = |(key, named): (String, &str)| {
            let named = PathBuf::from(named);
            let copy = copy_in(&self.storage.dir, &named)?;
            Some(LeftBehind { key, named, copy })
        };
        self.named_files()
            .into_iter()
            .filter_map(left_behind)
            .collect()
    }
}

/// Finds the copy in `data` of a file that no longer exists, or that is in another data folder.
fn copy_in(data: &Path, named: &Path) -> Option<PathBuf> {
    let is_gone = named.try_exists().is_ok_and(|exists| !exists);
    named.ancestors().skip(1).find_map(|old| {
        let copy = std::path::absolute(data.join(named.strip_prefix(old).ok()?)).ok()?;
        // A certificate that was renewed since the move differs, but its CA does not.
        let [old_ca, new_ca] = [named, &copy].map(|it| it.with_file_name("ca.crt"));
        let was_copied = || {
            old.join("identity").exists()
                && (same_content(named, &copy) || same_content(&old_ca, &new_ca))
        };
        (copy.is_file() && !is_same_file(named, &copy) && (is_gone || was_copied())).then_some(copy)
    })
}

fn same_content(one: &Path, other: &Path) -> bool {
    fs::read(one).is_ok_and(|bytes| fs::read(other).ok() == Some(bytes))
}

/// Whether two paths lead to one file, also through a link or a bind mount.
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    let id = |path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    id(one).is_some_and(|it| id(other) == Some(it))
}
