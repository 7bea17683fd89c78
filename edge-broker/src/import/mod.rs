//! Translates Mosquitto's configuration and database for this gateway.
//!
//! ```text
//!  mosquitto.conf ─▶ source: lines and includes ─▶ scopes: the lines of each listener
//!                 ─▶ access: whom it lets in ─▶ mosquitto: the meaning here ─▶ draft: TOML
//!                                                  ├─ files: users and rights
//!                                                  ├─ bridges: each `connection` as an uplink
//!                                                  ├─ certificates: what their files need
//!                                                  └─ advice: options without a counterpart
//!  mosquitto.db ─▶ database: its parts ─▶ stored: messages and sessions ─▶ a running gateway
//! ```
//! This module writes nothing. `import mosquitto` saves the passwords of bridges, the operator
//! reviews the configuration and starts a gateway with it, and `import mosquitto-db` then sends it
//! the stored messages and sessions.

mod access;
mod advice;
mod bridges;
mod certificates;
mod ciphers;
mod database;
mod draft;
mod files;
mod listeners;
mod mosquitto;
mod plugins;
mod scopes;
mod source;
mod stored;
mod summary;

use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;

pub use database::read as read_database;
pub use draft::Password;
use draft::{Draft, Remark};
pub use stored::{Stored, Waiting, stored};
pub use summary::{Kind, Summary};

/// A configuration translated from Mosquitto's. This is also the output of `--json`.
#[derive(Serialize)]
pub struct Imported {
    /// The file, as TOML.
    #[serde(rename = "configuration")]
    pub text: String,
    /// The number of listeners that are commented out, because they would grant more access than in
    /// Mosquitto.
    #[serde(rename = "listeners_closed")]
    pub closed: usize,
    /// The number of bridges whose uplinks are commented out.
    #[serde(rename = "uplinks_off")]
    pub bridges_off: usize,
    /// The number of outgoing lines whose messages Mosquitto did not queue. `need_you` names them.
    #[serde(skip)]
    pub unqueued_lines: usize,
    /// The password files that the configuration refers to. The caller must write them.
    #[serde(rename = "password_files")]
    pub passwords: Vec<Password>,
    differences: Vec<String>,
    /// The lines that need the operator's attention.
    need_you: Vec<Remark>,
    not_needed: Vec<Remark>,
}

/// The folders of the new gateway.
pub struct Folders<'a> {
    /// The gateway expects the passwords of bridges here.
    pub secrets: &'a Path,
    /// The gateway's data folder.
    pub data: &'a Path,
    /// The data folder is not the default one, so the configuration has to name it.
    pub names_data: bool,
}

/// Translates a Mosquitto configuration file. The result admits no client that Mosquitto would
/// refuse.
pub fn mosquitto(file: &Path, folders: &Folders<'_>) -> io::Result<Imported> {
    let lines = source::read(file)?;
    let version = env!("CARGO_PKG_VERSION");
    let head = format!("Made from {} by edge-broker {version}.", file.display());
    let machine = bridges::Machine {
        host_name: host_name(),
        secrets: folders.secrets.to_owned(),
    };
    let mut draft = mosquitto::translate(&lines, &machine);
    take_data(&mut draft, mosquitto::database(&lines), folders);
    Ok(Imported {
        text: draft.text(&head),
        closed: draft.listeners.iter().filter(|one| one.is_closed).count(),
        bridges_off: draft.uplinks.iter().filter(|one| one.is_off).count(),
        unqueued_lines: draft.unqueued_lines,
        passwords: draft.passwords,
        differences: draft.differences,
        need_you: draft.missing,
        not_needed: draft.needless,
    })
}

/// Sets `storage.dir` if necessary, and adds a note on how to import Mosquitto's database.
fn take_data(draft: &mut Draft, database: Option<PathBuf>, folders: &Folders<'_>) {
    if folders.names_data {
        let dir = draft::quoted(&folders.data.to_string_lossy());
        draft.section("storage").add("dir", dir, None);
    }
    let command = database.map(|file| database_command(&file, folders.data));
    let note = command.map(|command| format!("{}\n    edge-broker {command}", advice::STORED));
    draft.differences.extend(note);
}

/// Returns the shell-quoted arguments that import the database `file` into the gateway at `data`.
pub fn database_command(file: &Path, data: &Path) -> String {
    let [file, data] = [file, data].map(shell_word);
    format!("import mosquitto-db {file} --data {data}")
}

/// Quotes a path for the shell, with control characters escaped.
pub fn shell_word(path: &Path) -> String {
    settings::shell_word(path.display())
}

fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// The file in which a Mosquitto with this command line stores messages and sessions.
pub fn database_of(arguments: &[String]) -> Option<PathBuf> {
    let mut arguments = arguments.iter();
    arguments.find(|one| matches!(one.as_str(), "-c" | "--config-file"))?;
    let lines = source::read(Path::new(arguments.next()?)).ok()?;
    mosquitto::database(&lines)
}

#[cfg(test)]
mod tests;
