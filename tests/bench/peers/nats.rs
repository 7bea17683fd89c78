//! NATS with JetStream and its MQTT door, told to sync every message.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;

use test_support::lan::Lan;
use test_support::{reserved_address, tools};

use super::Peer;
use crate::Options;
use crate::syncs::Syncs;

const MODULE: &str = "github.com/nats-io/nats-server/v2@v2.15.4";
/// Servers of a cluster, each with every message.
const REPLICAS: u8 = 3;

/// Starts one with `sync_interval: always`.
pub fn start(options: &Options, syncs: &Syncs) -> io::Result<Peer> {
    let (peer, _) = start_one(options, ("nats", Ipv4Addr::LOCALHOST), "", Some(syncs))?;
    peer.ready()
}

/// Starts one with its default of a sync every two minutes. Returns the address for NATS clients.
pub fn start_unsynced(options: &Options) -> io::Result<(Peer, SocketAddr)> {
    let (peer, address) = start_one(options, ("nats", Ipv4Addr::LOCALHOST), "", None)?;
    Ok((peer.ready()?, address))
}

/// Three of them, on machines 1 to 3. Each message is on all three, and synced by all three.
pub fn cluster(options: &Options, lan: &Lan, syncs: &Syncs) -> io::Result<Vec<Peer>> {
    let routes = (1..=REPLICAS).map(|number| format!("nats://{}:6222", Lan::address(number)));
    let routes = routes.collect::<Vec<_>>().join(", ");
    let start = |number| {
        let (name, ip) = (format!("nats-{number}"), Lan::address(number));
        let cluster =
            format!("cluster {{ name: bench, listen: \"{ip}:6222\", routes: [{routes}] }}\n");
        lan.run_at(number, || {
            start_one(options, (&name, ip), &cluster, Some(syncs))
        })
    };
    let servers = (1..=REPLICAS).map(start).collect::<io::Result<Vec<_>>>()?;
    servers.into_iter().map(|(peer, _)| peer.ready()).collect()
}

/// With a name for itself and its folder, and more lines in its configuration.
fn start_one(
    options: &Options,
    (name, ip): (&str, Ipv4Addr),
    more: &str,
    syncs: Option<&Syncs>,
) -> io::Result<(Peer, SocketAddr)> {
    let folder = super::folder(options, name)?;
    let [port, mqtt] = [(); 2].map(|()| reserved_address().port());
    let store = folder.path().join("store");
    let replicas = if more.is_empty() { 1 } else { REPLICAS };
    let interval = syncs.map_or("2m", |_| "always");
    let text = format!(
        "server_name: {name}\nlisten: \"{ip}:{port}\"\n\
         jetstream {{ store_dir: \"{}\", sync_interval: {interval} }}\n\
         mqtt {{ listen: \"{ip}:{mqtt}\", stream_replicas: {replicas} }}\n{more}",
        store.display()
    );
    let address = SocketAddr::from((ip, mqtt));
    let wrapper = syncs.map(Syncs::wrapper).unwrap_or_default();
    let peer = Peer::start(&install(options), &text, folder, address, &wrapper);
    Ok((peer, SocketAddr::from((ip, port))))
}

/// The program, installed if it is missing.
pub fn install(options: &Options) -> PathBuf {
    let bin = options.peers.join("bin");
    let program = bin.join("nats-server");
    if !program.exists() {
        eprintln!(
            "   installing NATS: GOBIN={} go install {MODULE}",
            bin.display()
        );
        tools::stdout_of(
            Command::new("go")
                .args(["install", MODULE])
                .env("GOBIN", &bin),
        );
    }
    program
}

/// Name and version for the table.
pub fn version(options: &Options) -> String {
    let text = tools::stdout_of(Command::new(install(options)).arg("--version"));
    text.trim().replace("nats-server: ", "NATS ")
}
