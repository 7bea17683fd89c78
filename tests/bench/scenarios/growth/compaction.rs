//! The bytes and the CPU time that it takes to compact a topic with many keys.

use std::io;
use std::time::Duration;

use kafka_wire::{Compression, Record};
use test_support::gateway::Gateway;
use test_support::raw_kafka::topics::{batch_of, record};

use super::{await_idle, compare};
use crate::Options;
use crate::peers::{self, gateway};
use crate::table::Table;

/// Each key is written so often.
const VERSIONS: usize = 3;

/// The topic may be as large as it gets, and the newest slices are compacted too.
const CONFIG: &str = "[storage]\nbytes_max = '8GiB'\nraft_window_bytes = '16MiB'\n";

/// `compaction`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("compaction");
    let few = compact(options, &mut table, 100_000)?;
    let many = compact(options, &mut table, 1_000_000)?;
    let what = "compact 1,000 keys, 100000 → 1000000 in all";
    compare(&mut table, what, (few, many));
    Ok(table)
}

/// Returns the CPU time for a thousand keys.
fn compact(options: &Options, table: &mut Table, keys: usize) -> io::Result<Duration> {
    let folder = peers::folder(options, "growth")?;
    let gateway = gateway::starter(options, &folder).config(CONFIG).start();
    fill(&gateway, keys);
    await_idle(&gateway);
    let stored = || {
        gateway.status()["log"]["bytes_used"]
            .as_f64()
            .unwrap_or(0.0)
    };
    let written = || gateway.figure("io", "write_bytes:").unwrap_or(0) as f64;
    let (log, before, cpu) = (stored(), written(), gateway.cpu());
    gateway.ask(&["topic", "set", "states", "cleanup.policy=compact"]);
    await_no_writes(&gateway, written);
    let (ratio, cpu) = ((written() - before) / log, gateway.cpu() - cpu);
    let (from, to) = (log / 1e6, stored() / 1e6);
    let what = format!("compact {keys} keys, {from:.0} → {to:.0} MB: bytes written / log");
    table.figure(what, ratio, "x");
    Ok(cpu / (keys / 1000) as u32)
}

/// Compaction pauses between its steps, so an idle moment does not mean that it is through.
fn await_no_writes(gateway: &Gateway, written: impl Fn() -> f64) {
    loop {
        let (bytes, cpu) = (written(), gateway.cpu());
        std::thread::sleep(Duration::from_secs(10));
        if written() - bytes < 1e6 && gateway.cpu() - cpu < Duration::from_millis(200) {
            return;
        }
    }
}

fn fill(gateway: &Gateway, keys: usize) {
    let (mut client, mut rng) = (gateway.kafka(), fastrand::Rng::with_seed(1));
    client.create("states", 1, &[]);
    let mut all: Vec<_> = (0..keys * VERSIONS).map(|n| n % keys).collect();
    rng.shuffle(&mut all);
    for some in all.chunks(1000) {
        let keyed = |key| Record {
            key: Some(format!("device-{key}").into()),
            ..record((0..150).map(|_| rng.u8(..)).collect::<Vec<_>>())
        };
        let records: Vec<_> = some.iter().map(keyed).collect();
        let stored = client.produce("states", &batch_of(Compression::None, &records));
        stored.expect("a batch that is stored");
    }
}
