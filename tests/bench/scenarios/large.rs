//! The CPU time for large payloads from publishers to subscribers, beside Mosquitto.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use test_support::process::Process;

use super::fresh;
use crate::load::{self, Listeners, Load, Until};
use crate::payload::Kind;
use crate::peers::gateway::Setup;
use crate::peers::{floor, mosquitto};
use crate::table::Table;
use crate::{Options, threads};

/// The name of each case, its payloads and their size.
const CASES: [(&str, Kind, usize); 5] = [
    ("JSON of 4 kB", Kind::Sensor, 4_000),
    ("JSON of 100 kB, a list of tags", Kind::Tags, 100_000),
    ("JSON of 100 kB, random numbers", Kind::Sensor, 100_000),
    ("pictures of 100 kB", Kind::Random, 100_000),
    ("pictures of 500 kB", Kind::Random, 500_000),
];
/// The name of each load, its pairs of a publisher and a subscriber, and the messages that each
/// publisher has in flight.
const LOADS: [(&str, usize, usize); 2] = [("one by one", 1, 1), ("in a flood", 4, 4)];
/// A load ends after so many bytes, or so many messages.
const BYTES_MAX: usize = 200_000_000;
const MESSAGES_MAX: usize = 5_000;

/// `large`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("large");
    for (how, pairs, window) in LOADS {
        for (what, kind, bytes) in CASES {
            let load = |address| Load {
                clients: pairs,
                listeners: Listeners::Paired(pairs),
                window,
                bytes,
                warm_up: Duration::ZERO,
                until: Until::Delivered((BYTES_MAX / bytes).min(MESSAGES_MAX) as u64),
                ..Load::full_speed(address, kind, 0)
            };
            compare(options, &format!("{what}, {how}"), load, &mut table)?;
        }
        table.note(format!(
            "{how}: {pairs} to {pairs} at QoS 1, with {window} in flight for each publisher"
        ));
    }
    Ok(table)
}

fn compare(
    options: &Options,
    name: &str,
    load: impl Fn(SocketAddr) -> Load,
    table: &mut Table,
) -> io::Result<()> {
    let cpu_us = |address: SocketAddr, server: &Process| {
        load::run_beside(load(address), || threads::cpu(server)).map(|it| it.cpu_us())
    };
    let of_gateway = |options: &Options| {
        let (gateway, _folder) = fresh(options, "large", &Setup::default())?;
        cpu_us(gateway.address, &gateway.server)
    };
    let ours = of_gateway(options)?;
    table.figure(name, ours, "us of CPU");
    if let Some(other) = &options.of_earlier_build() {
        let ratio = ours / of_gateway(other)?;
        table.figure(format!("{name} / the other build"), ratio, "x");
    }
    if let Some(program) = &options.floor {
        let peer = floor::start(options, program)?;
        let only_stored = Load {
            listeners: Listeners::None,
            ..load(peer.address)
        };
        let theirs = load::run_beside(only_stored, || threads::cpu(&peer.server))?.cpu_us();
        table.figure(
            format!("{name} / floor, which only stores"),
            ours / theirs,
            "x",
        );
    }
    if !options.alone {
        let peer = mosquitto::start_with(options, "max_queued_messages 0\n")?;
        let theirs = cpu_us(peer.address, &peer.server)?;
        let note = format!("{theirs:.0} us");
        table.row(format!("{name} / Mosquitto"), ours / theirs, "x", note);
    }
    Ok(())
}
