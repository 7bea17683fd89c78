//! The Kafka door beside Apache Kafka, both loaded by Kafka's own tools.
//!
//! Kafka is measured twice in one process: with its defaults, by which it acknowledges from
//! memory, and with topics that have `flush.messages=1`. The gateway always syncs first.
//! Kafka is warmed up before it is measured, because a JVM starts out slow.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kafka_wire::Compression;
use kafka_wire::protocol::{DeleteTopicsRequest, PartitionProduceData};

use super::{fresh, megabytes};
use crate::Options;
use crate::peers::gateway::Setup;
use crate::peers::kafka;
use crate::peers::kafka_tools::Tools;
use crate::syncs::Syncs;
use crate::table::Table;
use test_support::process::Process;
use test_support::raw_kafka::topics::{batch_of, fetching, offset_at, producing, record};
use test_support::raw_kafka::{Client, TIMEOUT, text};

/// One load of `kafka-producer-perf-test`.
struct Load {
    name: &'static str,
    bytes: usize,
    partitions: i32,
    properties: &'static [&'static str],
}

const fn batched(name: &'static str, bytes: usize, partitions: i32) -> Load {
    Load {
        name,
        bytes,
        partitions,
        properties: &[],
    }
}

const LOADS: [Load; 5] = [
    batched("200 B, 1 partition", 200, 1),
    batched("200 B, 16 partitions", 200, 16),
    batched("200 B, 256 partitions", 200, 256),
    batched("1 KB, 16 partitions", 1000, 16),
    Load {
        properties: &["batch.size=1", "linger.ms=0"],
        ..batched("one record a batch, 16 partitions", 200, 16)
    },
];

const IDLE_CONSUMERS: usize = 200;

/// `kafka`.
pub fn plain(options: &Options) -> io::Result<Table> {
    compare(Table::new("kafka"), options, &Syncs::Plain)
}

/// `kafka-slow`.
pub fn slow_card(options: &Options) -> io::Result<Table> {
    let syncs = Syncs::Slowed(Duration::from_millis(10));
    compare(Table::new("kafka-slow"), options, &syncs)
}

/// `kafka-rates`. Both servers stay for all runs, so Kafka is warmed up only once.
pub fn rates(options: &Options) -> io::Result<Table> {
    let address = test_support::reserved_address();
    let setup = Setup {
        kafka: Some(address),
        ..Setup::default()
    };
    let _gateway = fresh(options, "kafka-door", &setup)?;
    let other_address = test_support::reserved_address();
    let other_setup = Setup {
        kafka: Some(other_address),
        ..Setup::default()
    };
    let start_other = |other| fresh(&other, "kafka-door", &other_setup);
    let other = options.of_earlier_build().map(start_other).transpose()?;
    let measure = |table: &mut Table, name, address| -> io::Result<[f64; 2]> {
        let run = Run::new(name, address, options, &Syncs::Plain)?;
        Ok([run.produce_one(table, &LOADS[1])?, run.consume(table)?])
    };
    let peer = (!options.alone)
        .then(|| kafka::start(options))
        .transpose()?;
    if let Some(peer) = &peer {
        peer.warm_up()?;
        let run = Run::new("warming Kafka up", peer.address, options, &Syncs::Plain)?;
        run.consume(&mut Table::new("rehearsal"))?;
    }
    Table::medians(options.runs, || {
        let mut table = Table::new("kafka-rates");
        let ours = measure(&mut table, "edge-broker", address)?;
        let others = [
            other.as_ref().map(|_| ("the other build", other_address)),
            peer.as_ref().map(|peer| ("Kafka", peer.address)),
        ];
        for (name, address) in others.into_iter().flatten() {
            let theirs = measure(&mut table, name, address)?;
            table.figure(format!("producer / {name}"), ours[0] / theirs[0], "x");
            table.figure(format!("consumer / {name}"), ours[1] / theirs[1], "x");
        }
        Ok(table)
    })
}

/// The figures of one server that are compared.
struct Figures {
    produced: Vec<f64>,
    /// None where syncs are slow: they do not concern a reader.
    consumed: Option<f64>,
    memory_mb: f64,
    start_s: f64,
}

