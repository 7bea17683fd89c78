//! The same three loads for every broker, one after the other, and the CPU that a message costs.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::fresh;
use crate::Options;
use crate::load::{self, Listeners, Load, Outcome};
use crate::payload::Kind;
use crate::peers::gateway::Setup;
use crate::peers::{mosquitto, nats, rumqttd};
use crate::syncs::Syncs;
use crate::table::Table;
use test_support::process::Process;

/// Subscribers of the one publisher.
const FANS: usize = 50;
/// Publishers, each with a subscriber of its own.
const PAIRS: usize = 10;

/// The rates of one broker.
struct Rates {
    published: f64,
    cpu_us: f64,
    end_to_end: f64,
    fan_out: f64,
}

/// `brokers`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("brokers");
    let (gateway, _folder) = fresh(options, "brokers", &Setup::default())?;
    let ours = measure(
        &mut table,
        "edge-broker, disk",
        gateway.address,
        &gateway.server,
        options,
    )?;
    drop(gateway);
    if options.alone {
        return Ok(table);
    }
    let peer = rumqttd::start(options)?;
    let theirs = measure(
        &mut table,
        "rumqttd, memory",
        peer.address,
        &peer.server,
        options,
    )?;
    drop(peer);
    let peer = mosquitto::start(options)?;
    measure(
        &mut table,
        "Mosquitto, memory",
        peer.address,
        &peer.server,
        options,
    )?;
    drop(peer);
    let peer = nats::start(options, &Syncs::Plain)?;
    measure(
        &mut table,
        "NATS, sync always",
        peer.address,
        &peer.server,
        options,
    )?;
    beside(&mut table, &ours, &theirs);
    let versions = [
        rumqttd::version(),
        mosquitto::version(),
        nats::version(options),
    ];
    table.note(versions.join("; "));
    Ok(table)
}

/// How we stand beside the fastest of them.
fn beside(table: &mut Table, ours: &Rates, theirs: &Rates) {
    let mut goal = |name: &str, ratio: f64, wanted: &str, reached: bool| {
        table.goal(format!("{name} / rumqttd"), (ratio, "x"), wanted, reached);
    };
    let published = ours.published / theirs.published;
    goal("publish", published, ">= 1.25", published >= 1.25);
    let cpu = ours.cpu_us / theirs.cpu_us;
    goal("CPU a message", cpu, "<= 1.1", cpu <= 1.1);
    let end_to_end = ours.end_to_end / theirs.end_to_end;
    goal("end to end", end_to_end, ">= 1", end_to_end >= 1.0);
    let fan_out = ours.fan_out / theirs.fan_out;
    goal("fan-out", fan_out, ">= 1", fan_out >= 1.0);
}

fn measure(
    table: &mut Table,
    name: &str,
    address: SocketAddr,
    server: &Process,
    options: &Options,
) -> io::Result<Rates> {
    let load = |clients, listeners| Load {
        clients,
        listeners,
        warm_up: Duration::ZERO,
        ..Load::full_speed(address, Kind::Json, options.seconds)
    };
    let outcome = load::run_beside(load(20, Listeners::None), || server.cpu())?;
    let cpu_us = outcome.cpu_us();
    let published = outcome.rate();
    let more = format!("{} {cpu_us:.2} us of CPU a message", outcome.latencies());
    table.row(format!("{name}: 20 publishers"), published, "msg/s", more);
    let mut delivered = |what: &str, load: Load| -> io::Result<f64> {
        let rate = |outcome: &Outcome| outcome.delivered as f64 / outcome.seconds;
        let outcome = load::run(load)?;
        let more = outcome.latencies();
        table.row(format!("{name}: {what}"), rate(&outcome), "msg/s", more);
        Ok(rate(&outcome))
    };
    Ok(Rates {
        published,
        cpu_us,
        end_to_end: delivered("10 to 10", load(PAIRS, Listeners::Paired(PAIRS)))?,
        fan_out: delivered("1 to 50", load(1, Listeners::All(FANS)))?,
    })
}
