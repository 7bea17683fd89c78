//! Finds the configuration from before a trial, which a backup has in place of the tried file.

use std::path::Path;

use serde_json::Value;

use crate::files::{self, TRIAL};

/// The text that the file had before its trial, if that trial runs or went back. A start of the
/// gateway would not take the file either.
pub fn text_before_trial(data: &Path, file: &Path) -> Option<String> {
    let trial: Value = serde_json::from_slice(&files::read(&data.join(TRIAL)).ok()?).ok()?;
    // A pipe can be read only once.
    let text = file.is_file().then(|| files::read(file))?.ok()?;
    if trial["is_over"] == true && trial["tried"].as_str()?.as_bytes() != text {
        return None;
    }
    // The rights in a rejected file count although last-good.toml runs, so that file is kept.
    let before = &trial["before"];
    let text = before["rejected"].as_str().or(before["file"].as_str());
    text.map(str::to_owned)
}
