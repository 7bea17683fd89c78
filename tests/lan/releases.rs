//! The program of the last release, built from its commit.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use test_support::scratch_root;

/// The commit of version 0.9.0.
const COMMIT: &str = "536f1101";

/// The program that `EDGE_BROKER_OTHER_PROGRAM` names, or else that of the last release.
pub static RELEASED: LazyLock<PathBuf> = LazyLock::new(|| {
    std::env::var_os("EDGE_BROKER_OTHER_PROGRAM").map_or_else(|| built(COMMIT), PathBuf::from)
});

/// The program of a commit. It is built once, and kept in the build folder.
fn built(commit: &str) -> PathBuf {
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
