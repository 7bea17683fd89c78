//! The measurements: one file per line of the list of figures.

mod acting;
mod bill;
mod brokers;
mod button;
mod chart;
mod connections;
mod devices;
mod drain;
mod firmware;
mod fleet;
mod growth;
mod history;
mod idle;
mod import;
mod instructions;
mod kafka_door;
mod large;
mod latency;
mod light;
mod lone;
mod memory;
mod pictures;
mod presence;
mod qos0;
mod quotas;
mod returning;
mod sinks;
mod site;
mod site_killed;
mod site_slow;
mod slow_card;
mod start;
mod untraced;
mod uplinks;

use std::io;
use std::time::Duration;

use tempfile::TempDir;
use test_support::loop_device::LoopDevice;

use crate::Options;
use crate::load::{Load, Until};
use crate::payload::Kind;
use crate::peers::gateway::{Gateway, Setup};
use crate::peers::{self, gateway};
use crate::table::Table;

/// One named measurement.
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    /// A line about what it shows.
    pub about: &'static str,
    /// Runs it.
    pub run: fn(&Options) -> io::Result<Table>,
}

/// All of them, in the order they run in.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "brokers",
        about: "publish, 10 to 10, 1 to 50 and CPU a message, beside rumqttd, Mosquitto and NATS",
        run: brokers::run,
    },
    Scenario {
        name: "light",
        about: "10, 100 and 1 000 clients that wait for each PUBACK, beside Mosquitto and NATS",
        run: light::run,
    },
    Scenario {
        name: "large",
        about: "the CPU for JSON and pictures of 4 to 500 kB to subscribers, beside Mosquitto",
        run: large::run,
    },
    Scenario {
        name: "returning",
        about: "the CPU for the connect of a persistent client, beside Mosquitto",
        run: returning::run,
    },
    Scenario {
        name: "button",
        about: "the time of a press at QoS 0 to a bridge, a Kafka consumer and a reader of history",
        run: button::run,
    },
    Scenario {
        name: "import",
        about: "the CPU for export and import messages, beside kcat",
        run: import::run,
    },
    Scenario {
        name: "instructions",
        about: "instructions for a lone message by callgrind, beside Mosquitto",
        run: instructions::run,
    },
    Scenario {
        name: "one-client",
        about: "one client that waits for each PUBACK, on a loop device, beside Mosquitto",
        run: lone::one_client,
    },
    Scenario {
        name: "lone",
        about: "bytes and flushes at a loop device for 1 to 1 000 msg/s, and writes a day",
        run: lone::wear,
    },
    Scenario {
        name: "outage",
        about: "log space and heap for lone messages, and days of outage for each GB",
        run: lone::outage,
    },
    Scenario {
        name: "idle",
        about: "switches of threads, CPU and memory of a gateway without clients",
        run: idle::run,
    },
    Scenario {
        name: "untraced",
        about: "resident memory after work that the link order of the packages was not made from",
        run: untraced::run,
    },
    Scenario {
        name: "slow-card",
        about: "the same with every sync 10 ms slower, beside NATS",
        run: slow_card::run,
    },
    Scenario {
        name: "qos0",
        about: "QoS 0 end to end while every sync takes 500 ms; syncs at 20 msg/s of QoS 0",
        run: qos0::run,
    },
    Scenario {
        name: "latency",
        about: "acks at 2 000 msg/s over 10 clients, beside one bare fdatasync of this disk",
        run: latency::run,
    },
    Scenario {
        name: "kafka-rates",
        about: "only a producer and a consumer of 16 partitions, in turn with a warm Apache Kafka",
        run: kafka_door::rates,
    },
    Scenario {
        name: "kafka",
        about: "Kafka's tools against the Kafka door, beside Apache Kafka with and without flush",
        run: kafka_door::plain,
    },
    Scenario {
        name: "kafka-slow",
        about: "the same with every sync 10 ms slower",
        run: kafka_door::slow_card,
    },
    Scenario {
        name: "uplinks",
        about: "exactly once beside at least once, the MQTT bridge beside Mosquitto's, and memory",
        run: uplinks::run,
    },
    Scenario {
        name: "archive",
        about: "a backlog to MinIO and back to a consumer: CPU and memory, 1 and 1 000 partitions",
        run: sinks::archive,
    },
    Scenario {
        name: "influx",
        about: "a backlog to InfluxDB, beside curl with the same requests",
        run: sinks::influx,
    },
    Scenario {
        name: "memory",
        about: "resident memory idle, under load, with a backlog, and while it drains",
        run: memory::run,
    },
    Scenario {
        name: "burst",
        about: "the heap before a flood of 600 000 messages, at its end, and two minutes later",
        run: memory::burst,
    },
    Scenario {
        name: "pictures",
        about: "the writes for unstored pictures, and the heap for stored ones of 1.9 MB",
        run: pictures::run,
    },
    Scenario {
        name: "firmware",
        about: "peak memory for a firmware of 4 MB to 50 slow devices, beside Mosquitto",
        run: firmware::run,
    },
    Scenario {
        name: "acting",
        about: "the time from a press to a rule's output, and the writes and memory of rules",
        run: acting::run,
    },
    Scenario {
        name: "rule-flood",
        about: "the CPU that 1 to 50 rules add to a flood",
        run: acting::flood::run,
    },
    Scenario {
        name: "connections",
        about: "resident memory with ten thousand connections, half open to busy",
        run: connections::run,
    },
    Scenario {
        name: "rules",
        about: "messages a second through a deadband and through a window",
        run: fleet::rules,
    },
    Scenario {
        name: "savings",
        about: "the bytes on the link with the rules of configs/paid-link.toml, and without",
        run: fleet::savings,
    },
    Scenario {
        name: "commands",
        about: "the time of a command from central to a device, and the bytes of an idle link",
        run: fleet::commands,
    },
    Scenario {
        name: "bill",
        about: "IP bytes a month of idle and refused sites, and behind a NAT, beside their count",
        run: bill::run,
    },
    Scenario {
        name: "fleet",
        about: "the time that fleet takes for 1 000 gateways",
        run: fleet::fleet,
    },
    Scenario {
        name: "chart",
        about: "the dashboard's chart of one MQTT topic among a week's million messages",
        run: chart::run,
    },
    Scenario {
        name: "history",
        about: "the CPU to read a log with a commit for each message, beside NATS and Mosquitto",
        run: history::run,
    },
    Scenario {
        name: "topics",
        about: "the CPU for a search and a drain of such a log with 100 topics, and with one",
        run: history::topics::run,
    },
    Scenario {
        name: "presence",
        about: "the CPU for 5 000 clients that return together, with presence and without",
        run: presence::run,
    },
    Scenario {
        name: "quotas",
        about: "the rate of a user with a quota, and the p99 of another one while it floods",
        run: quotas::run,
    },
    Scenario {
        name: "growth",
        about: "the CPU for one job among few and among ten times as many things of each kind",
        run: growth::run,
    },
    Scenario {
        name: "filters",
        about: "the same for a new filter that is followed by a publish",
        run: growth::filters,
    },
    Scenario {
        name: "compaction",
        about: "the same for compacting a key",
        run: growth::compaction::run,
    },
    Scenario {
        name: "devices",
        about: "ten thousand devices with firmware-client, a message a second of each, beside MQTT",
        run: devices::run,
    },
    Scenario {
        name: "start",
        about: "start to the first PUBACK after kill -9 with a large log",
        run: start::run,
    },
    Scenario {
        name: "site",
        about: "a pair and three gateways: speed beside NATS with three replicas, idle, a copy",
        run: site::run,
    },
    Scenario {
        name: "site-killed",
        about: "the gateway that leads dies: the first PUBACK at another one",
        run: site_killed::run,
    },
    Scenario {
        name: "site-slow",
        about: "delivery in a pair at 20 msg/s while every sync takes 150 ms longer",
        run: site_slow::run,
    },
];

