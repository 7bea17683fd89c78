//! The journals of a data folder, as a test sees them from outside.

use std::fs;
use std::path::{Path, PathBuf};

use crate::gateway::Gateway;
use crate::mqtt::Hello;
use crate::process::TIMEOUT;

/// The folder that keeps older versions out.
pub const BARRIER: &str = "checkpoint/needs-version-0.4-do-not-move-this";

/// The journals of a store, which is a data folder or its spool.
pub fn files(store: &Path) -> Vec<PathBuf> {
    let slices = fs::read_dir(store.join("slices")).into_iter().flatten();
    let files = slices.flatten().map(|slice| slice.path().join("journal"));
    files.filter(|file| file.exists()).collect()
}

/// The journal that has this text, and the offset of the text.
pub fn find(store: &Path, text: &str) -> Option<(PathBuf, usize)> {
    files(store).into_iter().find_map(|file| {
        let bytes = fs::read(&file).ok()?;
        let at = bytes
            .windows(text.len())
            .position(|it| it == text.as_bytes())?;
        Some((file, at))
    })
}

/// A text that no compression changes, so that [`find`] sees it.
pub fn unique_text() -> String {
    std::iter::repeat_with(fastrand::alphanumeric)
        .take(16)
        .collect()
}

/// Publishes lone messages until one is in a journal of the store, and returns all of them.
pub fn fill(gateway: &Gateway, store: &Path, topic: &str) -> Vec<String> {
    let mut device = gateway.connect(&Hello::v3("journal-filler"));
    let mut sent = Vec::new();
    crate::eventually("a message is in the journal", TIMEOUT, || {
        sent.push(unique_text());
        device.publish_acked(topic, sent.last()?.as_bytes());
        find(store, sent.last()?)
    });
    device.disconnect();
    sent
}
