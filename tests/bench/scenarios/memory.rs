//! Resident memory: doing nothing, under full load, and with a backlog on its way to central.

use std::io;
use std::time::Duration;

use super::{fill, fresh, megabytes};
use crate::Options;
use crate::payload::Kind;
use crate::peers::gateway::Setup;
use crate::peers::{self, gateway, kafka};
use crate::table::Table;

const BACKLOG_BYTES: u64 = 2_000_000_000;
const BACKLOG_BYTES_SHORT: u64 = 200_000_000;
const MESSAGE_BYTES: usize = 256;

/// `memory`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("memory");
    let folder = peers::folder(options, "memory")?;
    let backlog = if options.full {
        BACKLOG_BYTES
    } else {
        BACKLOG_BYTES_SHORT
    };
    {
        let gateway = gateway::start(options, &folder, &Setup::default())?;
        std::thread::sleep(Duration::from_secs(5));
        let idle = megabytes(gateway.server.memory_bytes());
        table.figure("idle, 5 s after the start", idle, "MB");
        let rate = fill(
            &gateway,
            Kind::Random,
            MESSAGE_BYTES,
            backlog / MESSAGE_BYTES as u64,
        )?;
        let peak = megabytes(gateway.server.peak_bytes());
        table.figure("peak at full speed", peak, "MB");
        let text = format!("{:.0} MB stored", megabytes(backlog));
        table.row("rate meanwhile", rate, "msg/s", text);
        std::thread::sleep(Duration::from_secs(5));
        let after = megabytes(gateway.server.memory_bytes());
        table.row("5 s after the load", after, "MB", String::new());
        gateway.server.terminate();
    }
    let kafka = kafka::start(options)?;
    let central = Some(kafka.address.to_string());
    let setup = Setup {
        config: "[central]\ndrain_jitter_s = 0\n",
        central,
        ..Setup::default()
    };
    let gateway = gateway::start(options, &folder, &setup)?;
    super::drain::wait_drained(&gateway)?;
    let peak = megabytes(gateway.server.peak_bytes());
    let what = format!("peak while {:.0} MB drain", megabytes(backlog));
    table.figure(what, peak, "MB");
    Ok(table)
}

/// `burst`.
pub fn burst(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("burst");
    let (gateway, _folder) = fresh(options, "burst", &Setup::default())?;
    let heap = || megabytes(gateway.server.figure("status", "RssAnon:").unwrap() * 1024);
    table.figure("heap at the start", heap(), "MB");
    fill(&gateway, Kind::Sensor, MESSAGE_BYTES, 600_000)?;
    table.figure("heap at the end of the flood", heap(), "MB");
    eprintln!("   waiting for two minutes");
    std::thread::sleep(Duration::from_secs(120));
    table.figure("heap two minutes later", heap(), "MB");
    Ok(table)
}
