//! The request and the answer of `reload`.

use host::failure::Refusal;
use serde::{Deserialize, Serialize};

use crate::config_state::Outcome;

/// What to do with the configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReloadRequest {
    /// Apply the configuration.
    Apply,
    /// Do all checks, and change nothing.
    DryRun,
    /// Apply the configuration, and roll it back after this many milliseconds.
    Try(u64),
    /// End the trial that `Try` began, and keep its settings.
    Keep,
}

/// The answer to a [`ReloadRequest`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Reloaded {
    /// The file that the gateway has read.
    pub source: String,
    /// The outcome. For a dry run, the outcome that a real reload would have.
    pub outcome: Outcome,
    /// The keys that differ from the previously running configuration.
    pub changes: Vec<KeyChange>,
    /// Consequences that the keys do not show.
    pub notes: Vec<String>,
    /// The time until the trial is rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial_left_s: Option<u64>,
    /// The reason for a refusal. Its text may have several lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Refusal>,
}

/// A key whose value has changed, or a table that was added to or removed from a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeyChange {
    /// The key's path, such as `mqtt.hold_s_max` or `route[2]`.
    pub key: String,
    /// The value that was in effect, or null if there was none.
    pub from: serde_json::Value,
    /// The value in the file; null if there is none.
    pub to: serde_json::Value,
    /// Whether the change takes effect only after a restart.
    pub needs_restart: bool,
}
