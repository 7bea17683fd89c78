//! The servers under load: this gateway and its peers, each installed when it is missing.

pub mod floor;
pub mod gateway;
pub mod kafka;
pub mod kafka_tools;
pub mod mosquitto;
pub mod nats;
pub mod rumqttd;
pub mod site;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use test_support::process::{Process, under};
use test_support::tools;

use crate::{Options, load};

/// A server may take so long until it acknowledges its first publish.
const FIRST_ACK_MAX: Duration = Duration::from_secs(30);

/// A running MQTT broker of others.
pub struct Peer {
    /// Its MQTT door.
    pub address: SocketAddr,
    pub server: Process,
    _folder: TempDir,
}

impl Peer {
    /// Starts a program that takes its configuration by `-c`, and does not wait for it.
    fn start(
        program: &Path,
        config: &str,
        folder: TempDir,
        address: SocketAddr,
        wrapper: &[String],
    ) -> Peer {
        let (file, log) = (folder.path().join("config.toml"), folder.path().join("log"));
        std::fs::write(&file, config).unwrap();
        let server = Process::logged(under(wrapper, program).arg("-c").arg(file), &log);
        Peer {
            address,
            server,
            _folder: folder,
        }
    }

    /// Waits until it acknowledges.
    fn ready(self) -> io::Result<Peer> {
        ready(self.address).map(|_| self)
    }
}

/// A fresh folder for one server of one scenario, below `--data` or the temporary folder.
pub fn folder(options: &Options, name: &str) -> io::Result<TempDir> {
    let below = options.data.clone().unwrap_or_else(std::env::temp_dir);
    std::fs::create_dir_all(&below)?;
    TempDir::with_prefix_in(format!("edge-broker-bench-{name}-"), below)
}

/// Waits until a server acknowledges.
fn ready(address: SocketAddr) -> io::Result<Duration> {
    load::first_ack(address, "first", FIRST_ACK_MAX)
}

/// The program of that name, from Debian's package when it is missing.
pub fn debian(program: &str, package: &str) -> io::Result<PathBuf> {
    let folders = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin:/usr/local/sbin";
    let find = || {
        std::env::split_paths(&folders)
            .map(|dir| dir.join(program))
            .find(|path| path.exists())
    };
    if let Some(path) = find() {
        return Ok(path);
    }
    eprintln!("   installing {package} by apt-get");
    // Another scenario may be installing something, too.
    let wait = "-oDPkg::Lock::Timeout=600";
    tools::output_of(
        "apt-get",
        &["install", "-y", wait, "--no-install-recommends", package],
    );
    find().ok_or_else(|| io::Error::other(format!("{package} has no {program}")))
}
