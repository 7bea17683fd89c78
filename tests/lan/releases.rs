//! The programs of earlier releases, built from their commits.

use std::path::{Path, PathBuf};
use std::process::Command;

use test_support::scratch_root;

/// The commits of the versions 0.8.0 back to 0.2.0.
pub const RELEASED: [&str; 7] = [
    "ec5545fb", "686cd9ac", "2cf190c8", "68e5f4f5", "665590da", "73b519c", "03b1873",
];

/// The program of a commit. It is built once, and kept in the build folder.
pub fn built(commit: &str) -> PathBuf {
    let source = scratch_root().join(format!("release-{commit}"));
    let program = source.join("target/debug/edge-broker");
    if !program.exists() {
        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let script = r#"mkdir -p "$1" && git archive "$0" | tar -x -C "$1" && cd "$1" &&
            cargo build --locked --bin edge-broker --target-dir target"#;
        let mut build = Command::new("sh");
        build.args(["-c", script, commit]).arg(&source);
        let status = build.current_dir(repository).status().unwrap();
        assert!(
            status.success(),
            "{commit} could not be built; name its program in EDGE_BROKER_OTHER_PROGRAM"
        );
    }
    program
}
