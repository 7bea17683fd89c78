//! The uplinks: the price of exactly once, the MQTT bridge beside Mosquitto's, and their memory.

mod bridge;

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use test_support::relay::{Link, Relay};
use test_support::{eventually, reserved_address, tools};

use super::{NEVER_WAIT, drain, fill, megabytes};
use crate::Options;
use crate::payload::Kind;
use crate::peers::gateway::{Gateway, Setup};
use crate::peers::kafka::{self, Kafka};
use crate::peers::{self, gateway, mosquitto};
use crate::table::Table;

const ROUND_TRIP: Duration = Duration::from_millis(150);
const PARTITIONS: u32 = 4;
const GUARANTEES: [&str; 2] = ["at-least-once", "exactly-once"];
const LARGE_BYTES: usize = 2_000;
const DRAIN_MAX: Duration = Duration::from_secs(600);

/// The amounts of one run.
struct Scale {
    /// Records that drain to Kafka, and how often under each guarantee.
    records: u64,
    rounds: usize,
    /// Messages that wait for the bridge.
    messages: u32,
    /// The backlog of both uplinks while memory is measured.
    backlog_bytes: u64,
}

const FULL: Scale = Scale {
    records: 1_000_000,
    rounds: 3,
    messages: 100_000,
    backlog_bytes: 2_000_000_000,
};

const SHORT: Scale = Scale {
    records: 20_000,
    rounds: 1,
    messages: 5_000,
    backlog_bytes: 20_000_000,
};

/// `uplinks`.
pub fn run(options: &Options) -> io::Result<Table> {
    let scale = if options.full { FULL } else { SHORT };
    let mut table = Table::new("uplinks");
    bridge::run(options, &mut table, scale.messages)?;
    let kafka = kafka::start(options)?;
    // This comes first because it also warms Kafka up.
    memory(options, &mut table, &kafka, scale.backlog_bytes)?;
    guarantees(options, &mut table, &kafka, &scale)?;
    Ok(table)
}

/// A backlog that can be drained again and again.
struct Backlog<'a> {
    options: &'a Options,
    kafka: &'a Kafka,
    relay: Relay,
    folder: TempDir,
    records: u64,
}

/// The figures of one drain.
#[derive(Clone, Copy)]
struct Drained {
    records_per_s: f64,
    link_bytes: f64,
}

fn guarantees(
    options: &Options,
    table: &mut Table,
    kafka: &Kafka,
    scale: &Scale,
) -> io::Result<()> {
    let backlog = Backlog {
        options,
        kafka,
        relay: kafka.broker.relay(Link::Far(ROUND_TRIP)),
        folder: peers::folder(options, "backlog")?,
        records: scale.records,
    };
    let config = drain::config(PARTITIONS, "stored");
    drain::store(options, &backlog.folder, &config, scale.records)?;
    let near = backlog.compare(kafka.address, scale.rounds)?;
    report_rates(table, "same machine", near);
    let far = backlog.compare(backlog.relay.address, scale.rounds)?;
    report_rates(table, "150 ms", far);
    let ratio = far[1].link_bytes / far[0].link_bytes;
    let what = "bytes on the link, exactly-once / at-least-once";
    table.figure(what, ratio, "x");
    table.note(format!(
        "Kafka: {} records of 200 B in {PARTITIONS} partitions, from the start of the gateway on; \
         the median of {} drains",
        scale.records, scale.rounds
    ));
    Ok(())
}

fn report_rates(table: &mut Table, link: &str, drained: [Drained; 2]) {
    for (guarantee, one) in GUARANTEES.iter().zip(drained) {
        let bytes = (one.link_bytes > 0.0).then(|| format!("{:.0} B on the link", one.link_bytes));
        let what = format!("drain, {link}, {guarantee}");
        table.row(what, one.records_per_s, "rec/s", bytes.unwrap_or_default());
    }
    let ratio = drained[1].records_per_s / drained[0].records_per_s;
    let what = format!("drain, {link}, exactly-once / at-least-once");
    table.figure(what, ratio, "x");
}

