//! The same loads for every broker, one after the other, and the CPU that a message costs.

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
    let config = "[[route]]\nfilter = 'bench/+/data'\nstore_qos0 = false\n";
    let (gateway, _folder) = fresh(
        options,
        "unstored",
        &Setup {
            config,
            ..Setup::default()
        },
    )?;
    let unstored = at_qos_0(
        &mut table,
        "edge-broker, unstored",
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
    let at_peer = at_qos_0(&mut table, "rumqttd", peer.address, &peer.server, 1)?;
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
    at_qos_0(&mut table, "Mosquitto", peer.address, &peer.server, 5)?;
    table.figure("10 to 10 at QoS 0 / rumqttd", unstored / at_peer, "x");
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

/// Returns the deliveries a second at QoS 0. Each publisher is at most 256 messages ahead of its
/// subscriber, so no broker has a reason to drop any.
fn at_qos_0(
    table: &mut Table,
    name: &str,
    address: SocketAddr,
    server: &Process,
    divisor: u64,
) -> io::Result<f64> {
    let load = Load {
        clients: 10,
        listeners: Listeners::Paired(10),
        qos: 0,
        window: 256,
        warm_up: Duration::ZERO,
        until: Until::Delivered(1_000_000 / divisor),
        ..Load::full_speed(address, Kind::Sensor, 0)
    };
    let outcome = load::run_beside(load, || threads::cpu(server))?;
    let what = format!("{name}: 10 to 10 at QoS 0");
    table.figure(&what, outcome.rate(), "msg/s");
    table.figure(what, outcome.cpu_us(), "us of CPU");
    Ok(outcome.rate())
}
