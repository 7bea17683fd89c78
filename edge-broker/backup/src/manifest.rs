//! The first and the last part of a backup, which are JSON, and the summary that they make.
//!
//! These are stored forms. A new field needs a default, and no field is renamed.

use serde::{Deserialize, Serialize};

/// The first part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub about: About,
    pub store_id: u64,
    /// The user and the group of the data folder.
    pub owner: (u32, u32),
    pub slice_bytes: u64,
    /// Whether `central` is an uplink, which the state does not tell.
    pub has_central: bool,
    /// The length of the state's pieces together.
    pub state_bytes: u64,
    /// An estimate of the whole backup's length.
    pub estimated_bytes: u64,
}

/// The gateway of a backup, as it was when the backup began.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// The gateway's wall clock.
    pub time_ms: i64,
    /// The version of its program.
    pub version: String,
    /// The name of its site.
    pub site: String,
    /// The gateway's node id.
    pub node: String,
    /// The gateway's name among the gateways of its site, or `None` if it was alone.
    pub member: Option<String>,
    /// The messages of ordinary topics are left out.
    pub state_only: bool,
    /// The number of its persistent sessions, of MQTT clients and of devices.
    pub sessions: u64,
    /// The number of its Kafka consumer groups.
    pub consumer_groups: u64,
    /// The path of its configuration file, if the backup has one.
    pub configuration: Option<String>,
    /// The configuration file was on trial and was not kept, so the backup has the text from
    /// before.
    #[serde(default)]
    pub is_before_trial: bool,
    /// The configuration file has mistakes, or other settings than those that ran.
    #[serde(default)]
    pub is_not_applied: bool,
    /// Messages from before the gateway joined its site were not in the site's log yet.
    #[serde(default)]
    pub is_merging: bool,
    /// Settings that came from a flag or a variable, and so are not in that file.
    pub overrides: Vec<Named>,
    /// Files that it needs and that are not in the backup.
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

/// The last part: the amounts in the parts before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// Frames of the log.
    pub frames: u64,
    /// Messages of ordinary topics.
    pub messages: u64,
    /// Further ones that waited in the spool. A backup of the state only counts them.
    #[serde(default)]
    pub spooled_messages: u64,
    /// Messages that the disk could not give, as far as their offsets show them.
    pub lost_messages: u64,
    /// Frames or slices that the disk could not give.
    pub damaged_places: u64,
}

impl Count {
    /// Whether the disk gave everything.
    pub fn is_whole(&self) -> bool {
        self.lost_messages == 0 && self.damaged_places == 0
    }
}

/// A backup that was written or read to its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// The backup's gateway.
    #[serde(flatten)]
    pub about: About,
    /// The backup's amounts.
    #[serde(flatten)]
    pub count: Count,
    /// The backup's length.
    pub bytes: u64,
}