impl Backlog<'_> {
    /// The median drain under each guarantee. They take turns, so both meet the same Kafka.
    fn compare(&self, bootstrap: SocketAddr, rounds: usize) -> io::Result<[Drained; 2]> {
        let mut all = [Vec::new(), Vec::new()];
        for round in 0..rounds {
            for (guarantee, drains) in GUARANTEES.iter().zip(&mut all) {
                let name = format!("{guarantee}-{}-{round}", bootstrap.port());
                drains.push(self.drain(&name, guarantee, bootstrap)?);
            }
        }
        Ok(all.map(|mut drains| {
            drains.sort_by(|a, b| a.records_per_s.total_cmp(&b.records_per_s));
            drains[rounds / 2]
        }))
    }

    /// Drains a copy of the backlog to a new topic.
    fn drain(&self, name: &str, guarantee: &str, bootstrap: SocketAddr) -> io::Result<Drained> {
        let (copy, topic) = (peers::folder(self.options, name)?, format!("{name}-mqtt"));
        let [from, to] = [&self.folder, &copy].map(|it| gateway::data(it.path()));
        tools::output_of("cp", &["-a", &from, &to]);
        self.kafka.broker.create_topic(&topic, PARTITIONS, &[]);
        rustix::fs::sync();
        let config = drain::config(PARTITIONS, name) + &format!("guarantee = \"{guarantee}\"\n");
        let before = self.relay.bytes();
        let records_per_s = drain::drain(self.options, &copy, &config, bootstrap, self.records)?;
        let link_bytes = (self.relay.bytes() - before) as f64;
        drain::arrived(self.kafka, &topic, self.records)?;
        Ok(Drained {
            records_per_s,
            link_bytes,
        })
    }
}

/// Memory while a backlog waits for a Kafka uplink and an MQTT uplink, and while both drain it.
fn memory(options: &Options, table: &mut Table, kafka: &Kafka, bytes: u64) -> io::Result<()> {
    let (folder, count) = (peers::folder(options, "two")?, bytes / LARGE_BYTES as u64);
    let nowhere = two_uplinks(reserved_address(), reserved_address());
    let gateway = start(options, &folder, &nowhere)?;
    fill(&gateway, Kind::Random, LARGE_BYTES, count)?;
    let (peak, size) = (megabytes(gateway.server.peak_bytes()), megabytes(bytes));
    let what = format!("peak while {size:.0} MB are stored at full speed");
    table.row(what, peak, "MB", String::new());
    if waiting(&gateway).is_none_or(|both| both.iter().any(|waiting| *waiting < count)) {
        return Err(io::Error::other("the backlog does not wait for both"));
    }
    gateway.server.terminate();

    let upstream = mosquitto::start_with(options, "max_inflight_messages 100\n")?;
    let config = two_uplinks(kafka.address, upstream.address);
    let (begun, gateway) = (Instant::now(), start(options, &folder, &config)?);
    eventually("both uplinks drain", DRAIN_MAX, || {
        std::thread::sleep(Duration::from_millis(200));
        waiting(&gateway).filter(|both| *both == [0, 0])
    });
    let (peak, took) = (megabytes(gateway.server.peak_bytes()), begun.elapsed());
    let what = format!("peak while two uplinks drain {size:.0} MB each");
    table.figure(what, peak, "MB");
    table.row("time for that", took.as_secs_f64(), "s", String::new());
    drain::arrived(kafka, "mqtt", count)
}

fn two_uplinks(kafka: SocketAddr, mqtt: SocketAddr) -> String {
    format!(
        "{NEVER_WAIT}bytes_max = \"6GiB\"\n\
         [[uplink]]\nname = \"kafka\"\nkafka = [\"{kafka}\"]\ndrain_jitter_s = 0\n\
         [[uplink]]\nname = \"mqtt\"\nmqtt = \"mqtt://{mqtt}\"\n"
    )
}

fn start(options: &Options, folder: &TempDir, config: &str) -> io::Result<Gateway> {
    let setup = Setup {
        config,
        ..Setup::default()
    };
    gateway::start(options, folder, &setup)
}

/// The records that wait for each of two uplinks.
fn waiting(gateway: &Gateway) -> Option<[u64; 2]> {
    let status = gateway.status().ok()?;
    let of = |number: usize| status["uplinks"][number]["waiting"].as_u64();
    Some([of(0)?, of(1)?])
}
