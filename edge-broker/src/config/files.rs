//! Checks the files that a configuration refers to, by loading them as `serve` does.
//!
//! An unusable file does not prevent a start, because the gateway reads it again when it changes.
//! `check-config` reports it as an error, unless the gateway's own user may be able to read it.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;

use base::wall_ms;
use door::TlsFiles;
use host::units::show_day;
use toml::Value;

use super::sources::name_variables;
use super::{Config, Problem, schema};

/// systemd fills this folder for a service when it starts it.
const CREDENTIALS: &str = "/run/credentials/";

/// The outcome of checking all files.
#[derive(Default)]
pub struct Findings {
    /// Files that the gateway cannot use, and the other mistakes that do not prevent a start.
    pub problems: Vec<Problem>,
    /// Findings that are uncertain or are not configuration errors, as pairs of path and message.
    /// The path is empty if the warning is not about an unusable file.
    pub warnings: Vec<(String, String)>,
}

impl Config {
    /// Loads every file that a key names. Blocks.
    pub fn check_files(&self) -> Findings {
        let without_path = |text: &String| (String::new(), text.clone());
        let mut findings = Findings {
            warnings: self.ignored.iter().map(without_path).collect(),
            problems: self.tolerated.clone(),
        };
        let faults = self.faults(&mut findings.warnings);
        let mut doubts = users::doubts(&self.account_settings());
        doubts.extend(self.unnamed_archive());
        doubts.extend(self.invisible_in_passwords());
        doubts.extend(self.files_left_behind().iter().map(ToString::to_string));
        findings.warnings.extend(doubts.iter().map(without_path));
        let named = self.named_files();
        for (key, message) in faults {
            let path = named.iter().find(|(named, _)| *named == key);
            let path = path.map_or("", |(_, path)| path).to_owned();
            match access_hint(&path) {
                Some(access_hint) => findings
                    .warnings
                    .push((path, format!("{message}; {access_hint}"))),
                None => findings.problems.push(self.problem(&key, message)),
            }
        }
        let unreadable = named.iter().filter_map(|(key, path)| {
            Some(((*path).to_owned(), self.unreadable_by_gateway(key, path)?))
        });
        findings.warnings.extend(unreadable);
        findings.problems.sort_by_key(|problem| problem.line);
        findings
    }

    /// Warns of each password of an uplink that has an invisible character. Blocks.
    fn invisible_in_passwords(&self) -> Vec<String> {
        let mut named = self.named_files();
        // The password files of `[mqtt]` list users instead.
        named.retain(|(key, _)| key.ends_with("password_file") && !key.starts_with("mqtt."));
        let warning = |(key, path): (String, &str)| {
            let text = base::read_secret(path).ok()?;
            let what = super::invisible_in_password(text.trim_end_matches(['\n', '\r']))?;
            Some(format!("{key}: {what}; if that is a mistake, edit {path}"))
        };
        named.into_iter().filter_map(warning).collect()
    }

    /// Returns the problems with files that this process cannot use, except for those that
    /// `running` already has. Blocks.
    pub fn new_file_problems(&self, running: &Config) -> Vec<Problem> {
        let all = |config: &Config| config.faults(&mut Vec::new());
        let mut faults = all(self);
        if !faults.is_empty() {
            let existing = all(running).into_iter();
            let existing: Vec<_> = existing
                .map(|(key, _)| running.file_identity(&key))
                .collect();
            faults.retain(|(key, _)| !existing.contains(&self.file_identity(key)));
        }
        let problem = |(key, message): (String, _)| self.problem(&key, message);
        faults.into_iter().map(problem).collect()
    }

    /// The certificates and keys of listeners that this process cannot use. Blocks.
    pub fn certificate_problems(&self) -> Vec<Problem> {
        let faults = self.listener_faults(&mut Vec::new()).into_iter();
        let problem = |(key, message): (String, _)| self.problem(&key, message);
        faults.map(problem).collect()
    }

    /// Returns the last component of a key and the path that it names. Together they identify a
    /// file even if a list is reordered.
    fn file_identity(&self, key: &str) -> (Option<String>, Option<&str>) {
        let named = self.named_files().into_iter().find(|it| it.0 == key);
        let name = key.rsplit('.').next().map(str::to_owned);
        (name, named.map(|(_, path)| path))
    }

    /// Creates a problem located at the line or environment variable that sets `key`.
    fn problem(&self, key: &str, message: String) -> Problem {
        let line = self.lines.get(key).copied().unwrap_or(0);
        let mut problem = Problem::at(&self.source.to_string(), line, key, message);
        name_variables(&mut problem, &self.overrides);
        problem
    }

