//! The cost of a gateway that has nothing to do.

use std::io;
use std::time::Duration;

use super::{fresh, megabytes};
use crate::peers::gateway::Setup;
use crate::table::Table;
use crate::{Options, threads};

/// `idle`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("idle");
    let setup = Setup {
        kafka: Some(test_support::reserved_address()),
        ..Setup::default()
    };
    let (gateway, _folder) = fresh(options, "idle", &setup)?;
    // The work of the start and of its first message comes to an end.
    std::thread::sleep(Duration::from_secs(3));
    let cpu = threads::cpu(&gateway.server);
    let time = Duration::from_secs(options.seconds);
    let switches = threads::switches_within(&gateway.server, time);
    let rate = switches as f64 / time.as_secs_f64();
    table.figure("switches of threads", rate, "a second");
    let cpu = threads::cpu(&gateway.server).saturating_sub(cpu);
    table.row(
        "CPU",
        100.0 * cpu.div_duration_f64(time),
        "% core",
        String::new(),
    );
    let memory = megabytes(gateway.server.memory_bytes());
    table.row("resident memory", memory, "MB", String::new());
    Ok(table)
}
