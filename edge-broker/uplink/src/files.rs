//! Checks the files that an uplink's configuration names, without connecting.
//!
//! Each connection reads these files, but no attempt gets that far while the link is down. Without
//! this check, an error could go unnoticed until after the installer has left.

use door::read_secret;

use crate::{Label, Stage, TlsOptions};

/// The keys of `[central]` that name a file.
const CENTRAL_KEYS: [&str; 5] = [
    "central.tls.ca_file",
    "central.tls.cert_file",
    "central.tls.key_file",
    "central.tls.pinned_cert_file",
    "central.sasl.password_file",
];

/// A file that cannot be used as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileProblem {
    /// The alarm that the problem will raise once the server is reachable.
    pub alarm_code: &'static str,
    /// The key that names the file: in full for `[central]`, and relative to its table for an
    /// `[[uplink]]`.
    pub key: &'static str,
    /// A message with the key, the error and the file's path.
    pub message: String,
}

impl FileProblem {
    /// The remedy, which is the same as when a connection runs into the problem.
    pub fn hint(&self) -> &'static str {
        crate::error::REPAIR_FILE
    }
}

/// Checks the TLS files and returns all problems. Blocks while it reads them.
pub fn check_tls_files(label: &Label, tls: &TlsOptions) -> Vec<FileProblem> {
    let to_problem = |(name, message): (&str, String)| {
        let mut keys = CENTRAL_KEYS.into_iter();
        let key = keys.find(|key| key.strip_prefix("central.tls.") == Some(name))?;
        Some(problem(
            label,
            key.strip_prefix("central.")?,
            Stage::LocalFile,
            message,
        ))
    };
    tls.faults(label)
        .into_iter()
        .filter_map(to_problem)
        .collect()
}

/// Checks a file that holds a password or a shared key. Blocks while it reads the file.
pub fn check_secret_file(label: &Label, key: &'static str, path: &str) -> Option<FileProblem> {
    let why = (!path.is_empty()).then(|| read_secret(path))?.err()?;
    let message = format!("{}: {why}", label.key(key));
    Some(problem(label, key, Stage::PasswordFile, message))
}

fn problem(label: &Label, key: &'static str, stage: Stage, message: String) -> FileProblem {
    let full = label.key(key);
    let central = CENTRAL_KEYS.into_iter().find(|known| *known == full);
    FileProblem {
        alarm_code: stage.alarm().as_str(),
        key: central.unwrap_or(key),
        message,
    }
}