    /// Each key that names a file, with its path.
    pub(super) fn named_files(&self) -> Vec<(String, &str)> {
        let mut named = Vec::new();
        for (section, value) in &self.values {
            collect_files(section, value, &mut named);
        }
        named
    }

    /// Returns the key and error message for each unusable TLS file of a listener.
    fn listener_faults(&self, warnings: &mut Vec<(String, String)>) -> Vec<(String, String)> {
        let mqtt = self.mqtt.listener.iter().enumerate();
        let kafka = self.kafka.listener.iter().enumerate();
        let kafka = kafka.filter(|(_, one)| !one.address.is_empty());
        let mqtt = mqtt.map(|(at, one)| one.tls_files(at));
        let mut faults = Vec::new();
        let kafka = kafka.map(|(at, one)| one.tls_files(at));
        for files in mqtt.chain(kafka).chain(self.admin.tls_files()) {
            let located = |(key, message)| (format!("{}.{key}", files.section), message);
            match files.check() {
                Ok(not_after) => warnings.extend(not_after.and_then(|end| expired(&files, end))),
                Err(found) => faults.extend(found.into_iter().map(located)),
            }
        }
        faults
    }

    /// Returns the key and error message for each unusable file of the listeners, uplinks and
    /// users.
    fn faults(&self, warnings: &mut Vec<(String, String)>) -> Vec<(String, String)> {
        let mut faults = self.listener_faults(warnings);
        for uplink in &self.uplinks {
            for file in uplink.check_files() {
                faults.push((self.key_of_uplink(uplink.name(), &file.key), file.message));
            }
        }
        faults.extend(users::check_files(&self.account_settings()));
        faults
    }

    /// The path of the file that a key of an uplink names.
    pub fn file_of_uplink(&self, uplink: &str, key: &str) -> Option<&str> {
        self.file_identity(&self.key_of_uplink(uplink, key)).1
    }

    /// The full name of an uplink's key, with the position of its section.
    fn key_of_uplink(&self, uplink: &str, key: &str) -> String {
        let tables = self.values.get(schema::UPLINK).and_then(Value::as_array);
        let mut names = (tables.into_iter().flatten()).map(|it| it.get("name")?.as_str());
        match names.position(|name| name == Some(uplink)) {
            Some(position) => format!("uplink[{position}].{key}"),
            None => format!("central.{key}"),
        }
    }

    /// When run as root, returns a warning if the owner of the data folder cannot read the file.
    fn unreadable_by_gateway(&self, key: &str, path: &str) -> Option<String> {
        let (user, file) = (
            fs::metadata(&self.storage.dir).ok()?.uid(),
            fs::metadata(path).ok()?,
        );
        let is_unreadable = user != 0 && file.uid() != user && file.mode() & 0o044 == 0;
        (is_unreadable && rustix::process::geteuid().is_root()).then(|| {
            format!(
                "{key}: the gateway runs as user {user}, which owns its data folder, and cannot \
                 read this file of user {}: {path}; hand it over with LoadCredential=, or give a \
                 copy to that user",
                file.uid()
            )
        })
    }
}

fn expired(files: &TlsFiles, not_after_s: u64) -> Option<(String, String)> {
    let end_ms = i64::try_from(not_after_s).ok()?.checked_mul(1000)?;
    let (section, day, path) = (&files.section, show_day(end_ms), &files.cert_file);
    let text = format!("{section}.cert_file has expired on {day}: {path}");
    (end_ms < wall_ms()).then(|| (path.clone(), text))
}

/// The reason why the gateway may be able to read a file that this command cannot.
fn access_hint(path: &str) -> Option<&'static str> {
    // Opening a pipe would wait for a writer.
    let is_file = fs::metadata(path).map(|found| found.is_file() || found.is_dir());
    match is_file.and_then(|is_file| is_file.then(|| File::open(path)).transpose()) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            Some("if the gateway runs as another user, check with sudo")
        }
        Err(_) if path.starts_with(CREDENTIALS) => {
            Some("systemd puts it there when it starts the service")
        }
        _ => None,
    }
}

/// Collects the keys at and below `key` that name a file, each with its path.
fn collect_files<'v>(key: &str, value: &'v Value, found: &mut Vec<(String, &'v str)>) {
    match value {
        Value::String(path) if key.ends_with("_file") && !path.is_empty() => {
            found.push((key.to_owned(), path));
        }
        Value::Table(table) => {
            for (name, value) in table {
                collect_files(&format!("{key}.{name}"), value, found);
            }
        }
        Value::Array(list) => {
            for (position, value) in list.iter().enumerate() {
                collect_files(&format!("{key}[{position}]"), value, found);
            }
        }
        _ => {}
    }
}
