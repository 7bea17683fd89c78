//! The description of the gateway under examination, which the main program supplies.

use std::path::{Path, PathBuf};

use admin::check::CheckedSite;
use admin::report::Report;
use admin::uplinks::UplinkConfig;
use edge_site::StoreConfig;

use crate::seen::Seen;

/// A gateway, whether it runs or not.
pub struct Subject {
    /// The gateway's data folder, as an absolute path.
    pub data: PathBuf,
    /// The `--config` file to include in suggested commands, if they cannot get the settings from a
    /// running gateway.
    pub config_flag: Option<PathBuf>,
    /// Whether the gateway runs.
    pub state: State,
    /// Whether this is the gateway that the packaged systemd service would start.
    pub is_default: bool,
    /// The gateway's settings, or `None` if its configuration file is invalid and no earlier
    /// version is known.
    pub settings: Option<Settings>,
    /// Facts that the `doctor` command gathered with its own permissions.
    pub seen: Seen,
}

/// Whether a gateway runs.
pub enum State {
    /// The gateway is running, and has returned this status report.
    Running(Box<Report>),
    /// No process has locked the data folder.
    Stopped,
    /// The gateway is running, but has not returned a report.
    Silent,
    /// The gateway belongs to another user, so nothing is known about it.
    Hidden,
}

/// The settings that the checks need.
pub struct Settings {
    /// Every TCP address that the gateway listens on.
    pub listeners: Vec<Listener>,
    /// Each key that names a file, with its path.
    pub files: Vec<(String, String)>,
    /// The paths of the gateway's serial ports.
    pub serial_ports: Vec<String>,
    /// The gateway's uplinks.
    pub uplinks: Vec<UplinkConfig>,
    /// `storage.allow_volatile`.
    pub allows_volatile: bool,
    /// `site.referee`.
    pub referee: String,
    /// `mqtt.connections_max`.
    pub connections_max: u64,
    /// `memory.bytes_max`, or `None` if it is automatic.
    pub memory_bytes_max: Option<u64>,
    /// Access to further details, which may be slow to obtain.
    pub configuration: Box<dyn Configuration>,
}

/// Queries that only the main program can answer. Each of them may block.
pub trait Configuration: Send + Sync {
    /// Loads the files named in the configuration, as `check-config` does.
    fn load_files(&self) -> FileFindings;
    /// The path of the file that a key of an uplink names.
    fn file_of_uplink(&self, uplink: &str, key: &str) -> Option<&str>;

    /// The limits of the log on a filesystem of this size.
    fn store(&self, filesystem_bytes: u64) -> StoreConfig;

    /// In the container image, returns a warning if this folder would be deleted with the
    /// container.
    fn volume_warning(&self, data: &Path) -> Option<String>;

    /// The topics that the uplinks are checked with.
    fn topics(&self) -> CheckedSite;
}

/// The problems found in the files that the configuration names.
#[derive(Debug, Default)]
pub struct FileFindings {
    /// Each key whose file cannot be used, with the reason.
    pub problems: Vec<(String, String)>,
    /// Possible problems, as pairs of file path and message. The path may be empty.
    pub warnings: Vec<(String, String)>,
}

/// One TCP address of a door.
#[derive(Debug, Clone, Default)]
pub struct Listener {
    /// `mqtt`, `kafka`, `device` or `http`.
    pub door: &'static str,
    /// The listener's section, such as `mqtt.listener[0]`.
    pub section: String,
    /// The key of the setting that holds the address.
    pub key: String,
    /// The address as it is configured.
    pub address: String,
    /// Whether clients of other machines need neither a password nor a certificate.
    pub allows_anonymous: bool,
    /// The address advertised to Kafka clients, or an empty string if there is none.
    pub advertised: String,
    /// Whether this is a default listener, which the gateway leaves closed if its port is in use.
    pub is_optional: bool,
}

impl Listener {
    /// Whether the listener is reachable only from this machine.
    pub(crate) fn is_local(&self) -> bool {
        base::parse_address(&self.address).is_ok_and(|(host, _)| base::is_loopback(&host))
    }
}

impl Subject {
    /// The report of the gateway, if it runs.
    pub(crate) fn report(&self) -> Option<&Report> {
        match &self.state {
            State::Running(report) => Some(report),
            _ => None,
        }
    }

    /// Formats an `edge-broker` command line that addresses this gateway.
    pub(crate) fn command(&self, arguments: &str) -> String {
        command(arguments, &self.data, self.config_flag.as_deref())
    }

    /// Whether the gateway has a key for talking to other gateways, which it creates when it
    /// invites one or joins a site.
    pub(crate) fn has_joined(&self) -> bool {
        self.data.join("site").exists()
    }
}

/// Formats a shell-quoted `edge-broker` command line for a data folder and a configuration file.
pub fn command(arguments: &str, data: &Path, config: Option<&Path>) -> String {
    let config = config.map(|file| format!(" --config {}", settings::shell_word(file.display())));
    let data = settings::shell_word(data.display());
    format!(
        "edge-broker {arguments} --data {data}{}",
        config.unwrap_or_default()
    )
}
