//! The CPU time for large payloads from publishers to subscribers, beside Mosquitto.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use test_support::process::Process;

use super::fresh;
use crate::load::{self, Listeners, Load, Until};
use crate::payload::Kind;
use crate::peers::gateway::Setup;
use crate::peers::mosquitto;
use crate::table::Table;
use crate::{Options, threads};

/// The name of each case, its payloads, their size and their number.
const CASES: [(&str, Kind, usize, u64); 5] = [
    ("JSON of 4 kB", Kind::Sensor, 4_000, 20_000),
    ("JSON of 100 kB, a list of tags", Kind::Tags, 100_000, 5_000),
    (
        "JSON of 100 kB, random numbers",
        Kind::Sensor,
        100_000,
        5_000,
    ),
    ("pictures of 100 kB", Kind::Random, 100_000, 5_000),
    ("pictures of 500 kB", Kind::Random, 500_000, 1_000),
];
/// So many publishers each have one subscriber, and so many messages in flight.
const PAIRS: usize = 4;
const WINDOW: usize = 4;

/// `large`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("large");
    for (name, kind, bytes, count) in CASES {
        let cpu_us = |address: SocketAddr, server: &Process| {
            let load = Load {
                clients: PAIRS,
                listeners: Listeners::Paired(PAIRS),
                window: WINDOW,
                bytes,
                warm_up: Duration::ZERO,
                until: Until::Delivered(count),
                ..Load::full_speed(address, kind, 0)
            };
            load::run_beside(load, || threads::cpu(server)).map(|it| it.cpu_us())
        };
        let of_gateway = |options: &Options| {
            let (gateway, _folder) = fresh(options, "large", &Setup::default())?;
            cpu_us(gateway.address, &gateway.server)
        };
        let ours = of_gateway(options)?;
        table.figure(name, ours, "us of CPU");
        if let Some(other) = &options.of_earlier_build() {
            table.figure(
                format!("{name} / the other build"),
                ours / of_gateway(other)?,
                "x",
            );
        }
        if !options.alone {
            let peer = mosquitto::start_with(options, "max_queued_messages 0\n")?;
            let theirs = cpu_us(peer.address, &peer.server)?;
            table.row(
                format!("{name} / Mosquitto"),
                ours / theirs,
                "x",
                format!("{theirs:.0} us"),
            );
        }
    }
    table.note(format!(
        "{PAIRS} pairs at QoS 1, with {WINDOW} messages in flight in each"
    ));
    Ok(table)
}
