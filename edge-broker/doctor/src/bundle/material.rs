//! Gathers the content of a bundle from the gateway and its data folder.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use admin::api::{Holds, ListRequest, SECRET_FILES, Setting, path};
use admin::client::Gateway;
use admin::report::Report;
use host::logger::LogLine;
use host::machine;
use host::units::show_time;
use serde_json::{Value, json};

use super::Part;

/// The most files whose name and size are listed.
const FILES_MAX: usize = 5000;

/// The most clients whose names are fetched for anonymisation.
const CLIENTS_MAX: usize = 20_000;

/// The size of the largest password or key file that is read.
const SECRET_BYTES_MAX: u64 = 1 << 20;

/// The unredacted content of a bundle, apart from the findings.
#[derive(Debug, Default)]
pub struct Material {
    /// The bundle's files. An unavailable one is `Null`.
    pub(super) parts: Vec<Part>,
    pub(super) settings: Vec<Setting>,
    /// The contents of the password and key files.
    pub(super) secrets: Vec<String>,
    /// Names that may occur in the parts. This does not go into the bundle.
    pub(super) known_names: Value,
}

impl Material {
    /// Creates the fallback for when `gather` hangs, which has only the settings from the
    /// configuration file.
    pub fn of(settings: Vec<Setting>) -> Material {
        let missing = [
            "status.json",
            "metrics.txt",
            "history.json",
            "ledger.json",
            "log.txt",
        ];
        let mut parts = Vec::from(missing.map(|name| (name, Value::Null)));
        parts.extend([
            ("settings.json", json!(settings)),
            ("files.txt", Value::Null),
        ]);
        Material {
            parts,
            settings,
            known_names: json!({ "host": machine::own_names() }),
            ..Material::default()
        }
    }

    /// Classifies each setting, because the gateway's response does not, and conceals the secret
    /// ones.
    pub(super) fn conceal(&mut self, holds: fn(&str) -> Holds) {
        Setting::classify(&mut self.settings, holds);
        let mut shown = self.settings.clone();
        shown.iter_mut().for_each(Setting::conceal);
        let is_settings = |part: &&mut Part| part.0 == "settings.json" && !part.1.is_null();
        if let Some(part) = self.parts.iter_mut().find(is_settings) {
            part.1 = json!(shown);
        }
    }

    /// Gathers the material, querying the gateway if it has delivered a `report`. `settings` come
    /// from the configuration file, and are used if the gateway does not return its own.
    /// `is_service` allows reading the systemd journal. This function blocks.
    pub fn gather(
        data: &Path,
        report: Option<&Report>,
        settings: Vec<Setting>,
        is_service: bool,
    ) -> Material {
        let gateway = report.map(|_| Gateway::at(data.to_owned()));
        let gateway = gateway.as_ref();
        let settings = ask(gateway, path::SETTINGS, &()).unwrap_or(settings);
        let log = ask(gateway, path::LOG, &()).map(|lines: Vec<LogLine>| log_text(&lines));
        let metrics = gateway.and_then(|it| it.text("/metrics").ok());
        let history = ask(gateway, path::HISTORY, &());
        let shown = (!settings.is_empty()).then_some(&settings);
        let parts = vec![
            ("status.json", json!(report)),
            ("metrics.txt", json!(metrics)),
            ("history.json", history.unwrap_or_default()),
            ("settings.json", json!(shown)),
            ("ledger.json", json!(report.map(|report| &report.ledger))),
            ("log.txt", json!(log.or_else(|| is_service.then(journal)?))),
            ("files.txt", json!(files(data))),
        ];
        let secrets = configured_paths(&settings, &SECRET_FILES).flat_map(read);
        Material {
            parts,
            secrets: secrets.collect(),
            known_names: known_names(gateway, data, &settings),
            settings,
        }
    }
}

fn ask<A: serde::de::DeserializeOwned>(
    gateway: Option<&Gateway>,
    path: &str,
    request: &impl serde::Serialize,
) -> Option<A> {
    gateway?.ask(path, request).ok()
}

