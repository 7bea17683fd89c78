//! rumqttd: the fastest MQTT broker in Rust; acknowledges from memory.

use std::io;
use std::net::SocketAddr;
use std::process::Command;

use super::Folder;
use crate::Options;
use crate::process::{self, Server, Syncs};

const VERSION: &str = "0.20.0";

/// A running rumqttd.
#[derive(Debug)]
pub struct Rumqttd {
    /// Its door.
    pub address: SocketAddr,
    /// The process.
    pub server: Server,
    _folder: Folder,
}

/// Starts one with the limits of its own sample file, but for clients with larger windows.
pub fn start(options: &Options) -> io::Result<Rumqttd> {
    let program = install(options)?;
    let folder = Folder::create(options, "rumqttd")?;
    let address = SocketAddr::from(([127, 0, 0, 1], test_support::port::reserve()?));
    let config = folder.join("rumqttd.toml");
    std::fs::write(&config, CONFIG.replace("ADDRESS", &address.to_string()))?;
    let args = ["-c".to_owned(), config.display().to_string()];
    let server = Server::start(&program, &args, &folder.join("log"), &Syncs::Plain)?;
    super::ready(address)?;
    Ok(Rumqttd {
        address,
        server,
        _folder: folder,
    })
}

/// Name and version for the table.
pub fn version() -> String {
    format!("rumqttd {VERSION}")
}

/// The program, built from the crates registry when it is missing.
fn install(options: &Options) -> io::Result<std::path::PathBuf> {
    let root = options.peers.join(format!("rumqttd-{VERSION}"));
    let program = root.join("bin/rumqttd");
    if program.exists() {
        return Ok(program);
    }
    eprintln!("   building rumqttd {VERSION} into {}", root.display());
    let crate_name = format!("rumqttd@{VERSION}");
    let mut install = Command::new("cargo");
    // Not `--locked`: among the versions that it was released with is one that no longer compiles.
    install.args(["install", "--no-default-features", &crate_name]);
    process::run(install.arg("--root").arg(&root))?;
    Ok(program)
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
