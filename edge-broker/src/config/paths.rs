//! Finds the configuration file and the data folder.
//!
//! It reads the environment, and checks whether files exist.

use std::fmt;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use host::failure::{Exit, Failure};
use host::machine::{first_folder_in, folder_in};
use toml::Table;

use super::check::decode;
use super::variables::Variables;
use crate::cli::ServeArgs;

/// The system-wide configuration file.
pub const SYSTEM_FILE: &str = "/etc/edge-broker/edge-broker.toml";

/// The file that `init` writes to the working directory when it is not run by root.
pub const LOCAL_FILE: &str = "edge-broker.toml";

/// The default data folder of root and of the service.
pub const SYSTEM_DATA: &str = "/var/lib/edge-broker";
/// The default data folder of other users, relative to their home folder.
pub const HOME_DATA: &str = ".local/state/edge-broker";

/// The environment variable that names the configuration file.
const VARIABLE: &str = "EDGE_BROKER_CONFIG";

/// A file in the default data folder. It records the path of a configuration file, and the other
/// data folder that this configuration uses.
const POINTER: &str = "data-folder.json";

/// The file that `service --install` writes.
pub const FIRST_CONFIG: &str = "\
# The settings of this gateway that differ from the defaults.
#
#   edge-broker check-config --effective     explains every key
#   sudo edge-broker reload                  applies a change
";

/// Whether a text is empty, or as the package or `service --install` has written it.
pub fn is_untouched(text: &str) -> bool {
    [
        "",
        FIRST_CONFIG,
        include_str!("../../package/edge-broker.toml"),
    ]
    .contains(&text)
}

/// The source of a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A file that the command line names.
    File(PathBuf),
    /// A file that the environment names.
    Variable(PathBuf),
    /// The system-wide file.
    System(PathBuf),
    /// No file: the defaults.
    BuiltIn,
}

impl Source {
    /// Chooses the first of `--config`, `$EDGE_BROKER_CONFIG`, the system-wide file if it exists,
    /// and the built-in defaults.
    pub fn find(flag: Option<&Path>) -> Source {
        match (flag, folder_in(VARIABLE)) {
            (Some(file), _) => Source::File(file.into()),
            (None, Some(file)) => Source::Variable(file),
            (None, None) => Source::system(Path::new(SYSTEM_FILE)),
        }
    }

    /// Chooses the system-wide file unless it is known not to exist. If the file is merely
    /// inaccessible, silently using the defaults would start a gateway with the wrong settings.
    fn system(path: &Path) -> Source {
        match path.try_exists() {
            Ok(false) => Source::BuiltIn,
            Ok(true) | Err(_) => Source::System(path.into()),
        }
    }

    /// The path of the file, if there is one.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Source::File(path) | Source::Variable(path) | Source::System(path) => Some(path),
            Source::BuiltIn => None,
        }
    }

    /// Returns `LOCAL_FILE` if it exists in the working directory but the built-in defaults are in
    /// use.
    pub fn unread_file(&self) -> Option<PathBuf> {
        Some(PathBuf::from(LOCAL_FILE)).filter(|it| *self == Source::BuiltIn && it.is_file())
    }

    /// Returns the file's text, decoded lossily if it is not UTF-8, or `None` if it cannot be read.
    pub fn read_leniently(&self) -> Option<String> {
        let Some(path) = self.path() else {
            return Some(String::new());
        };
        let mut bytes = Vec::new();
        let mut text = File::open(path).and_then(base::text_reader).ok()?;
        let read = text.read_to_end(&mut bytes);
        if read.is_err_and(|error| error.kind() != ErrorKind::InvalidData) {
            return None;
        }
        Some(String::from_utf8_lossy(&bytes).replace(['\0', '\u{fffd}'], ""))
    }

    /// Returns the file's text.
    pub fn read(&self) -> Result<String, Failure> {
        let (path, fix) = match self {
            Source::BuiltIn => return Ok(String::new()),
            Source::File(path) => (path, "name another file, or none for the built-in defaults"),
            Source::Variable(path) => (path, "$EDGE_BROKER_CONFIG names it: set or unset that"),
            Source::System(path) => (
                path,
                "use a user who may read it, or name another file: --config FILE",
            ),
        };
        let failure = |cause: String, fix: &str| {
            let text = format!("configuration cannot be read: {}: {cause}", path.display());
            Failure::new(Exit::CONFIG, text).fix(fix)
        };
        let bytes = base::read_text(path).map_err(|error| match error.kind() {
            ErrorKind::InvalidData => failure(error.to_string(), "save it as UTF-8"),
            _ => failure(error.to_string(), fix),
        })?;
        decode(bytes).map_err(|cause| failure(cause, "save it as UTF-8"))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path() {
            Some(path) => write!(out, "{}", path.display()),
            None => out.write_str("built-in defaults"),
        }
    }
}

