//! The load of a plant: many devices that each send one message and wait for its PUBACK.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use test_support::process::Process;

use super::connections::raise_file_limit;
use super::fresh;
use crate::load::{self, Load, Outcome, Until};
use crate::peers::gateway::Setup;
use crate::peers::{self, floor, mosquitto, nats, rumqttd};
use crate::syncs::Syncs;
use crate::table::Table;
use crate::{Options, disk, threads};

/// The name of each load, its clients, and the messages a second of all of them.
const LOADS: [(&str, usize, Option<f64>); 3] = [
    ("10 clients, 100 msg/s", 10, Some(100.0)),
    ("100 clients, 1,000 msg/s", 100, Some(1000.0)),
    ("1,000 clients that wait", 1000, None),
];

const BARE_TIME: Duration = Duration::from_secs(1);

/// `light`.
pub fn run(options: &Options) -> io::Result<Table> {
    raise_file_limit()?;
    let mut table = Table::new("light");
    let ours = of_gateway(&mut table, "edge-broker", options)?;
    if let Some(earlier) = options.of_earlier_build() {
        let before = of_gateway(&mut table, "earlier build", &earlier)?;
        compare(&mut table, "earlier build", &ours, &before);
    }
    if !options.alone {
        let peer = mosquitto::start(options)?;
        let theirs = measure(&mut table, "Mosquitto", peer.address, &peer.server, options)?;
        compare(&mut table, "Mosquitto", &ours, &theirs);
        table.note(mosquitto::version());
        drop(peer);
        let peer = nats::start(options, &Syncs::Plain)?;
        let theirs = measure(&mut table, "NATS", peer.address, &peer.server, options)?;
        compare(&mut table, "NATS", &ours, &theirs);
        table.note(format!("{} syncs each message", nats::version(options)));
    }
    if let Some(program) = &options.floor {
        let peer = floor::start(options, program)?;
        let theirs = measure(&mut table, "floor", peer.address, &peer.server, options)?;
        compare(&mut table, "floor", &ours, &theirs);
    }
    if options.full && !options.alone {
        let peer = rumqttd::start(options)?;
        measure(&mut table, "rumqttd", peer.address, &peer.server, options)?;
        table.note(rumqttd::version());
    }
    let bare_us = disk::bare_cpu_us(peers::folder(options, "bare")?.path(), BARE_TIME)?;
    let what = "one bare append and fdatasync, 100 a second";
    table.row(what, bare_us, "us of CPU", String::new());
    Ok(table)
}

fn of_gateway(table: &mut Table, name: &str, options: &Options) -> io::Result<Vec<Outcome>> {
    let (gateway, _folder) = fresh(options, "light", &Setup::default())?;
    measure(table, name, gateway.address, &gateway.server, options)
}

fn compare(table: &mut Table, peer: &str, ours: &[Outcome], theirs: &[Outcome]) {
    for (at, (load, _, pace)) in LOADS.iter().enumerate() {
        if pace.is_some() {
            let ratio = ours[at].cpu_us() / theirs[at].cpu_us();
            table.figure(format!("{load}: CPU / {peer}"), ratio, "x");
        } else {
            let ratio = ours[at].rate() / theirs[at].rate();
            table.figure(format!("{load}: rate / {peer}"), ratio, "x");
        }
    }
}

fn measure(
    table: &mut Table,
    name: &str,
    address: SocketAddr,
    server: &Process,
    options: &Options,
) -> io::Result<Vec<Outcome>> {
    let one = |(what, clients, rate)| {
        let mut load = Load::waiting(address, clients, rate, options.seconds);
        if load.rate.is_none() {
            load.until = Until::Count(if name == "NATS" { 30_000 } else { 100_000 });
            load.warm_up = Duration::ZERO;
        }
        let outcome = load::run_beside(load, || threads::cpu(server))?;
        let what = format!("{name}: {what}");
        table.row(&what, outcome.cpu_us(), "us of CPU", outcome.latencies());
        if load.rate.is_none() {
            table.row(what, outcome.rate(), "msg/s", String::new());
        }
        Ok(outcome)
    };
    LOADS.into_iter().map(one).collect()
}
