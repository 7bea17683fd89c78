//! The programs that some groups need beside Rust, and where `tests/run` puts them.
//!
//! Installs nothing: `tests/run` does. A missing program fails the test with the way to get it.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// The folder that `tests/run` fills: Kafka's jars, the Python environment.
pub fn folder() -> PathBuf {
    let built_in = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/test-tools");
    std::env::var_os("EDGE_BROKER_TEST_TOOLS").map_or(built_in, PathBuf::from)
}

/// A file or folder in it.
pub fn installed(name: &str) -> PathBuf {
    let path = folder().join(name);
    assert!(path.exists(), "no {path:?}: start this through tests/run");
    path
}

/// The Python of the environment with paho-mqtt.
pub fn python() -> PathBuf {
    installed("venv/bin/python")
}

/// Runs a program to its end; insists that it exists.
pub fn run(program: &str, args: &[&str]) -> Output {
    output(Command::new(program).args(args))
}

/// The same; insists on success and gives what it printed.
pub fn output_of(program: &str, args: &[&str]) -> String {
    stdout_of(Command::new(program).args(args))
}

/// The same for any command.
pub fn stdout_of(command: &mut Command) -> String {
    let out = output(command);
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    let errors = String::from_utf8_lossy(&out.stderr);
    assert!(out.status.success(), "{command:?}: {text}{errors}");
    text
}

/// Copies a folder with its owners, modes and times, as an image of its disk would have it.
pub fn copy_folder(from: &Path, to: &Path) {
    stdout_of(Command::new("cp").arg("-a").args([from, to]));
}

fn output(command: &mut Command) -> Output {
    let out = command.stdin(Stdio::null()).output();
    out.unwrap_or_else(|e| panic!("{command:?}: {e}; tests/run installs it"))
}

/// True when this process may mount a filesystem.
pub fn may_mount() -> bool {
    rustix::process::geteuid().is_root()
}