fn compare(mut table: Table, options: &Options, syncs: &Syncs) -> io::Result<Table> {
    let address = test_support::reserved_address();
    let setup = Setup {
        kafka: Some(address),
        syncs: syncs.clone(),
        ..Setup::default()
    };
    let (gateway, folder) = fresh(options, "kafka-door", &setup)?;
    let run = Run::new("edge-broker", address, options, syncs)?;
    run.at_rest(&mut table, &gateway.server, gateway.ready_after);
    let ours = run.all(&mut table, &gateway.server, gateway.ready_after)?;
    drop((gateway, folder));
    if options.alone {
        return Ok(table);
    }
    let peer = kafka::start_with(options, syncs)?;
    let run = Run::new("Kafka", peer.address, options, syncs)?;
    run.at_rest(&mut table, &peer.server, peer.ready_after);
    peer.warm_up()?;
    run.rehearse()?;
    let theirs = run.all(&mut table, &peer.server, peer.ready_after)?;
    let run = Run {
        name: "Kafka, flushed",
        configs: &[("flush.messages", "1")],
        ..run
    };
    let flushed = run.produce(&mut table)?;
    run.latency(&mut table, "end to end")?;
    ratios(&mut table, &ours, &theirs, &flushed);
    table.note("a start ends with the first PUBACK of the gateway, and Kafka's first answer");
    Ok(table)
}

fn ratios(table: &mut Table, ours: &Figures, theirs: &Figures, flushed: &[f64]) {
    for (at, load) in LOADS.iter().enumerate() {
        let (name, rate) = (load.name, ours.produced[at]);
        let ratio = rate / theirs.produced[at];
        table.figure(format!("{name} / Kafka"), ratio, "x");
        table.figure(format!("{name} / Kafka, flushed"), rate / flushed[at], "x");
    }
    if let Some((ours, theirs)) = ours.consumed.zip(theirs.consumed) {
        table.figure("consumer / Kafka", ours / theirs, "x");
    }
    table.figure(
        "Kafka's memory / ours",
        theirs.memory_mb / ours.memory_mb,
        "x",
    );
    table.figure("Kafka's start / ours", theirs.start_s / ours.start_s, "x");
}

/// The loads on one server, with one configuration of its topics.
struct Run {
    name: &'static str,
    address: SocketAddr,
    configs: &'static [(&'static str, &'static str)],
    tools: Tools,
    seconds: u64,
    is_slow: bool,
}

impl Run {
    fn new(
        name: &'static str,
        address: SocketAddr,
        options: &Options,
        syncs: &Syncs,
    ) -> io::Result<Run> {
        Ok(Run {
            name,
            address,
            configs: &[],
            tools: Tools::at(options, address)?,
            seconds: options.seconds,
            is_slow: *syncs != Syncs::Plain,
        })
    }

    fn at_rest(&self, table: &mut Table, server: &Process, start: Duration) {
        self.row(table, "start", start.as_secs_f64(), "s");
        self.row(
            table,
            "memory at rest",
            megabytes(server.memory_bytes()),
            "MB",
        );
    }

    /// Runs every load once without keeping its figure, which warms up the paths for small batches
    /// and for consumers as well.
    fn rehearse(&self) -> io::Result<()> {
        eprintln!("   rehearsing every load; these figures are discarded");
        let mut discarded = Table::new("rehearsal");
        self.produce(&mut discarded)?;
        if !self.is_slow {
            self.consume(&mut discarded)?;
        }
        self.latency(&mut discarded, "end to end")?;
        eprintln!("   measuring");
        Ok(())
    }

    fn all(&self, table: &mut Table, server: &Process, start: Duration) -> io::Result<Figures> {
        let produced = self.produce(table)?;
        let consumed = (!self.is_slow).then(|| self.consume(table)).transpose()?;
        self.latency(table, "end to end")?;
        self.beside_idle_consumers(table, server)?;
        let memory_mb = megabytes(server.peak_bytes());
        self.row(table, "memory at most", memory_mb, "MB");
        Ok(Figures {
            produced,
            consumed,
            memory_mb,
            start_s: start.as_secs_f64(),
        })
    }

    fn produce(&self, table: &mut Table) -> io::Result<Vec<f64>> {
        LOADS
            .iter()
            .map(|load| self.produce_one(table, load))
            .collect()
    }

    fn produce_one(&self, table: &mut Table, load: &Load) -> io::Result<f64> {
        let time = Duration::from_secs(self.seconds);
        let rate = self.with_topic("load", load.partitions, |topic| {
            self.tools.produce(topic, load.bytes, load.properties, time)
        })?;
        self.row(table, load.name, rate, "records/s");
        Ok(rate)
    }