/// No budget, no wait: for figures of the path itself.
const NEVER_WAIT: &str = "[storage]\nwear_gb_per_day = 0\n";

/// As on an SD card, whatever disk this is.
const CARD: &str = "[storage]\nwear_gb_per_day = 20\n";

/// As fast as it goes until so many messages are stored.
fn fill(gateway: &Gateway, kind: Kind, bytes: usize, count: u64) -> io::Result<f64> {
    let load = Load {
        bytes,
        warm_up: Duration::ZERO,
        until: Until::Count(count),
        ..Load::full_speed(gateway.address, kind, 0)
    };
    Ok(crate::load::run(load)?.rate())
}

/// A gateway on a fresh folder.
fn fresh(options: &Options, name: &str, setup: &Setup<'_>) -> io::Result<(Gateway, TempDir)> {
    let folder = peers::folder(options, name)?;
    let gateway = gateway::start(options, &folder, setup)?;
    Ok((gateway, folder))
}

/// A gateway that is alone on a default ext4, whose device counts its writes. It needs root.
fn on_loop_device(options: &Options, setup: &Setup<'_>) -> io::Result<(LoopDevice, Gateway)> {
    let disk = LoopDevice::mount(peers::folder(options, "loop")?)?;
    let mut folder = TempDir::new_in(&disk.at)?;
    folder.disable_cleanup(true);
    let gateway = gateway::start(options, &folder, setup)?;
    // Otherwise the kernel writes the new folders back half a minute later, while we count.
    rustix::fs::syncfs(std::fs::File::open(&disk.at)?)?;
    Ok((disk, gateway))
}

/// A paced load of `bytes` at `rate` over `clients`.
fn paced(gateway: &Gateway, clients: usize, rate: f64, bytes: usize, seconds: u64) -> Load {
    Load {
        clients,
        bytes,
        rate: Some(rate),
        warm_up: Duration::from_secs(2),
        ..Load::full_speed(gateway.address, Kind::Json, seconds)
    }
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}
