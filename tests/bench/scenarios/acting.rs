//! Rules that publish: the time from a press to the output, and what rules cost.

mod delay;
pub mod flood;
mod writes;

use std::io;
use std::thread::sleep;
use std::time::{Duration, Instant};

use test_support::mqtt::{Client, Hello, publish};

use super::{fresh, megabytes};
use crate::Options;
use crate::peers::gateway::Setup;
use crate::table::Table;

const WATCHDOG: &str = include_str!("../../../configs/watchdog.toml");
const PERIOD: Duration = Duration::from_millis(100);
const SENSORS: u16 = 10_000;
const BURST: u16 = 100;

/// `acting`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("acting");
    delay::add_figures(&mut table, options)?;
    writes::add_figures(&mut table, options)?;
    let (heap_without, written_without) = heap_and_writes(options, "")?;
    let (heap, written) = heap_and_writes(options, WATCHDOG)?;
    let more = megabytes(heap.saturating_sub(heap_without));
    table.figure("more heap for a watchdog over 10,000 topics", more, "MB");
    let ratio = written as f64 / written_without as f64;
    table.figure(
        "writes at 1,000 readings a second, with / without",
        ratio,
        "x",
    );
    Ok(table)
}

fn setup(config: &str) -> Setup<'_> {
    Setup {
        config,
        ..Setup::default()
    }
}

fn await_period(began: Instant, number: u32) {
    sleep((PERIOD * number).saturating_sub(began.elapsed()));
}

/// The heap after two readings of each sensor, and the bytes written for the second ones.
fn heap_and_writes(options: &Options, config: &str) -> io::Result<(u64, u64)> {
    let (gateway, _folder) = fresh(options, "acting", &setup(config))?;
    let figure = |file, name| gateway.server.figure(file, name).unwrap();
    let mut sensors = Client::connect(gateway.address, &Hello::v3("sensors"));
    let reading = |it| publish(4, &format!("plant/{it}/temp"), b"21.5", 1, false, it + 1);
    let [before, after] = [0, 1].map(|periods| {
        let began = Instant::now();
        for burst in 0..SENSORS / BURST {
            await_period(began, u32::from(burst) * periods);
            let numbers = burst * BURST..(burst + 1) * BURST;
            sensors.send(&Vec::from_iter(numbers.clone().flat_map(reading)));
            numbers.for_each(|it| assert_eq!(sensors.puback(), (it + 1, 0)));
        }
        // The outputs for new sensors must not count among the writes for healthy ones.
        let mut written = 0;
        while std::mem::replace(&mut written, figure("io", "write_bytes:")) != written {
            sleep(Duration::from_millis(1500));
        }
        written
    });
    Ok((figure("status", "RssAnon:") * 1024, after - before))
}
