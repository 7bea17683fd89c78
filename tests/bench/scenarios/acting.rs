//! Rules that publish: the time from a reading to the output, and the price of a watchdog.

use std::io;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use test_support::mqtt::{Client, Hello, publish};

use super::{fresh, megabytes};
use crate::Options;
use crate::peers::gateway::Setup;
use crate::table::Table;

const RENAME: &str =
    "[[rule]]\nname = 'r'\nfrom = 'mqtt'\npublish = \"'out'\"\nwhere = \"topic = 'in'\"\n";
const WATCHDOG: &str = include_str!("../../../configs/watchdog.toml");
const PERIOD: Duration = Duration::from_millis(100);
const READINGS: u32 = 60;
const SENSORS: u16 = 10_000;
const BURST: u16 = 100;

/// `acting`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("acting");
    for qos in [1, 0] {
        let what = format!("QoS {qos} reading to output, 10 a second, p50");
        table.figure(what, median_ms(options, qos)?, "ms");
    }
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

fn median_ms(options: &Options, qos: u8) -> io::Result<f64> {
    let (gateway, _folder) = fresh(options, "acting", &setup(RENAME))?;
    let connect = |id| Client::connect(gateway.address, &Hello::v3(id));
    let (mut sensor, mut plug) = (connect("sensor"), connect("plug"));
    plug.subscribe(&[("out", 1)]);
    let began = Instant::now();
    let latency = move |number| {
        plug.receive();
        began.elapsed() - PERIOD * number
    };
    let receiver = thread::spawn(|| Vec::from_iter((0..READINGS).map(latency)));
    for number in 0..READINGS {
        await_period(began, number);
        sensor.publish("in", b"21.5", qos, false);
    }
    let mut latencies = receiver.join().unwrap();
    latencies.sort();
    Ok(latencies[latencies.len() / 2].as_secs_f64() * 1e3)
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
