//! rumqttd: the fastest MQTT broker in Rust; acknowledges from memory.

use std::io;
use std::path::PathBuf;
use std::process::Command;

use test_support::{reserved_address, tools};

use super::Peer;
use crate::Options;

const VERSION: &str = "0.20.0";

/// Starts one with the limits of its own sample file, but for clients with larger windows.
pub fn start(options: &Options) -> io::Result<Peer> {
    let (folder, address) = (super::folder(options, "rumqttd")?, reserved_address());
    let config = CONFIG.replace("ADDRESS", &address.to_string());
    Peer::start(&install(options), &config, folder, address, &[]).ready()
}

/// Name and version for the table.
pub fn version() -> String {
    format!("rumqttd {VERSION}")
}

/// The program, built from the crates registry when it is missing.
fn install(options: &Options) -> PathBuf {
    let root = options.peers.join(format!("rumqttd-{VERSION}"));
    let program = root.join("bin/rumqttd");
    if program.exists() {
        return program;
    }
    eprintln!("   building rumqttd {VERSION} into {}", root.display());
    // Among the versions in its own lock file is one that no longer compiles.
    let copy = tempfile::tempdir().unwrap();
    let source = copy.path().join("rumqttd");
    tools::copy_folder(&source_folder(), &source);
    std::fs::remove_file(source.join("Cargo.lock")).unwrap();
    let mut install = Command::new("cargo");
    install
        .args(["install", "--no-default-features", "--path"])
        .arg(source);
    tools::stdout_of(install.arg("--root").arg(&root));
    program
}

/// Where cargo has unpacked the crate, which the gateway depends on.
fn source_folder() -> PathBuf {
    let metadata = tools::output_of("cargo", &["metadata", "--locked", "--format-version=1"]);
    let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap();
    let mut packages = metadata["packages"].as_array().unwrap().iter();
    let package = packages.find(|it| it["name"] == "rumqttd").unwrap();
    PathBuf::from(package["manifest_path"].as_str().unwrap()).with_file_name("")
}

const CONFIG: &str = r#"
id = 0
[router]
id = 0
max_connections = 10010
max_outgoing_packet_count = 200
max_segment_size = 104857600
max_segment_count = 10
[v4.1]
name = "v4-1"
listen = "ADDRESS"
next_connection_delay_ms = 1
[v4.1.connections]
connection_timeout_ms = 60000
max_payload_size = 20480
max_inflight_count = 100
dynamic_filters = true
"#;
