//! A site of several gateways: its speed beside one gateway and beside NATS with three replicas,
//! its price when nothing happens, and a copy of the log for a new gateway.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use test_support::lan::Lan;

use super::{fill, fresh, megabytes, paced};
use crate::Options;
use crate::load::{self, Load, Outcome, Until};
use crate::payload::Kind;
use crate::peers::gateway::{Gateway, Setup};
use crate::peers::nats;
use crate::peers::site::Site;
use crate::syncs::Syncs;
use crate::table::Table;

/// Gateways of a site, and its name in the table.
pub const SITES: [(u8, &str); 2] = [(2, "a pair"), (3, "three")];

/// An SD card, roughly.
const CARD: Duration = Duration::from_millis(10);
/// After this time a new member has asked all that it wants to know.
const SETTLED: Duration = Duration::from_secs(10);
/// Messages a second of a plant that is in no hurry.
const MODERATE: f64 = 2_000.0;

const COPIED_BYTES: u64 = 1_000_000_000;
const COPIED_BYTES_SHORT: u64 = 100_000_000;
const MESSAGE_BYTES: usize = 256;

/// `site`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("site");
    if !options.alone {
        // The networks of the machines reach no registry.
        nats::install(options);
    }
    let mut rates = Vec::new();
    let (gateway, folder) = fresh(options, "site-alone", &Setup::default())?;
    publish(&mut table, "one gateway", &gateway, options)?;
    drop((gateway, folder));
    for (gateways, name) in SITES {
        let site = Site::of(options, gateways, &Syncs::Plain)?;
        if gateways == 2 {
            idle(&mut table, &site, options);
        }
        quiet(&mut table, name, &site, options)?;
        rates.push((
            name,
            publish(&mut table, name, site.gateway(site.roles()?.0)?, options)?,
        ));
    }
    if !options.alone {
        let theirs = beside_nats(&mut table, options, &Syncs::Plain)?;
        for (name, rate) in rates {
            let ratio = rate / theirs;
            let what = format!("{name} / NATS with three replicas");
            table.figure(what, ratio, "x");
        }
    }
    on_cards(&mut table, options)?;
    copy(&mut table, options)?;
    table.note("a machine for each gateway, all on the same cores and disk: network namespaces");
    Ok(table)
}

/// Messages a second as fast as it goes, at the door of one gateway.
fn publish(table: &mut Table, name: &str, to: &Gateway, options: &Options) -> io::Result<f64> {
    let outcome = load::run(Load::full_speed(to.address, Kind::Json, options.seconds))?;
    let what = format!("published to {name}");
    table.row(what, outcome.rate(), "msg/s", outcome.latencies());
    Ok(outcome.rate())
}

/// Bytes between two gateways while nothing happens.
fn idle(table: &mut Table, pair: &Site<'_>, options: &Options) {
    std::thread::sleep(SETTLED);
    let seconds = if options.full { 120 } else { 10 };
    let before = pair.lan.passed(2);
    std::thread::sleep(Duration::from_secs(seconds));
    let kb = (pair.lan.passed(2) - before) as f64 / seconds as f64 / 1e3;
    table.figure("idle traffic of a pair", kb, "KB/s");
}

/// Memory without a message, then the time until a PUBACK at both kinds of doors.
fn quiet(table: &mut Table, name: &str, site: &Site<'_>, options: &Options) -> io::Result<()> {
    let (leader, other) = site.roles()?;
    let (leading, following) = (site.gateway(leader)?, site.gateway(other)?);
    let idle = megabytes(following.server.memory_bytes());
    let what = format!("memory of an idle follower, {name}");
    table.figure(what, idle, "MB");
    let mut p50_ms = |door: &str, gateway| -> io::Result<f64> {
        let outcome = load::run(paced(gateway, 10, MODERATE, 200, options.seconds))?;
        let [p50_ms, p99_ms] = [0.5, 0.99].map(|rank| ms(&outcome, rank));
        let what = format!("ack p50 at the {door}'s door, {name}");
        table.row(what, p50_ms, "ms", format!("p99 {p99_ms:.2} ms"));
        Ok(p50_ms)
    };
    let leader_ms = p50_ms("leader", leading)?;
    let ratio = p50_ms("follower", following)? / leader_ms;
    let what = format!("follower / leader, {name}");
    table.figure(what, ratio, "x");
    Ok(())
}

