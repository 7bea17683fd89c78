//! Messages that come one at a time, as a plant sends them: their wear, their rate and their space.
//!
//! Wear and rate are measured on a loop device with a default ext4, and so need root. The machine's
//! own disk may have no journal, and its counters include other programs.

use std::io;
use std::path::Path;
use std::time::Duration;

use test_support::loop_device::LoopDevice;

use super::{CARD, fresh, megabytes, on_loop_device};
use crate::Options;
use crate::load::{self, Load, Until};
use crate::peers::gateway::Setup;
use crate::peers::mosquitto;
use crate::table::Table;

const DAY_S: f64 = 86_400.0;

/// The name of a load, its clients, their messages a second, and the gateway's configuration.
type Pace = (&'static str, usize, f64, &'static str);

/// One client makes sure that each message has a commit of its own, however slow the disk is.
const PACES: [Pace; 6] = [
    ("1 msg/s", 1, 1.0, ""),
    ("10 msg/s", 1, 10.0, ""),
    ("100 msg/s", 1, 100.0, ""),
    ("1,000 msg/s", 100, 1000.0, ""),
    ("100 msg/s, a card's budget spent", 10, 100.0, CARD),
    ("1,000 msg/s, a card's budget spent", 100, 1000.0, CARD),
];

/// A shorter time could miss the writes that move the journal's entries to sled.
const WEAR_S_MIN: u64 = 30;

/// `lone`. It only counts, so the loads run side by side, each on a device of its own.
pub fn wear(options: &Options) -> io::Result<Table> {
    let seconds = options.seconds.max(WEAR_S_MIN);
    let parts = std::thread::scope(|scope| {
        let running = PACES.map(|pace| scope.spawn(move || wear_at(options, pace, seconds)));
        running.map(|it| it.join().unwrap())
    });
    let mut table = Table::new("lone");
    for part in parts {
        table.rows.extend(part?.rows);
    }
    table.note(format!(
        "256 B, {seconds} s, counted by a loop device with a default ext4"
    ));
    Ok(table)
}

fn wear_at(options: &Options, pace: Pace, seconds: u64) -> io::Result<Table> {
    let (name, clients, rate, config) = pace;
    let setup = Setup {
        config,
        worn: !config.is_empty(),
        ..Setup::default()
    };
    let (disk, gateway) = on_loop_device(options, &setup)?;
    let load = |seconds| Load::waiting(gateway.address, clients, Some(rate), seconds);
    load::run(load(2))?;
    let mut table = Table::new("lone");
    let counted = gateway.number("/disk/written_bytes");
    let (outcome, bytes) = count(&mut table, name, &disk, load(seconds))?;
    let per_day = bytes / outcome.acked as f64 * rate * DAY_S / 1e9;
    table.row(
        format!("{name}: writes a day"),
        per_day,
        "GB",
        outcome.latencies(),
    );
    let ratio = (gateway.number("/disk/written_bytes") - counted) / bytes;
    table.figure(format!("{name}: status / device"), ratio, "x");
    Ok(table)
}

/// `one-client`.
pub fn one_client(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("one-client");
    let load = |address| Load::waiting(address, 1, None, options.seconds);
    let mut measure = |name: &str, options: &Options| {
        let (disk, gateway) = on_loop_device(options, &Setup::default())?;
        load::run(Load::waiting(gateway.address, 1, None, 0))?;
        let (outcome, _) = count(&mut table, name, &disk, load(gateway.address))?;
        table.row(name, outcome.rate(), "msg/s", outcome.latencies());
        io::Result::Ok(outcome.rate())
    };
    let ours = measure("edge-broker", options)?;
    if let Some(earlier) = options.of_earlier_build() {
        let ratio = ours / measure("earlier build", &earlier)?;
        table.figure("rate / earlier build", ratio, "x");
    }
    if !options.alone {
        let peer = mosquitto::start(options)?;
        let outcome = load::run(load(peer.address))?;
        table.row(
            "Mosquitto, memory",
            outcome.rate(),
            "msg/s",
            outcome.latencies(),
        );
        table.note(mosquitto::version());
    }
    table.note("256 B, on a loop device with a default ext4");
    Ok(table)
}

/// Adds the device's figures for each message, and returns the bytes that it got in all.
fn count(
    table: &mut Table,
    name: &str,
    disk: &LoopDevice,
    mut load: Load,
) -> io::Result<(load::Outcome, f64)> {
    load.warm_up = Duration::ZERO;
    if let (Some(rate), Until::Time(time)) = (load.rate, load.until) {
        load.until = Until::Count((rate * time.as_secs_f64()) as u64);
    }
    let before = [disk.written_bytes(), disk.flushes()];
    let outcome = load::run(load)?;
    let bytes = (disk.written_bytes() - before[0]) as f64;
    let flushes = (disk.flushes() - before[1]) as f64;
    for (all, unit) in [(bytes / 1e3, "kB"), (flushes, "flushes")] {
        let what = format!("{name}: each message");
        let each = all / outcome.acked as f64;
        table.figure(what, each, unit);
    }
    Ok((outcome, bytes))
}

/// `outage`.
pub fn outage(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("outage");
    let many = if options.full { 600_000 } else { 60_000 };
    for (bytes, messages) in [(64, many), (256, 60_000)] {
        let (gateway, folder) = fresh(options, "outage", &Setup::default())?;
        let send = |messages| {
            load::run(Load {
                bytes,
                warm_up: Duration::ZERO,
                until: Until::Delivered(messages),
                ..Load::waiting(gateway.address, 1, None, 0)
            })
        };
        send(1000)?;
        let before = folder_bytes(folder.path());
        send(messages)?;
        let each = (folder_bytes(folder.path()) - before) as f64 / messages as f64;
        let name = format!("{messages} lone messages of {bytes} B");
        let space = format!("{name}: space for each");
        if bytes == 64 {
            table.figure(space, each, "B");
            let heap = gateway.server.figure("status", "RssAnon:").unwrap() * 1024;
            table.figure(format!("{name}: heap"), megabytes(heap), "MB");
        } else {
            table.row(space, each, "B", String::new());
        }
        let what = format!("{name}: a GB lasts, at 10 msg/s");
        table.row(what, 1e9 / (each * 10.0 * DAY_S), "days", String::new());
    }
    table.note("one client sends without a pause; the days follow from the growth of the folder");
    Ok(table)
}

pub fn folder_bytes(folder: &Path) -> u64 {
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => folder_bytes(&entry.path()),
        found => found.map_or(0, |found| found.len()),
    };
    folder
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .map(size)
        .sum()
}
