//! Finds the configuration from before a trial, which a backup stores instead of the tried file.

use std::path::Path;

use serde_json::Value;

use crate::files::{self, TRIAL};

/// Returns the contents of `file` from before its trial, if that trial is still running or was
/// rolled back. A restarting gateway would not use the tried file either.
pub fn text_before_trial(data: &Path, file: &Path) -> Option<String> {
    let trial: Value = serde_json::from_slice(&files::read(&data.join(TRIAL)).ok()?).ok()?;
    // A pipe can be read only once.
    let text = file.is_file().then(|| files::read(file))?.ok()?;
    if trial["is_over"] == true && trial["tried"].as_str()?.as_bytes() != text {
        return None;
    }
    // Prefer a rejected file, because its access rights apply even while last-good.toml is in use.
    let before = &trial["before"];
    let text = before["rejected"].as_str().or(before["file"].as_str());
    text.map(str::to_owned)
}
