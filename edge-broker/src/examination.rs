//! Collects what the `doctor` package needs to know about a gateway, and checks its configuration
//! file.
//!
//! A running gateway uses this module to serve the `doctor` command and the dashboard. If no
//! gateway responds, the command uses it directly.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use admin::api::Setting;
use admin::check::CheckedSite;
use admin::client::Gateway;
use admin::report::Report;
use doctor::{Examination, FileFindings, Line, Listener, Seen, State, Subject, Task};
use door::{Anonymous, ClientCertificate};
use edge_site::StoreConfig;
use host::machine::Medium;
use host::units::show_age;
use kafka_door::KafkaListener;

use crate::checked_site;
use crate::config::{Config, Disk, Rejection, Source, site_config};

const CHECK: &str = "configuration";

/// Runs the checks inside a running gateway. `read` reads the configuration file as a reload would.
/// `request` holds what the `doctor` command observed with its own privileges, or is null. Blocks
/// for up to [`doctor::TIME_MAX`].
pub fn examine_running(
    config: &Arc<Config>,
    read: impl FnOnce() -> (Source, Result<Config, Rejection>) + Send + 'static,
    report: Report,
    request: serde_json::Value,
) -> Examination {
    let (deadline, running) = (Instant::now() + doctor::TIME_MAX, config.clone());
    let file = Task::start(move || {
        let (source, read) = read();
        check_file(&source, &read, Some(&running))
    });
    let running_line = running_line(&report);
    let subject = Subject {
        data: absolute(&config.storage.dir),
        config_flag: None,
        state: State::Running(Box::new(report)),
        is_default: false,
        settings: Some(settings(config, true)),
        seen: serde_json::from_value(request).unwrap_or_else(|_| Seen::gather()),
    };
    let file = file.wait(deadline - doctor::TIME_MAX / 2);
    let first = vec![
        running_line,
        file.unwrap_or_else(|| timeout_line(&config.source)),
    ];
    doctor::examine(subject, first, deadline)
}

/// Makes a path absolute, so that a suggested command works from any folder.
pub fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// The result line for a gateway that is running.
pub fn running_line(report: &Report) -> Line {
    let (version, pid, age) = (&report.version, report.pid, show_age(report.up_s * 1000));
    Line::ok(
        "gateway",
        format!("version {version} has run for {age}, as pid {pid}"),
    )
}

/// The result line for a configuration file whose read timed out.
pub fn timeout_line(source: &Source) -> Line {
    let fix = "make it an ordinary file on a local disk";
    Line::fail(CHECK, format!("reading {source} hangs"), fix).about(&source.to_string())
}

/// Reports whether the configuration file is valid, and whether it matches the running settings.
pub fn check_file(
    source: &Source,
    read: &Result<Config, Rejection>,
    running: Option<&Config>,
) -> Line {
    let line = match (read, running) {
        (Err(rejection), _) => rejection_line(source, rejection),
        (Ok(_), None) => Line::ok(CHECK, format!("no errors in {source}")),
        (Ok(config), Some(running)) => comparison_line(source, config, running),
    };
    match source.path() {
        Some(_) => line.about(&source.to_string()),
        None => line,
    }
}

/// Reports a summary of the first mistake. The details may quote the file, so they are left to
/// `check-config`.
fn rejection_line(source: &Source, rejection: &Rejection) -> Line {
    let failure = &rejection.failure;
    let nearest = rejection
        .mistakes()
        .first()
        .and_then(|it| it.nearest.as_ref());
    let nearest = nearest.map_or(String::new(), |key| format!("did you mean {key}? "));
    let file = source
        .path()
        .map(|file| settings::shell_word(absolute(file).display()));
    let command = format!("edge-broker check-config {}", file.unwrap_or_default());
    let fix = match failure.fixes.is_empty() {
        true => format!(
            "{nearest}this explains each mistake: {}",
            command.trim_end()
        ),
        false => failure.fixes.join("; "),
    };
    Line::fail(CHECK, rejection.summary(), fix)
}

