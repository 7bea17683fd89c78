//! The state of the configuration, which both the report and the answer of `reload` name.

use serde::{Deserialize, Serialize};

/// The relation between the configuration file and the settings that run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigState {
    /// The file that a reload reads.
    pub source: String,
    /// Whether the file has the settings that run. Comments and layout do not count.
    pub is_current: bool,
    /// The keys that a reload has left for a restart.
    pub pending: Vec<String>,
    /// The time until a trial goes back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial_left_s: Option<u64>,
    /// The last reload since the start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_reload: Option<LastReload>,
}

/// The time and the outcome of a reload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastReload {
    /// The wall clock at its end.
    pub time_ms: i64,
    /// The reload's outcome.
    pub outcome: Outcome,
}

/// The outcome of a reload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Outcome {
    /// The file has the settings that ran.
    #[default]
    Unchanged,
    /// All changes apply.
    Applied,
    /// Some keys wait for a restart, and the others apply.
    Pending,
    /// Nothing was changed.
    Refused,
    /// The changes apply until the trial ends.
    OnTrial,
    /// The changes of a trial stay.
    Kept,
    /// A trial went back.
    Reverted,
}
