//! Stores a backlog, and measures how fast it reaches Kafka.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::{NEVER_WAIT, fill};
use crate::Options;
use crate::payload::Kind;
use crate::peers::gateway;
use crate::peers::gateway::{Gateway, Setup};
use crate::peers::kafka::Kafka;

const RECORD_BYTES: usize = 200;
const DRAIN_MAX: Duration = Duration::from_secs(600);

/// The configuration of a gateway whose topics have a prefix at central. It ends in `[central]`.
pub fn config(partitions: u32, central: &str) -> String {
    format!(
        "{NEVER_WAIT}[topics]\npartitions = {partitions}\n\
         [central]\ntopic = \"{central}-{{topic}}\"\ndrain_jitter_s = 0\n"
    )
}

/// Stores a backlog at full speed while there is no central.
pub fn store(options: &Options, folder: &TempDir, config: &str, records: u64) -> io::Result<()> {
    let setup = Setup {
        config,
        ..Setup::default()
    };
    let gateway = gateway::start(options, folder, &setup)?;
    fill(&gateway, Kind::Random, RECORD_BYTES, records)?;
    gateway.server.terminate();
    Ok(())
}

/// Starts the gateway with central and takes the time from that until nothing waits.
pub fn drain(
    options: &Options,
    folder: &TempDir,
    config: &str,
    central: SocketAddr,
    records: u64,
) -> io::Result<f64> {
    let central = Some(central.to_string());
    let setup = Setup {
        config,
        central,
        ..Setup::default()
    };
    let begun = Instant::now();
    let gateway = gateway::start(options, folder, &setup)?;
    wait_drained(&gateway)?;
    Ok(records as f64 / begun.elapsed().as_secs_f64())
}

/// Asks Kafka itself: a drain that leaves records behind is not fast.
pub fn arrived(kafka: &Kafka, topic: &str, records: u64) -> io::Result<()> {
    match kafka.records(topic) {
        found if found >= records => Ok(()),
        found => Err(io::Error::other(format!(
            "{found} of {records} records arrived"
        ))),
    }
}

/// Until central has everything.
pub fn wait_drained(gateway: &Gateway) -> io::Result<()> {
    let begun = Instant::now();
    let mut last = f64::NAN;
    loop {
        let status = gateway.status()?;
        let number = |pointer| status.pointer(pointer).and_then(serde_json::Value::as_f64);
        let waiting = number("/forward/waiting").unwrap_or(f64::NAN);
        // The status may be older than the start of forwarding: nothing waits only after
        // something did.
        if waiting == 0.0 && number("/forward/forwarded").unwrap_or(0.0) > 0.0 {
            return Ok(());
        }
        if begun.elapsed() > DRAIN_MAX {
            return Err(io::Error::other(format!(
                "not drained: {waiting} wait, {last} before"
            )));
        }
        last = waiting;
        std::thread::sleep(Duration::from_millis(20));
    }
}