    /// Both servers get the same records, in batches of 16 KB as the Java producer makes them.
    fn consume(&self, table: &mut Table) -> io::Result<f64> {
        let random = || {
            record(
                (0..200)
                    .map(|_| fastrand::u8(b'A'..=b'Z'))
                    .collect::<Vec<u8>>(),
            )
        };
        let batch = batch_of(
            Compression::None,
            &std::array::from_fn::<_, 75, _>(|_| random()),
        );
        let requests = self.seconds * 300;
        let rate = self.with_topic("consumed", 16, |topic| {
            let mut request = producing(topic, batch.into_bytes());
            let first = request.topic_data[0].partition_data.remove(0);
            let of = |index| PartitionProduceData {
                index,
                ..first.clone()
            };
            request.topic_data[0].partition_data.extend((0..16).map(of));
            let mut client = Client::connect(self.address);
            for _ in 0..requests {
                client
                    .produced(&request)
                    .map_err(|code| io::Error::other(code.to_string()))?;
            }
            self.tools.consume(topic, requests * 16 * 75)
        })?;
        self.row(table, "consumer, 200 B, 16 partitions", rate, "records/s");
        Ok(rate)
    }

    fn latency(&self, table: &mut Table, what: &str) -> io::Result<()> {
        let records = self.seconds * if self.is_slow { 25 } else { 250 };
        let latency = self.with_topic(&what.replace(' ', "-"), 1, |topic| {
            self.tools.end_to_end(topic, records)
        })?;
        let more = format!("p99 {} ms", latency.p99_ms);
        table.row(
            format!("{}: {what}", self.name),
            latency.mean_ms,
            "ms",
            more,
        );
        Ok(())
    }

    /// The consumers poll an empty topic and wait 500 ms each time, as the Java client does.
    fn beside_idle_consumers(&self, table: &mut Table, server: &Process) -> io::Result<()> {
        let is_over = AtomicBool::new(false);
        let poll = |topic: &str| {
            let mut client = Client::connect(self.address);
            while !is_over.load(Ordering::Relaxed) {
                assert_eq!(
                    client
                        .fetched(&fetching(topic, 0).with_max_wait_ms(500))
                        .error_code,
                    0
                );
            }
        };
        self.with_topic("idle", 1, |topic| {
            std::thread::scope(|scope| {
                (0..IDLE_CONSUMERS).for_each(|_| _ = scope.spawn(|| poll(topic)));
                std::thread::sleep(Duration::from_secs(1));
                let (before, time) = (server.cpu(), Duration::from_secs(self.seconds) / 2);
                std::thread::sleep(time);
                let percent = 100.0 * (server.cpu() - before).div_duration_f64(time);
                self.row(table, "CPU for 200 idle consumers", percent, "% core");
                let measured = self.latency(table, "end to end beside them");
                is_over.store(true, Ordering::Relaxed);
                measured
            })
        })
    }

    /// Runs `work` on a new topic. The topic is then deleted, and the disk comes to rest.
    fn with_topic<T>(
        &self,
        name: &str,
        partitions: i32,
        work: impl FnOnce(&str) -> io::Result<T>,
    ) -> io::Result<T> {
        let topic = format!("{name}-{}", fastrand::u32(..));
        let mut client = Client::connect(self.address);
        client.create(&topic, partitions, self.configs);
        // Kafka answers before its partitions are there.
        let mut ends = offset_at(&topic, -1);
        let first = ends.topics[0].partitions.remove(0);
        let of = |index| first.clone().with_partition_index(index);
        ends.topics[0].partitions.extend((0..partitions).map(of));
        let is_there = || {
            let found = &client.ask(7, &ends).topics[0].partitions;
            found.iter().all(|one| one.error_code == 0).then_some(())
        };
        test_support::eventually(&topic, 6 * TIMEOUT, is_there);
        let result = work(&topic)?;
        let delete = DeleteTopicsRequest::default().with_topic_names(vec![text(&topic)]);
        Client::connect(self.address).ask(5, &delete.with_timeout_ms(9000));
        rustix::fs::sync();
        Ok(result)
    }

    fn row(&self, table: &mut Table, what: &str, value: f64, unit: &'static str) {
        table.row(format!("{}: {what}", self.name), value, unit, String::new());
    }
}
