//! The state of the configuration, as shown in the status report and in the response to `reload`.

use serde::{Deserialize, Serialize};

/// How the configuration file relates to the settings in effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigState {
    /// The file that a reload reads.
    pub source: String,
    /// Whether the file matches the settings in effect, ignoring comments and layout.
    pub is_current: bool,
    /// The changed keys that need a restart to take effect.
    pub pending: Vec<String>,
    /// The time until the current trial is rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial_left_s: Option<u64>,
    /// The last reload since the start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_reload: Option<LastReload>,
}

/// The time and the outcome of a reload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastReload {
    /// The wall-clock time at which the reload finished.
    pub time_ms: i64,
    /// The reload's outcome.
    pub outcome: Outcome,
}

/// The outcome of a reload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The file matches the settings that were already in effect.
    #[default]
    Unchanged,
    /// All changes apply.
    Applied,
    /// Some keys wait for a restart, and the others apply.
    Pending,
    /// The reload was refused, and nothing was changed.
    Refused,
    /// The changes apply until the trial ends.
    OnTrial,
    /// The changes of a trial were made permanent.
    Kept,
    /// A trial was rolled back.
    Reverted,
}
