//! The load of a plant: many devices that each send one message and wait for its PUBACK.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use test_support::process::Process;

use super::connections::raise_file_limit;
use super::fresh;
use crate::load::{self, Load, Outcome};
use crate::payload::Kind;
use crate::peers::gateway::Setup;
use crate::peers::{self, mosquitto, rumqttd};
use crate::table::Table;
use crate::{Options, disk};

/// The name of each load, its clients, and the messages a second of all of them.
const LOADS: [(&str, usize, Option<f64>); 3] = [
    ("10 clients, 100 msg/s", 10, Some(100.0)),
    ("100 clients, 1,000 msg/s", 100, Some(1000.0)),
    ("1,000 clients that wait", 1000, None),
];

/// `light`.
pub fn run(options: &Options) -> io::Result<Table> {
    raise_file_limit()?;
    let mut table = Table::new("light");
    let (gateway, _folder) = fresh(options, "light", &Setup::default())?;
    let (address, server) = (gateway.address, &gateway.server);
    let ours = measure(&mut table, "edge-broker", address, server, options)?;
    drop(gateway);
    let time = Duration::from_secs(options.seconds);
    let bare_us = disk::bare_cpu_us(peers::folder(options, "bare")?.path(), time)?;
    let what = "one bare write and fdatasync, 100 a second";
    table.row(what, bare_us, "us of CPU", String::new());
    if options.alone {
        return Ok(table);
    }
    let peer = mosquitto::start(options)?;
    let theirs = measure(&mut table, "Mosquitto", peer.address, &peer.server, options)?;
    drop(peer);
    let peer = rumqttd::start(options)?;
    measure(&mut table, "rumqttd", peer.address, &peer.server, options)?;
    goals(&mut table, &ours, &theirs, bare_us);
    table.note(format!("{}; {}", mosquitto::version(), rumqttd::version()));
    Ok(table)
}

fn goals(table: &mut Table, ours: &[Outcome], theirs: &[Outcome], bare_us: f64) {
    let ratio = ours[0].cpu_us() / (theirs[0].cpu_us() + 1.5 * bare_us);
    let what = "CPU at 100 msg/s / (Mosquitto + 1.5 bare)";
    table.goal(what, (ratio, "x"), "<= 1", ratio <= 1.0);
    let ratio = ours[1].cpu_us() / theirs[1].cpu_us();
    let what = "CPU at 1,000 msg/s / Mosquitto";
    table.goal(what, (ratio, "x"), "<= 2.5", ratio <= 2.5);
    let ratio = ours[2].rate() / theirs[2].rate();
    let what = "rate of 1,000 clients / Mosquitto";
    table.goal(what, (ratio, "x"), ">= 1", ratio >= 1.0);
}

fn measure(
    table: &mut Table,
    name: &str,
    address: SocketAddr,
    server: &Process,
    options: &Options,
) -> io::Result<Vec<Outcome>> {
    let one = |(what, clients, rate)| {
        let load = Load {
            clients,
            window: 1,
            rate,
            ..Load::full_speed(address, Kind::Json, options.seconds)
        };
        let outcome = load::run_beside(load, || cpu_of_threads(server))?;
        let more = format!("{:.0} msg/s  {}", outcome.rate(), outcome.latencies());
        let what = format!("{name}: {what}");
        table.row(what, outcome.cpu_us(), "us of CPU", more);
        Ok(outcome)
    };
    LOADS.into_iter().map(one).collect()
}

/// The CPU time of a server. The kernel gives that of a process in steps of 10 ms, which are too
/// coarse here. That of its threads is exact, but lacks the threads that have ended.
fn cpu_of_threads(server: &Process) -> Duration {
    let of_thread = |thread: fs::DirEntry| {
        let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        text.split(' ').next()?.parse::<u64>().ok()
    };
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid()));
    let threads = threads.into_iter().flatten().flatten();
    Duration::from_nanos(threads.filter_map(of_thread).sum()).max(server.cpu())
}
