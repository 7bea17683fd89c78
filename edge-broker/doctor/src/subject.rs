//! The gateway that is examined, as the program describes it.

use std::path::{Path, PathBuf};

use admin::check::CheckedSite;
use admin::report::Report;
use admin::uplinks::UplinkConfig;
use edge_site::StoreConfig;

use crate::line::quoted;
use crate::seen::Seen;

/// A gateway, whether it runs or not.
pub struct Subject {
    /// The gateway's data folder, as an absolute path.
    pub data: PathBuf,
    /// The file that commands have to be given, because no gateway can tell them its settings.
    pub config_flag: Option<PathBuf>,
    /// Whether the gateway runs.
    pub state: State,
    /// Whether the gateway is the one that the service of the package would start.
    pub is_default: bool,
    /// The gateway's settings, or `None` if its file has mistakes, and no earlier one is known.
    pub settings: Option<Settings>,
    /// Facts that the command gathered with its own rights.
    pub seen: Seen,
}

/// Whether a gateway runs.
pub enum State {
    /// The gateway runs, and says this of itself.
    Running(Box<Report>),
    /// Nothing holds its data folder.
    Stopped,
    /// The gateway runs, and gives no report.
    Silent,
    /// The gateway belongs to another user, so that nothing is known of it.
    Hidden,
}

/// The settings that the checks need.
pub struct Settings {
    /// Every TCP address that it listens on.
    pub listeners: Vec<Listener>,
    /// Each key that names a file, with its path.
    pub files: Vec<(String, String)>,
    /// The paths of its serial ports.
    pub serial_ports: Vec<String>,
    /// The gateway's uplinks.
    pub uplinks: Vec<UplinkConfig>,
    /// `storage.allow_volatile`.
    pub allows_volatile: bool,
    /// `site.referee`.
    pub referee: String,
    /// `mqtt.connections_max`.
    pub connections_max: u64,
    /// `memory.bytes_max`, unless it is left to the gateway.
    pub memory_bytes_max: Option<u64>,
    /// The answers that take time.
    pub configuration: Box<dyn Configuration>,
}

/// Queries that only the program can answer. Each of them may block.
pub trait Configuration: Send + Sync {
    /// Loads the files that the keys name, as `check-config` does.
    fn load_files(&self) -> FileFindings;
    /// The path of the file that a key of an uplink names.
    fn file_of_uplink(&self, uplink: &str, key: &str) -> Option<&str>;

    /// The limits of the log on a filesystem of this size.
    fn store(&self, filesystem_bytes: u64) -> StoreConfig;

    /// In the image, a warning if this folder goes with the container.
    fn volume_warning(&self, data: &Path) -> Option<String>;

    /// The topics that the uplinks are checked with.
    fn topics(&self) -> CheckedSite;
}

/// The faults of the files that the keys name.
#[derive(Debug, Default)]
pub struct FileFindings {
    /// Each key whose file cannot be used, with the reason.
    pub problems: Vec<(String, String)>,
    /// Matters that are not certain, each after the path of its file, which may be empty.
    pub warnings: Vec<(String, String)>,
}

/// One TCP address of a door.
#[derive(Debug, Clone, Default)]
pub struct Listener {
    /// `mqtt`, `kafka`, `device` or `http`.
    pub door: &'static str,
    /// The listener's section, such as `mqtt.listener[0]`.
    pub section: String,
    /// The key of its address.
    pub key: String,
    /// The address as it is configured.
    pub address: String,
    /// Whether clients of other machines need neither a password nor a certificate.
    pub takes_anybody: bool,
    /// The address that Kafka clients are told, or an empty string if there is none.
    pub advertised: String,
    /// Whether the gateway does without it if its port is in use, and nobody has asked for it.
    pub is_optional: bool,
}

impl Listener {
    /// Whether only programs of this machine reach it.
    pub(crate) fn is_local(&self) -> bool {
        door::parse_address(&self.address).is_ok_and(|(host, _)| door::is_loopback(&host))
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

    /// A command of the program that concerns this gateway.
    pub(crate) fn command(&self, words: &str) -> String {
        command(words, &self.data, self.config_flag.as_deref())
    }

    /// Whether the gateway has a key for other gateways, which it makes when it invites or joins.
    pub(crate) fn has_joined(&self) -> bool {
        self.data.join("site").exists()
    }
}

/// A command of the program for a data folder and a configuration file, as a shell takes it.
pub fn command(words: &str, data: &Path, config: Option<&Path>) -> String {
    let config = config.map(|file| format!(" --config {}", quoted(file.display())));
    let data = quoted(data.display());
    format!(
        "edge-broker {words} --data {data}{}",
        config.unwrap_or_default()
    )
}
