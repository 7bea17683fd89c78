//! The question and the answer of `reload`, and the state of the configuration in the report.

use host::failure::Refusal;
use serde::{Deserialize, Serialize};

/// The things that can be done with the configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AskReload {
    /// Apply it.
    Apply,
    /// Do all checks, and change nothing.
    DryRun,
    /// Apply it, and go back after so many milliseconds.
    Try(u64),
    /// End the trial, and stay with its settings.
    Keep,
}

/// The answer to an [`AskReload`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Reloaded {
    /// The file that the gateway has read.
    pub source: String,
    /// The outcome. That of a dry run is the one that a reload would have.
    pub outcome: Outcome,
    /// The keys that differ from those that ran.
    pub changes: Vec<KeyChange>,
    /// Consequences that the keys do not show.
    pub notes: Vec<String>,
    /// The time until a trial goes back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial_left_s: Option<u64>,
    /// The reason for a refusal. Its text may have several lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Refusal>,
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

/// A key with another value, or a table of a list that was added or removed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeyChange {
    /// Its path, such as `mqtt.hold_s_max` or `route[2]`.
    pub key: String,
    /// The value that ran; null if there was none.
    pub from: serde_json::Value,
    /// The value in the file; null if there is none.
    pub to: serde_json::Value,
    /// Whether it counts only from the next start on.
    pub needs_restart: bool,
}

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
    /// Its outcome.
    pub outcome: Outcome,
}
