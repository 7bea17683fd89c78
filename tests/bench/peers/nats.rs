//! NATS with JetStream and its MQTT door, told to sync every message.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;

use super::Folder;
use crate::Options;
use crate::network::{self, Network};
use crate::process::{self, Server, Syncs};

const MODULE: &str = "github.com/nats-io/nats-server/v2@v2.15.3";
/// Servers of a cluster, each with every message.
const REPLICAS: u8 = 3;

/// A running NATS.
#[derive(Debug)]
pub struct Nats {
    /// Its MQTT door.
    pub address: SocketAddr,
    /// The process.
    pub server: Server,
    _folder: Folder,
}

/// Starts one with `sync_interval: always`.
pub fn start(options: &Options, syncs: &Syncs) -> io::Result<Nats> {
    let nats = start_one(options, "nats", Ipv4Addr::LOCALHOST.into(), "", syncs)?;
    super::ready(nats.address)?;
    Ok(nats)
}

/// Three of them, on machines 1 to 3. Each message is on all three, and synced by all three.
pub fn cluster(options: &Options, network: &Network, syncs: &Syncs) -> io::Result<Vec<Nats>> {
    let routes = (1..=REPLICAS).map(|number| format!("nats://{}:6222", network::address(number)));
    let routes = routes.collect::<Vec<_>>().join(", ");
    let start = |number| {
        let (name, ip) = (format!("nats-{number}"), network::address(number));
        let cluster =
            format!("cluster {{ name: bench, listen: \"{ip}:6222\", routes: [{routes}] }}\n");
        network.at(number, || start_one(options, &name, ip, &cluster, syncs))
    };
    let servers = (1..=REPLICAS).map(start).collect::<io::Result<Vec<_>>>()?;
    for server in &servers {
        super::ready(server.address)?;
    }
    Ok(servers)
}

/// With a name for itself and its folder, and more lines in its configuration.
fn start_one(
    options: &Options,
    name: &str,
    ip: IpAddr,
    more: &str,
    syncs: &Syncs,
) -> io::Result<Nats> {
    let program = install(options)?;
    let folder = Folder::create(options, name)?;
    let (port, mqtt) = (
        test_support::port::reserve()?,
        test_support::port::reserve()?,
    );
    let config = folder.join("nats.conf");
    let store = folder.join("store");
    let replicas = if more.is_empty() { 1 } else { REPLICAS };
    let text = format!(
        "server_name: {name}\nlisten: \"{ip}:{port}\"\n\
         jetstream {{ store_dir: \"{}\", sync_interval: always }}\n\
         mqtt {{ listen: \"{ip}:{mqtt}\", stream_replicas: {replicas} }}\n{more}",
        store.display()
    );
    std::fs::write(&config, text)?;
    let args = ["-c".to_owned(), config.display().to_string()];
    let server = Server::start(&program, &args, &folder.join("log"), syncs)?;
    Ok(Nats {
        address: SocketAddr::new(ip, mqtt),
        server,
        _folder: folder,
    })
}

/// The program, installed if it is missing.
pub fn install(options: &Options) -> io::Result<PathBuf> {
    let bin = options.peers.join("bin");
    let program = bin.join("nats-server");
    if !program.exists() {
        eprintln!(
            "   installing NATS: GOBIN={} go install {MODULE}",
            bin.display()
        );
        let go = Command::new("go")
            .args(["install", MODULE])
            .env("GOBIN", &bin)
            .output()?;
        if !go.status.success() {
            let said = String::from_utf8_lossy(&go.stderr).into_owned();
            return Err(io::Error::other(format!("go install {MODULE}: {said}")));
        }
    }
    Ok(program)
}

/// Name and version for the table.
pub fn version(options: &Options) -> String {
    let program = options.peers.join("bin/nats-server");
    let text = process::run(Command::new(program).arg("--version"));
    text.map_or("NATS".to_owned(), |text| {
        text.trim().replace("nats-server: ", "NATS ")
    })
}
