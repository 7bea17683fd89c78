//! Messages a second at full speed on a slow card.

use std::io;
use std::time::Duration;

use super::fresh;
use crate::Options;
use crate::load::{self, Load, Outcome, Until};
use crate::payload::{BOTH, Kind};
use crate::peers::gateway::Setup;
use crate::peers::nats;
use crate::syncs::Syncs;
use crate::table::Table;

/// An SD card, roughly.
const CARD: Duration = Duration::from_millis(10);
/// Of a client of NATS on a slow card.
const SLOW_WINDOW: usize = 4;

fn ours(options: &Options, kind: Kind, setup: &Setup<'_>) -> io::Result<(Outcome, String)> {
    let (gateway, _folder) = fresh(options, "slow-card", setup)?;
    let outcome = load::run(Load::full_speed(gateway.address, kind, options.seconds))?;
    let commits = gateway.number("/log/commits").max(1.0);
    let more = format!(
        "{} {:.0} messages a sync, {:.0} MB peak",
        outcome.latencies(),
        gateway.number("/log/records") / commits,
        super::megabytes(gateway.server.peak_bytes()),
    );
    Ok((outcome, more))
}

fn beside_nats(table: &mut Table, kind: Kind, options: &Options, syncs: &Syncs) -> io::Result<()> {
    let nats = nats::start(options, syncs)?;
    let mut load = Load::full_speed(nats.address, kind, options.seconds);
    // One sync for each message, so the window makes no difference, but 1,280 messages in flight
    // would take longer than the whole measurement.
    load.window = SLOW_WINDOW;
    load.until = Until::Time(Duration::from_secs(options.seconds.max(20)));
    let outcome = load::run(load)?;
    let more = format!("{}window {SLOW_WINDOW}", outcome.latencies());
    table.row(
        format!("NATS, sync always, {kind}"),
        outcome.rate(),
        "msg/s",
        more,
    );
    Ok(())
}

/// `slow-card`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("slow-card");
    let syncs = Syncs::Slowed(CARD);
    for kind in BOTH {
        let setup = Setup {
            syncs: syncs.clone(),
            ..Setup::default()
        };
        let (outcome, more) = ours(options, kind, &setup)?;
        table.row(
            format!("edge-broker, disk, {kind}"),
            outcome.rate(),
            "msg/s",
            more,
        );
        let p99_ms = outcome.latency.quantile_us(0.99) as f64 / 1e3;
        table.figure(format!("p99, {kind}"), p99_ms, "ms");
        if !options.alone {
            beside_nats(&mut table, kind, options, &syncs)?;
        }
    }
    if !options.alone {
        table.note(nats::version(options));
    }
    table.note("every fsync and fdatasync returns 10 ms later (strace --inject)");
    Ok(table)
}
