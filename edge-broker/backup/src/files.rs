//! Selects the plain files to include in a backup, and validates their names for a restore.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use edge_site::NAME_FILE;
use host::failure::Failure;
use membership::swap::STORE_NAMES;
use serde::{Deserialize, Serialize};

use crate::format::{FILE_BYTES_MAX, NAME_BYTES_MAX};
use crate::last;
use crate::manifest::Named;

/// The name of the configuration in a backup, and in the restored folder.
pub const CONFIGURATION: &str = "backup.toml";
/// The configuration that a gateway falls back to.
pub const LAST_GOOD: &str = "last-good.toml";
/// The file that records a configuration trial.
pub const TRIAL: &str = "trial.json";
/// The name in a backup of a configuration file that was on trial and was not kept.
const NOT_KEPT: &str = "not-kept.toml";
/// The key by which other gateways know this one.
const PEER_KEY: &str = "site/peer.key";
const TLS: &str = "tls";

/// The folder that a restore writes to.
pub const PARTIAL: &str = "restore.partial";
/// The name that `PARTIAL` gets once everything is on disk.
pub const COMMITTED: &str = "restore.whole";

/// Entries of a data folder that belong to the running gateway or to the filesystem.
pub const RUNTIME_NAMES: [&str; 5] = [
    "lock",
    "admin.sock",
    "admin.path",
    "data-folder.json",
    "lost+found",
];

/// The maximum number of files in a backup.
pub const FILES_MAX: usize = 100_000;
/// The maximum folder depth of a file.
const DEPTH_MAX: usize = 8;

/// The configuration of a gateway.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Configuration {
    /// The configuration file, or `None` for the built-in defaults. A running gateway fills this in
    /// itself.
    #[serde(skip)]
    pub path: Option<PathBuf>,
    /// The keys that name a file.
    pub files: Vec<Named>,
    /// The keys that a flag or a variable has set.
    pub overrides: Vec<Named>,
    /// Whether the file is invalid, or differs from the settings in effect.
    #[serde(default)]
    pub is_not_applied: bool,
    /// The configuration from before a trial that was not kept. It is backed up instead of the
    /// file.
    #[serde(skip)]
    pub before_trial: Option<String>,
}

/// Whether a file of this name stays inside the data folder, and touches nothing of the log.
pub fn is_allowed(name: &str) -> bool {
    let is_plain = |part: &str| !matches!(part, "" | "." | "..");
    let first = name.split('/').next().unwrap_or_default();
    let others = [
        "site", "joining", "before", "shortage", TRIAL, PARTIAL, COMMITTED,
    ];
    let reserved = STORE_NAMES.iter().chain(&RUNTIME_NAMES).chain(&others);
    let mut reserved = reserved.chain(&[last::FILE]);
    name.len() <= NAME_BYTES_MAX
        && name.matches('/').count() <= DEPTH_MAX
        && name.split('/').all(is_plain)
        && !name.contains(char::is_control)
        && (name == PEER_KEY || !reserved.any(|it| it.eq_ignore_ascii_case(first)))
}

/// The files selected for a backup.
#[derive(Default)]
pub struct SelectedFiles {
    /// The path of each file, keyed by its name in the backup.
    pub paths: BTreeMap<String, PathBuf>,
    /// The files that the gateway needs but that cannot be included.
    pub lacks: Vec<Named>,
    pub bytes: u64,
}

impl SelectedFiles {
    /// Selects the configuration, `tls/`, and the files in the data folder that a setting refers
    /// to. Symbolic links in the data folder are not followed, because root may be backing up
    /// another user's folder.
    pub fn of(
        data: &Path,
        configuration: &Configuration,
        is_sole_member: bool,
    ) -> Result<SelectedFiles, Failure> {
        let mut chosen = SelectedFiles::default();
        let data = data.canonicalize().unwrap_or_else(|_| data.to_owned());
        if let Some(path) = &configuration.path {
            let real = path.canonicalize().unwrap_or_else(|_| path.clone());
            if !chosen.add(CONFIGURATION, &real) {
                chosen.note_missing("--config", path);
            } else if configuration.before_trial.is_some() {
                chosen.add(NOT_KEPT, &real);
            }
        }
        chosen.add(LAST_GOOD, &data.join(LAST_GOOD));
        chosen.add(NAME_FILE, &data.join(NAME_FILE));
        if is_sole_member {
            chosen.add_tree(&data, &data.join(PEER_KEY), "site");
        }
        chosen.add_tree(&data, &data.join(TLS), TLS);
        for Named { key, value } in &configuration.files {
            let real = resolve_parent(Path::new(value));
            if !real.is_some_and(|path| chosen.add_inside(&data, &path)) {
                chosen.note_missing(key, Path::new(value));
            }
        }
        if chosen.paths.len() > FILES_MAX {
            let text = format!("{} has over {FILES_MAX} files", data.join(TLS).display());
            return Err(Failure::refused(text).fix("move the keys of clients elsewhere"));
        }
        Ok(chosen)
    }

    fn add_tree(&mut self, data: &Path, path: &Path, key: &str) {
        let is_complete = match fs::symlink_metadata(path) {
            Err(error) => error.kind() == io::ErrorKind::NotFound,
            Ok(found) if found.is_dir() => entries(path).is_ok_and(|paths| {
                paths.iter().for_each(|it| self.add_tree(data, it, key));
                true
            }),
            Ok(_) => self.add_inside(data, path),
        };
        if !is_complete {
            self.note_missing(key, path);
        }
    }

    fn add_inside(&mut self, data: &Path, path: &Path) -> bool {
        let name = path.strip_prefix(data).ok().and_then(Path::to_str);
        name.is_some_and(|name| name != CONFIGURATION && self.add(name, path))
    }

    /// Adds `path` if it is a readable regular file that is not too large. Returns whether it was
    /// added.
    fn add(&mut self, name: &str, path: &Path) -> bool {
        let found = fs::symlink_metadata(path).ok();
        let found = found.filter(|it| it.is_file() && it.len() <= FILE_BYTES_MAX);
        let Some(found) = found.filter(|_| is_allowed(name) && File::open(path).is_ok()) else {
            return false;
        };
        self.bytes += found.len();
        self.paths.insert(name.to_owned(), path.to_owned());
        true
    }

    fn note_missing(&mut self, key: &str, path: &Path) {
        let (key, value) = (key.to_owned(), path.to_string_lossy().into_owned());
        self.lacks.push(Named { key, value });
    }
}

/// Resolves symbolic links in the parent folders of `path`, but not in its last component.
fn resolve_parent(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?))
}

/// The paths of everything in a folder.
pub fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder)?;
    entries.map(|entry| Ok(entry?.path())).collect()
}

/// Reads a file that was chosen.
pub fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    let why = match read {
        Ok(count) if count as u64 <= FILE_BYTES_MAX => return Ok(bytes),
        Ok(_) => "it has grown too large".to_owned(),
        Err(error) => base::why_unreadable(&error),
    };
    let text = format!(
        "a file has changed during the backup, {why}: {}",
        path.display()
    );
    Err(Failure::io(text).fix("run the backup again"))
}

/// The message of a system error, without its number.
pub fn error_text(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    text.to_lowercase()
}
