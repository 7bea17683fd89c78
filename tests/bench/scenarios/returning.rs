//! The CPU time for a client that comes back to its persistent session, beside Mosquitto.

use std::io;
use std::net::SocketAddr;

use test_support::mqtt::{Client, Hello};
use test_support::process::Process;

use super::fresh;
use crate::peers::gateway::Setup;
use crate::peers::mosquitto;
use crate::table::Table;
use crate::{Options, threads};

const CLIENTS: u32 = 500;
const ROUNDS: u32 = 4;

/// `returning`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("returning");
    let (gateway, _folder) = fresh(options, "returning", &Setup::default())?;
    let ours = cpu_us(gateway.address, &gateway.server);
    table.figure("a persistent client connects and leaves", ours, "us of CPU");
    if !options.alone {
        let peer = mosquitto::start(options)?;
        let theirs = cpu_us(peer.address, &peer.server);
        table.row(
            "the same / Mosquitto",
            ours / theirs,
            "x",
            format!("{theirs:.0} us"),
        );
    }
    Ok(table)
}

fn cpu_us(address: SocketAddr, server: &Process) -> f64 {
    let hellos = (0..CLIENTS).map(|number| Hello::v3(&format!("device-{number}")).persistent());
    for hello in hellos.clone() {
        let mut device = Client::connect(address, &hello);
        device.subscribe(&[("commands/all", 1)]);
        device.leave();
    }
    let before = threads::cpu(server);
    for hello in (0..ROUNDS).flat_map(|_| hellos.clone()) {
        Client::connect(address, &hello).leave();
    }
    (threads::cpu(server) - before).as_secs_f64() * 1e6 / f64::from(CLIENTS * ROUNDS)
}
