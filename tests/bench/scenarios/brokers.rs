//! The same three loads for every broker, one after the other, and the CPU that a message costs.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::fresh;
use crate::load::{self, Listeners, Load, Until};
use crate::payload::Kind;
use crate::peers::gateway::Setup;
use crate::peers::{mosquitto, rumqttd};
use crate::table::Table;
use crate::{Options, threads};
use test_support::process::Process;

/// The name of each load, its publishers, its subscribers, and the messages of all publishers.
const LOADS: [(&str, usize, Listeners, u64); 3] = [
    ("20 publishers", 20, Listeners::None, 600_000),
    ("10 to 10", 10, Listeners::Paired(10), 300_000),
    ("1 to 50", 1, Listeners::All(50), 20_000),
];

/// `brokers`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("brokers");
    let (gateway, _folder) = fresh(options, "brokers", &Setup::default())?;
    let ours = measure(
        &mut table,
        "edge-broker, disk",
        gateway.address,
        &gateway.server,
        1,
    )?;
    drop(gateway);
    if options.alone {
        return Ok(table);
    }
    let peer = rumqttd::start(options)?;
    let theirs = measure(&mut table, "rumqttd, memory", peer.address, &peer.server, 1)?;
    drop(peer);
    // By default it drops the messages for a subscriber that is 1,000 behind.
    let peer = mosquitto::start_with(options, "max_queued_messages 0\n")?;
    measure(
        &mut table,
        "Mosquitto, memory",
        peer.address,
        &peer.server,
        5,
    )?;
    for (at, (name, ..)) in LOADS.iter().enumerate() {
        table.figure(format!("{name} / rumqttd"), ours[at] / theirs[at], "x");
    }
    table.note(format!("{}; {}", rumqttd::version(), mosquitto::version()));
    table.note("Mosquitto gets a fifth of the messages, and has no limit on its queues");
    Ok(table)
}

/// Returns the rate of each load, whose number of messages is divided by `divisor`.
fn measure(
    table: &mut Table,
    name: &str,
    address: SocketAddr,
    server: &Process,
    divisor: u64,
) -> io::Result<Vec<f64>> {
    let one = |(what, clients, listeners, messages): (_, _, _, u64)| {
        let load = Load {
            clients,
            listeners,
            warm_up: Duration::ZERO,
            until: Until::Delivered(messages / divisor),
            ..Load::full_speed(address, Kind::Sensor, 0)
        };
        let outcome = load::run_beside(load, || threads::cpu(server))?;
        let rate = outcome.acked.max(outcome.delivered) as f64 / outcome.seconds;
        let what = format!("{name}: {what}");
        table.row(&what, rate, "msg/s", outcome.latencies());
        if listeners == Listeners::None {
            table.row(what, outcome.cpu_us(), "us of CPU", String::new());
        }
        Ok(rate)
    };
    LOADS.into_iter().map(one).collect()
}
