//! The JSON parts of a backup: the manifest at its start, and the totals at its end.
//!
//! These types are stored in backups, so new fields need a default and fields must not be renamed.

use serde::{Deserialize, Serialize};

/// The first part of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub about: About,
    pub store_id: u64,
    /// The user and the group of the data folder.
    pub owner: (u32, u32),
    pub slice_bytes: u64,
    /// Whether the uplink `central` is configured, which the state does not record.
    pub has_central: bool,
    /// The total size of the encoded state.
    pub state_bytes: u64,
    /// An estimate of the whole backup's length.
    pub estimated_bytes: u64,
}

/// Describes the gateway at the time when the backup began.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// The gateway's wall clock.
    pub time_ms: i64,
    /// The version of edge-broker.
    pub version: String,
    /// The site's name.
    pub site: String,
    /// The gateway's node id.
    pub node: String,
    /// The gateway's name among the gateways of its site, or `None` if it was alone.
    pub member: Option<String>,
    /// Whether the messages of non-internal topics are left out.
    pub state_only: bool,
    /// The number of persistent sessions of MQTT clients and devices.
    pub sessions: u64,
    /// The number of Kafka consumer groups.
    pub consumer_groups: u64,
    /// The original path of the configuration file, if the backup includes one.
    pub configuration: Option<String>,
    /// The configuration file was on trial and was not kept, so the backup has the text from
    /// before.
    #[serde(default)]
    pub is_before_trial: bool,
    /// Whether the configuration file was invalid, or differed from the settings in effect.
    #[serde(default)]
    pub is_not_applied: bool,
    /// Messages from before the gateway joined its site were not in the site's log yet.
    #[serde(default)]
    pub is_merging: bool,
    /// Settings that came from a flag or an environment variable, and so are not in the
    /// configuration file.
    pub overrides: Vec<Named>,
    /// Files that the gateway needs but that are not in the backup.
    pub lacks: Vec<Named>,
}

/// A key of the configuration, and a path or another value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    /// The key.
    pub key: String,
    /// The key's value.
    pub value: String,
}

/// The last part of a backup, with the totals of the preceding parts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// Frames of the log.
    pub frames: u64,
    /// Messages of non-internal topics.
    pub messages: u64,
    /// Additional messages that were waiting in the spool. A state-only backup counts them, but
    /// does not contain them.
    #[serde(default)]
    pub spooled_messages: u64,
    /// Messages that could not be read from disk, as far as gaps in the offsets reveal them.
    pub lost_messages: u64,
    /// Frames or slices that could not be read from disk.
    pub damaged_places: u64,
}

impl Count {
    /// Whether everything could be read from disk.
    pub fn is_whole(&self) -> bool {
        self.lost_messages == 0 && self.damaged_places == 0
    }
}

/// A summary of a backup that was completely written or read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// The backup's gateway.
    #[serde(flatten)]
    pub about: About,
    /// The backup's totals.
    #[serde(flatten)]
    pub count: Count,
    /// The backup's length.
    pub bytes: u64,
}
