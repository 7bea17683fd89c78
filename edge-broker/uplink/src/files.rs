//! The files that an uplink names, looked at without a connection.
//!
//! They are read at each connection; but on a link that is down nobody gets so far, and who set
//! the gateway up has left before the message comes.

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
    /// The alarm that it will be once central is reached.
    pub alarm_code: &'static str,
    /// The key that names it: in full for `[central]`, and within its table for an `[[uplink]]`.
    pub key: &'static str,
    /// Key, what is wrong, and the file.
    pub message: String,
}

impl FileProblem {
    /// The remedy, which is that of the same problem at a connection.
    pub fn hint(&self) -> &'static str {
        crate::error::REPAIR_FILE
    }
}

/// Everything that is wrong with the files of TLS; reads them, and blocks for it.
pub fn check_tls_files(label: &Label, tls: &TlsOptions) -> Vec<FileProblem> {
    let told = |(name, message): (&str, String)| {
        let mut keys = CENTRAL_KEYS.into_iter();
        let key = keys.find(|key| key.strip_prefix("central.tls.") == Some(name))?;
        Some(problem(
            label,
            key.strip_prefix("central.")?,
            Stage::LocalFile,
            message,
        ))
    };
    tls.faults(label).into_iter().filter_map(told).collect()
}

/// The problem of a file that holds a password or a shared key; reads it, and blocks for it.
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