/// The paths given by the settings whose keys have one of these endings.
pub(super) fn configured_paths<'s>(
    settings: &'s [Setting],
    endings: &'s [&str],
) -> impl Iterator<Item = &'s str> {
    let has_ending = move |it: &&Setting| endings.iter().any(|ending| it.key.ends_with(ending));
    let paths = settings
        .iter()
        .filter(has_ending)
        .flat_map(|it| it.value.as_str());
    paths.filter(|path| !["", "none"].contains(path))
}

fn read(path: &str) -> Option<String> {
    let metadata = fs::metadata(path).ok()?;
    let is_small = metadata.is_file() && metadata.len() <= SECRET_BYTES_MAX;
    is_small.then(|| fs::read_to_string(path).ok())?
}

/// Lines of the levels `debug` and `trace` may show the bytes of a message, and are left out.
fn log_text(lines: &[LogLine]) -> String {
    let included = lines
        .iter()
        .filter(|it| ["error", "warn", "info"].contains(&&*it.level));
    let line = |it: &LogLine| format!("{} {:<5} {}\n", show_time(it.time_ms), it.level, it.text);
    included.map(line).collect()
}

/// The service's latest lines in the systemd journal. Indented lines are omitted, because they
/// continue an error message and may quote the configuration file.
fn journal() -> Option<String> {
    let flags = "--unit edge-broker --lines 500 --priority info --output cat --quiet --no-pager";
    let mut command = Command::new("journalctl");
    let output = command.args(flags.split(' ')).stdin(Stdio::null()).output();
    let text = String::from_utf8_lossy(&output.ok()?.stdout).into_owned();
    let is_debug = |line: &str| {
        ["debug", "trace", "DEBUG", "TRACE"]
            .iter()
            .any(|it| line.contains(it))
    };
    let lines = text
        .lines()
        .filter(|line| !line.starts_with(' ') && !is_debug(line));
    let text: String = lines
        .map(|line| format!("{}\n", base::escape(line)))
        .collect();
    (!text.is_empty()).then_some(text)
}

/// The size and the name of each file in the data folder. Links are not followed.
fn files(data: &Path) -> Option<String> {
    fs::read_dir(data).ok()?;
    let (mut pending, mut listing) = (vec![PathBuf::new()], Vec::new());
    while let Some(folder) = pending.pop() {
        let entries = fs::read_dir(data.join(&folder))
            .into_iter()
            .flatten()
            .flatten();
        for entry in entries.take(FILES_MAX - listing.len()) {
            let (name, file) = (folder.join(entry.file_name()), entry.metadata().ok());
            pending.extend(file.as_ref().filter(|it| it.is_dir()).map(|_| name.clone()));
            listing.push((
                name,
                file.filter(|it| it.is_file()).map_or(0, |it| it.len()),
            ));
        }
    }
    listing.sort();
    Some(
        listing
            .iter()
            .fold(String::new(), |mut text, (name, bytes)| {
                let _ = writeln!(
                    text,
                    "{bytes:>12} {}",
                    base::escape(&name.to_string_lossy())
                );
                text
            }),
    )
}

/// Collects the names to anonymise: those of the machine, its user accounts, its certificates and
/// its clients.
fn known_names(gateway: Option<&Gateway>, data: &Path, settings: &[Setting]) -> Value {
    let mut hosts = machine::own_names();
    for path in configured_paths(settings, &["cert_file", "ca_file"]) {
        let certificates = base::certificates(path, "").unwrap_or_default();
        hosts.extend(
            certificates
                .iter()
                .take(1)
                .flat_map(|it| base::host_names(it)),
        );
    }
    let accounts = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let people = accounts.lines().filter_map(|line| {
        let row: Vec<&str> = line.split(':').collect();
        (1000..60_000)
            .contains(&row.get(2)?.parse::<u32>().ok()?)
            .then(|| row[0])
    });
    let all = ListRequest {
        pattern: "*".into(),
        count_max: CLIENTS_MAX,
        ..ListRequest::default()
    };
    let lists = [path::ALL_CLIENTS, path::GONE, path::SESSIONS]
        .map(|path| ask::<Value>(gateway, path, &all));
    let more = [path::USERS, path::GROUPS, path::DEVICES].map(|it| ask::<Value>(gateway, it, &()));
    let (people, data) = (Vec::from_iter(people), data.to_string_lossy());
    json!({ "host": hosts, "user": people, "path": data, "lists": lists, "more": more })
}