fn ms(outcome: &Outcome, quantile: f64) -> f64 {
    outcome.latency.quantile_us(quantile) as f64 / 1e3
}

/// The best rate at any door of a NATS cluster: only one of its servers leads the stream.
fn beside_nats(table: &mut Table, options: &Options, syncs: &Syncs) -> io::Result<f64> {
    let lan = Lan::new(3);
    lan.enter_switch();
    let mut best = Outcome::default();
    for server in &nats::cluster(options, &lan, syncs)? {
        let load = Load::full_speed(server.address, Kind::Json, options.seconds);
        let outcome = load::run(load)?;
        if outcome.rate() > best.rate() {
            best = outcome;
        }
    }
    let slower = if *syncs == Syncs::Plain {
        ""
    } else {
        ", syncs 10 ms longer"
    };
    let what = format!("published to NATS, three replicas{slower}");
    table.row(what, best.rate(), "msg/s", best.latencies());
    Ok(best.rate())
}

/// Full speed while every sync of every gateway takes longer.
fn on_cards(table: &mut Table, options: &Options) -> io::Result<()> {
    let syncs = Syncs::Slowed(CARD);
    for (gateways, name) in SITES {
        let site = Site::of(options, gateways, &syncs)?;
        let to = site.gateway(site.roles()?.0)?;
        let rate = load::run(Load::full_speed(to.address, Kind::Json, options.seconds))?.rate();
        let what = format!("published to {name}, syncs 10 ms longer");
        table.figure(what, rate, "msg/s");
    }
    if !options.alone {
        beside_nats(table, options, &syncs)?;
    }
    Ok(())
}

/// A new gateway copies the log while messages come in.
fn copy(table: &mut Table, options: &Options) -> io::Result<()> {
    static COPIED: AtomicBool = AtomicBool::new(false);
    let site = Site::begun(options, 2, &Syncs::Plain)?;
    let first = site.gateway(1)?;
    let bytes = if options.full {
        COPIED_BYTES
    } else {
        COPIED_BYTES_SHORT
    };
    fill(
        first,
        Kind::Random,
        MESSAGE_BYTES,
        bytes / MESSAGE_BYTES as u64,
    )?;
    let load = paced(first, 10, MODERATE, MESSAGE_BYTES, options.seconds);
    // The disk still works on what was filled in.
    std::thread::sleep(SETTLED);
    let before = load::run(load)?;
    let (meanwhile, took) = std::thread::scope(|scope| {
        let joining = scope.spawn(|| {
            let begun = Instant::now();
            // The load ends also if the join fails.
            let joined = scope.spawn(|| site.join(2)).join();
            COPIED.store(true, Ordering::Relaxed);
            joined.ok().map(|()| begun.elapsed())
        });
        let until = Until::Told(&COPIED);
        let meanwhile = load::run(Load {
            until,
            warm_up: Duration::ZERO,
            ..load
        });
        let took = joining.join().unwrap().ok_or(io::Error::other("no copy"));
        (meanwhile, took)
    });
    let (meanwhile, took_s) = (meanwhile?, took?.as_secs_f64());
    let what = format!("a new gateway copies {:.0} MB and is in", megabytes(bytes));
    table.row(what, took_s, "s", format!("at {MODERATE} msg/s"));
    let [before_ms, meanwhile_ms] = [&before, &meanwhile].map(|outcome| ms(outcome, 0.99));
    table.row("ack p99 before the copy", before_ms, "ms", String::new());
    table.row("ack p99 during the copy", meanwhile_ms, "ms", String::new());
    let ratio = meanwhile_ms / before_ms;
    table.figure("during / before", ratio, "x");
    Ok(())
}