/// Finds the data folder that a configuration names, even if the configuration is invalid.
pub fn data_dir_in(text: &str, args: &ServeArgs) -> PathBuf {
    let variable = Variables::of(args).text("storage", "dir");
    match variable.map(str::to_owned).or_else(|| dir_line(text)) {
        Some(dir) if !matches!(&*dir, "" | "auto") => dir.into(),
        Some(_) => data_dir_by_default(),
        None => {
            let source = Source::find(args.common.config.as_deref());
            noted_data_dir(&source).unwrap_or_else(data_dir_by_default)
        }
    }
}

/// Records the location of the data folder in `POINTER`, so that it can still be found if the
/// `storage.dir` line becomes unreadable. Nothing is recorded if the default data folder is missing
/// or not writable.
pub fn note_data_dir(source: &Source, data: &Path) {
    let default_dir = data_dir_by_default();
    let (pointer, noted) = (default_dir.join(POINTER), noted_data_dir(source));
    let is_default = default_dir
        .canonicalize()
        .is_ok_and(|default_dir| default_dir == data);
    if is_default && noted.is_some() {
        let _ = std::fs::remove_file(pointer);
    } else if !is_default && noted.as_deref() != Some(data) {
        let file = source.path().and_then(|it| std::path::absolute(it).ok());
        let bytes = serde_json::to_vec(&(file, data)).unwrap_or_default();
        let _ = durable::replace(&pointer, &bytes, |_| Ok(()));
    }
}

/// The data folder that the system-wide file named when a gateway last ran with it, unless that was
/// the default one.
pub fn data_dir_of_system_file() -> Option<PathBuf> {
    noted_data_dir(&Source::System(SYSTEM_FILE.into()))
}

fn noted_data_dir(source: &Source) -> Option<PathBuf> {
    let bytes = std::fs::read(data_dir_by_default().join(POINTER)).ok()?;
    let (file, data): (PathBuf, PathBuf) = serde_json::from_slice(&bytes).ok()?;
    (file == std::path::absolute(source.path()?).ok()?).then_some(data)
}

/// Extracts `storage.dir`. Each line is parsed separately with its section header, so that an error
/// does not hide the lines after it.
fn dir_line(text: &str) -> Option<String> {
    let mut header = "";
    text.split(['\n', '\r']).map(str::trim).find_map(|line| {
        if line.starts_with('[') {
            header = line;
            return None;
        }
        let table: Table = format!("{header}\n{line}").parse().ok()?;
        Some(table.get("storage")?.get("dir")?.as_str()?.to_owned())
    })
}

/// The data folder for `storage.dir = "auto"`.
pub fn data_dir_by_default() -> PathBuf {
    if let Some(dir) = first_folder_in("STATE_DIRECTORY") {
        return dir;
    }
    if rustix::process::geteuid().is_root() {
        return PathBuf::from(SYSTEM_DATA);
    }
    let home = folder_in("HOME").unwrap_or_else(|| PathBuf::from("/"));
    folder_in("XDG_STATE_HOME").map_or_else(|| home.join(HOME_DATA), |it| it.join("edge-broker"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file's existence cannot be determined, as in another user's folder of mode 0700.
    #[test]
    fn an_inaccessible_file_is_not_treated_as_missing() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        std::fs::write(&file, "").unwrap();
        let missing = folder.path().join("missing.toml");
        assert_eq!(Source::system(&missing), Source::BuiltIn);
        let hidden = file.join("edge-broker.toml");
        assert_eq!(Source::system(&hidden), Source::System(hidden.clone()));
        assert_eq!(
            Source::system(&hidden).read().unwrap_err().code,
            Exit::CONFIG
        );
    }

    #[test]
    fn the_remedy_depends_on_the_source_of_the_path() {
        let missing = PathBuf::from("/nowhere/edge-broker.toml");
        let fixes = |source: Source| source.read().unwrap_err().fixes.join("");
        assert!(fixes(Source::Variable(missing.clone())).contains("$EDGE_BROKER_CONFIG"));
        assert!(fixes(Source::System(missing)).contains("--config"));
    }
}
