//! One sender alone, with the default configuration: nobody shares its commits.

use std::io;
use std::net::SocketAddr;

use super::fresh;
use crate::Options;
use crate::load::{self, Listeners, Load, Outcome};
use crate::payload::Kind;
use crate::peers::gateway::Setup;
use crate::peers::mosquitto;
use crate::table::Table;

const SUBSCRIBERS: usize = 50;
/// The median of so many counts.
const RUNS: usize = 5;

/// `fan-out`.
pub fn fan_out(options: &Options) -> io::Result<Table> {
    let seconds = options.seconds.div_ceil(2);
    let rate = |outcome: &Outcome| outcome.delivered as f64 / outcome.seconds;
    let measure = |address| {
        let load = Load {
            clients: 1,
            listeners: Listeners::All(SUBSCRIBERS),
            bytes: 64,
            ..Load::full_speed(address, Kind::Json, seconds)
        };
        let runs: io::Result<Vec<Outcome>> = (0..RUNS).map(|_| load::run(load)).collect();
        let mut runs = runs?;
        runs.sort_by(|a, b| rate(a).total_cmp(&rate(b)));
        Ok(runs.swap_remove(RUNS / 2))
    };
    let mut table = Table::new("fan-out");
    let ours = beside(&mut table, options, measure, rate)?;
    let goal = ">= 800 000";
    table.goal("delivered", (ours, "msg/s"), goal, ours >= 800_000.0);
    table.note("1 publisher, window 64, 64 B, 50 subscribers at QoS 1, default configuration");
    table.note(format!("median of {RUNS} runs of {seconds} s"));
    Ok(table)
}

/// The same load for this gateway and for Mosquitto; returns our rate.
fn beside(
    table: &mut Table,
    options: &Options,
    measure: impl Fn(SocketAddr) -> io::Result<Outcome>,
    rate: impl Fn(&Outcome) -> f64,
) -> io::Result<f64> {
    let (gateway, _folder) = fresh(options, "single", &Setup::default())?;
    let outcome = measure(gateway.address)?;
    let ours = rate(&outcome);
    table.row("edge-broker, disk", ours, "msg/s", outcome.latencies());
    drop(gateway);
    if !options.alone {
        let mosquitto = mosquitto::start(options)?;
        let outcome = measure(mosquitto.address)?;
        table.row(
            "Mosquitto, memory",
            rate(&outcome),
            "msg/s",
            outcome.latencies(),
        );
        table.note(mosquitto::version());
    }
    Ok(ours)
}