fn comparison_line(source: &Source, config: &Config, running: &Config) -> Line {
    let changes = config.changes_since(running);
    if changes.is_empty() {
        return Line::ok(CHECK, format!("the gateway runs with {source}"));
    }
    let keys: Vec<&str> = changes.iter().map(|change| change.key.as_str()).collect();
    let detail = format!(
        "{source} differs from the running settings, in {}",
        keys.join(", ")
    );
    let data = settings::shell_word(absolute(&running.storage.dir).display());
    match changes.iter().any(|change| change.needs_restart) {
        true => Line::warn(CHECK, detail, "restart the gateway"),
        false => Line::warn(
            CHECK,
            detail,
            format!("apply it: edge-broker reload --data {data}"),
        ),
    }
}

/// The settings that the checks need.
pub fn settings(config: &Arc<Config>, is_running: bool) -> doctor::Settings {
    let file = |setting: Setting| {
        let path = setting
            .value
            .as_str()
            .filter(|it| !["", "none"].contains(it))?;
        setting
            .key
            .ends_with("_file")
            .then(|| (setting.key.clone(), path.to_owned()))
    };
    let ports = config.device.serial.iter().map(|line| line.path.clone());
    doctor::Settings {
        listeners: listeners(config),
        files: config.settings().into_iter().filter_map(file).collect(),
        serial_ports: ports.filter(|path| !path.is_empty()).collect(),
        uplinks: config.uplinks.clone(),
        allows_volatile: config.storage.allow_volatile,
        referee: config.site.referee.clone(),
        connections_max: config.mqtt.connections_max as u64,
        memory_bytes_max: config.memory.given(),
        configuration: Box::new(Configured {
            config: config.clone(),
            is_running,
        }),
    }
}

fn listeners(config: &Config) -> Vec<Listener> {
    let mut all = Vec::new();
    for (at, it) in config.mqtt.listener.iter().enumerate() {
        let section = format!("mqtt.listener[{at}]");
        let is_open = allows_anonymous(
            it.allow_anonymous,
            &it.client_ca_file,
            it.client_certificate,
        );
        all.extend(it.socket.is_empty().then(|| Listener {
            allows_anonymous: is_open,
            ..listener("mqtt", &section, "address", &it.address)
        }));
    }
    all.extend(config.kafka.listener.iter().enumerate().map(kafka_listener));
    all.push(listener(
        "device",
        "device",
        "listener",
        &config.device.listener,
    ));
    all.push(listener("http", "admin", "http", &config.admin.http));
    all.retain(|listener| !listener.address.is_empty());
    all
}

fn kafka_listener((at, it): (usize, &KafkaListener)) -> Listener {
    let section = format!("kafka.listener[{at}]");
    Listener {
        allows_anonymous: allows_anonymous(
            it.allow_anonymous,
            &it.client_ca_file,
            it.client_certificate,
        ),
        advertised: it.advertised.clone(),
        is_optional: it.address == KafkaListener::default().address,
        ..listener("kafka", &section, "address", &it.address)
    }
}

fn listener(door: &'static str, section: &str, key: &str, address: &str) -> Listener {
    Listener {
        door,
        section: section.to_owned(),
        key: format!("{section}.{key}"),
        address: address.to_owned(),
        ..Listener::default()
    }
}

/// Whether a listener admits clients from anywhere without a login or a certificate.
fn allows_anonymous(anonymous: Anonymous, authority: &str, certificate: ClientCertificate) -> bool {
    let needs_certificate = !authority.is_empty() && certificate == ClientCertificate::Required;
    anonymous == Anonymous::Yes && !needs_certificate
}

struct Configured {
    config: Arc<Config>,
    is_running: bool,
}

impl doctor::Configuration for Configured {
    fn load_files(&self) -> FileFindings {
        let found = self.config.check_files();
        let problems = found.problems.into_iter();
        FileFindings {
            problems: problems.map(|it| (it.key, it.message)).collect(),
            warnings: found.warnings,
        }
    }

    fn file_of_uplink(&self, uplink: &str, key: &str) -> Option<&str> {
        self.config.file_of_uplink(uplink, key)
    }

    fn store(&self, bytes: u64) -> StoreConfig {
        let medium = Medium::Unknown;
        site_config(&self.config, &Disk { bytes, medium }).store
    }

    fn volume_warning(&self, data: &Path) -> Option<String> {
        crate::container::volume_warning(data)
    }

    fn topics(&self) -> CheckedSite {
        let gateway = || checked_site::of_gateway(&Gateway::at(self.config.storage.dir.clone()));
        let running = self.is_running.then(gateway).flatten();
        running.unwrap_or_else(|| checked_site::of_routes(&self.config))
    }
}
