//! Checks the files that an uplink's configuration names, without connecting.
//!
//! Each connection reads these files, but no attempt gets that far while the link is down. Without
//! this check, an error could go unnoticed until after the installer has left.

use alarm_codes::AlarmCode;

use crate::{Credential, Label, TlsOptions};

/// The files of one uplink. The path of one that is not set is empty.
pub struct Files<'a> {
    /// The certificates and the key.
    pub tls: TlsOptions,
    /// The key and the path of each file with a password, a token or a shared key.
    pub secrets: Vec<(&'static str, &'a str)>,
    /// The paths of other files that a connection reads.
    pub others: Vec<&'a str>,
}

/// A file that cannot be used as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileProblem {
    /// The alarm that the problem will raise once the server is reachable.
    pub alarm_code: &'static str,
    /// The key that names the file, within the uplink's table.
    pub key: String,
    /// A message with the key, the error and the file's path.
    pub message: String,
}

impl FileProblem {
    /// A problem with a file that the login needs.
    pub fn of_secret(key: &str, message: String) -> FileProblem {
        FileProblem {
            alarm_code: AlarmCode::CentralAuth.as_str(),
            key: key.to_owned(),
            message,
        }
    }

    /// The remedy, which is the same as when a connection runs into the problem.
    pub fn hint(&self) -> &'static str {
        crate::error::REPAIR_FILE
    }
}

impl Files<'_> {
    /// The paths of all files.
    pub fn paths(&self) -> Vec<&str> {
        let tls = &self.tls;
        let mut paths: Vec<&str> = vec![&tls.ca_file, &tls.cert_file, &tls.key_file];
        paths.push(&tls.pinned_cert_file);
        paths.extend(self.secrets.iter().map(|(_, path)| *path));
        paths.extend(&self.others);
        paths
    }

    /// Returns the certificates and tokens whose expiry time is known. Blocks while it reads them.
    pub fn credentials(&self) -> Vec<Credential> {
        let own = Credential::of_chain("tls.cert_file", &self.tls.cert_file);
        let trusted = Credential::of_authorities("tls.ca_file", &self.tls.ca_file);
        let secrets = self.secrets.iter();
        let secrets = secrets.filter_map(|(key, path)| Credential::of_secret(key, path));
        own.into_iter().chain(trusted).chain(secrets).collect()
    }

    /// Returns the certificates and secrets that cannot be used. Blocks while it reads them.
    pub fn check(&self, label: &Label) -> Vec<FileProblem> {
        let mut problems = Vec::new();
        for (key, message) in self.tls.faults(label) {
            problems.push(FileProblem {
                alarm_code: AlarmCode::CentralTls.as_str(),
                key: format!("tls.{key}"),
                message,
            });
        }
        for (key, path) in self.secrets.iter().filter(|(_, path)| !path.is_empty()) {
            if let Err(why) = base::read_secret(path) {
                let message = format!("{}: {why}", label.key(key));
                problems.push(FileProblem::of_secret(key, message));
            }
        }
        problems
    }
}
