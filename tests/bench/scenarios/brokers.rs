//! The same loads for every broker, and the CPU that a message costs.
//!
//! A machine's speed drifts within minutes. So all brokers take one load in turns, before the next
//! load begins, and each ratio compares two figures that are seconds apart.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::fresh;
use crate::load::{self, Listeners, Load, Until};
use crate::payload::Kind;
use crate::peers::gateway::Setup;
use crate::peers::{mosquitto, nats, rumqttd};
use crate::syncs::Syncs;
use crate::table::Table;
use crate::{Options, threads};
use test_support::process::Process;

struct Case {
    name: &'static str,
    publishers: usize,
    listeners: Listeners,
    /// The messages of all publishers together.
    messages: u64,
    /// At QoS 0, the gateway has a route that stores nothing.
    qos: u8,
}

const CASES: [Case; 4] = [
    Case {
        name: "20 publishers",
        publishers: 20,
        listeners: Listeners::None,
        messages: 600_000,
        qos: 1,
    },
    Case {
        name: "10 to 10",
        publishers: 10,
        listeners: Listeners::Paired(10),
        messages: 300_000,
        qos: 1,
    },
    Case {
        name: "1 to 50",
        publishers: 1,
        listeners: Listeners::All(50),
        messages: 20_000,
        qos: 1,
    },
    Case {
        name: "10 to 10 at QoS 0",
        publishers: 10,
        listeners: Listeners::Paired(10),
        messages: 1_000_000,
        qos: 0,
    },
];

const UNSTORED: &str = "[[route]]\nfilter = 'bench/+/data'\nstore_qos0 = false\n";

/// `brokers`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("brokers");
    for case in &CASES {
        let name = case.name;
        let ours = at_gateway(&mut table, "edge-broker", options, case)?;
        if let Some(other) = options.of_earlier_build() {
            let theirs = at_gateway(&mut table, "the other build", &other, case)?;
            table.figure(format!("{name} / the other build"), ours / theirs, "x");
        }
        if options.alone {
            continue;
        }
        let peer = rumqttd::start(options)?;
        let theirs = measure(&mut table, "rumqttd", peer.address, &peer.server, case, 1)?;
        table.figure(format!("{name} / rumqttd"), ours / theirs, "x");
        drop(peer);
        // By default it drops the messages for a subscriber that is 1,000 behind.
        let peer = mosquitto::start_with(options, "max_queued_messages 0\n")?;
        measure(&mut table, "Mosquitto", peer.address, &peer.server, case, 5)?;
        drop(peer);
        if case.listeners == Listeners::None {
            let peer = nats::start(options, &Syncs::Plain)?;
            let theirs = measure(&mut table, "NATS", peer.address, &peer.server, case, 30)?;
            table.figure(format!("{name} / NATS"), ours / theirs, "x");
        }
    }
    if !options.alone {
        table.note(format!("{}; {}", rumqttd::version(), mosquitto::version()));
        table.note("Mosquitto gets a fifth of the messages, and has no limit on its queues");
        let nats = nats::version(options);
        table.note(format!(
            "{nats} syncs each message, and gets a thirtieth of them"
        ));
    }
    Ok(table)
}

/// Returns the rate of a new gateway.
fn at_gateway(table: &mut Table, broker: &str, options: &Options, case: &Case) -> io::Result<f64> {
    let setup = Setup {
        config: if case.qos == 0 { UNSTORED } else { "" },
        ..Setup::default()
    };
    let (gateway, _folder) = fresh(options, "brokers", &setup)?;
    measure(table, broker, gateway.address, &gateway.server, case, 1)
}

/// Returns the rate of a case, whose number of messages is divided by `divisor`.
fn measure(
    table: &mut Table,
    broker: &str,
    address: SocketAddr,
    server: &Process,
    case: &Case,
    divisor: u64,
) -> io::Result<f64> {
    let mut load = Load {
        clients: case.publishers,
        listeners: case.listeners,
        qos: case.qos,
        warm_up: Duration::ZERO,
        until: Until::Delivered(case.messages / divisor),
        ..Load::full_speed(address, Kind::Sensor, 0)
    };
    if case.qos == 0 {
        // A publisher is at most so far ahead of its subscriber, so no broker has a reason to drop.
        load.window = 256;
    }
    let outcome = load::run_beside(load, || threads::cpu(server))?;
    let rate = outcome.acked.max(outcome.delivered) as f64 / outcome.seconds;
    let what = format!("{broker}: {}", case.name);
    table.row(&what, rate, "msg/s", outcome.latencies());
    if case.listeners == Listeners::None || case.qos == 0 {
        table.figure(what, outcome.cpu_us(), "us of CPU");
    }
    Ok(rate)
}
