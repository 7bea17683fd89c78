//! The archive and the HTTP uplink: a backlog that drains, and a consumer that reads it back.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use test_support::http_server::{Response, serve};
use test_support::influx::Influx;
use test_support::raw_kafka::Client;
use test_support::raw_kafka::topics::offset_at;
use test_support::s3::S3;
use test_support::{reserved_address, tools, wait_until};

use super::{NEVER_WAIT, fill, megabytes};
use crate::Options;
use crate::payload::Kind;
use crate::peers;
use crate::peers::gateway::{self, Gateway, Setup};
use crate::table::Table;

const RECORD_BYTES: usize = 256;
const EARLIEST_LOCAL: i64 = -4;
const TIME: Duration = Duration::from_secs(120);
/// The message that shows that a gateway is ready is not part of the backlog.
const PROBES: &str = "[[route]]\nfilter = 'bench/first'\ntopic = 'first'\nforward = false\n";
const CLIENTS: usize = 20;

/// Records that were stored while the gateway had no uplink.
struct Backlog<'a> {
    options: &'a Options,
    folder: TempDir,
    records: u64,
    kafka: SocketAddr,
}

/// The costs of a job to the gateway.
struct Cost {
    records_per_cpu_s: f64,
    records_per_s: f64,
    more_mb: f64,
}

/// `archive`.
pub fn archive(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("archive");
    let records = if options.full { 8_000_000 } else { 400_000 };
    for partitions in [1, 1000] {
        let (server, backlog) = (S3::start(), Backlog::store(options, records, partitions)?);
        let keys = server.keys_at(server.address) + "serve_reads = true";
        let (gateway, written) = backlog.drain("lake", &keys)?;
        let stored = gateway.number("/uplinks/0/link/sent_bytes") / records as f64;
        table.row(
            format!("{partitions} partitions: on the link"),
            stored,
            "B/rec",
            String::new(),
        );
        let read = backlog.read_back(gateway, &keys)?;
        for (job, cost) in [("written", written), ("read", read)] {
            let what = |figure| format!("{partitions} partitions, {job}: {figure}");
            table.figure(what("for each CPU second"), cost.records_per_cpu_s, "rec");
            table.row(what("rate"), cost.records_per_s, "rec/s", String::new());
            table.figure(what("more memory"), cost.more_mb, "MB");
        }
    }
    table.note(format!(
        "{records} records of {RECORD_BYTES} B JSON, MinIO and kcat on this machine"
    ));
    Ok(table)
}

/// `influx`.
pub fn influx(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("influx");
    let records = if options.full { 8_000_000 } else { 400_000 };
    let backlog = Backlog::store(options, records, 1)?;
    let (records, requests) = (backlog.records, backlog.capture()?);
    let influx = Influx::start();
    let began = Instant::now();
    let mut curl = Influx::curl();
    tools::stdout_of(curl.arg("-K").arg(requests(&influx.url("write?db=raw"))?));
    let theirs = records as f64 / began.elapsed().as_secs_f64();
    drop(influx);

    let influx = Influx::start();
    let (_, ours) = backlog.drain("history", &Influx::keys_at(influx.address))?;
    assert_eq!(influx.count("mqtt", "temperature_c"), records);
    table.row("curl, the same requests", theirs, "rec/s", String::new());
    table.row("edge-broker", ours.records_per_s, "rec/s", String::new());
    table.figure("edge-broker / curl", ours.records_per_s / theirs, "x");
    table.row(
        "for each CPU second",
        ours.records_per_cpu_s,
        "rec",
        String::new(),
    );
    table.figure("more memory", ours.more_mb, "MB");
    table.note(format!(
        "{records} records of {RECORD_BYTES} B JSON, InfluxDB on this machine"
    ));
    Ok(table)
}

impl<'a> Backlog<'a> {
    fn store(options: &'a Options, records: u64, partitions: u32) -> io::Result<Backlog<'a>> {
        let mut backlog = Backlog {
            options,
            folder: peers::folder(options, "backlog")?,
            records,
            kafka: reserved_address(),
        };
        let gateway = backlog.start("")?;
        backlog.command(&format!("topic set mqtt partitions={partitions}"));
        match partitions {
            1 => {
                fill(&gateway, Kind::Json, RECORD_BYTES, records)?;
                // The last windows of the clients exceed the count.
                std::thread::sleep(Duration::from_secs(1));
                let (end, _) = Client::connect(backlog.kafka).listed(&offset_at("mqtt", -1));
                backlog.records = end as u64;
            }
            _ => backlog.spread()?,
        }
        gateway.server.terminate();
        Ok(backlog)
    }

    /// Each MQTT topic has one partition, so a Kafka producer fills many.
    fn spread(&self) -> io::Result<()> {
        let mut kcat = self.kcat("-P -K| -X linger.ms=500 -X queue.buffering.max.messages=200000");
        let mut kcat = kcat.stdin(std::process::Stdio::piped()).spawn()?;
        let mut lines = io::BufWriter::new(kcat.stdin.take().expect("a pipe"));
        let machine = |number| crate::payload::Machine::new(Kind::Json, RECORD_BYTES, number);
        let mut machines = Vec::from_iter((0..CLIENTS as u64).map(machine));
        for number in 0..self.records as usize {
            write!(lines, "{number}|")?;
            lines.write_all(&machines[number % CLIENTS].next())?;
            writeln!(lines)?;
        }
        drop(lines);
        kcat.wait().map(|status| assert!(status.success()))
    }

    fn start(&self, config: &str) -> io::Result<Gateway> {
        let setup = Setup {
            config: &format!("{NEVER_WAIT}bytes_max = '8GiB'\n{PROBES}{config}"),
            kafka: Some(self.kafka),
            ..Setup::default()
        };
        gateway::start(self.options, &self.folder, &setup)
    }

    fn command(&self, line: &str) {
        let data = gateway::data(self.folder.path());
        let mut program = Command::new(&self.options.program);
        tools::stdout_of(program.args(line.split(' ')).args(["--data", &data]));
    }

    fn kcat(&self, args: &str) -> Command {
        let mut kcat = Command::new("kcat");
        kcat.args(["-t", "mqtt", "-b", &self.kafka.to_string()])
            .args(args.split(' '));
        kcat
    }

    /// The memory is counted from that of the same gateway without an uplink.
    fn drain(&self, name: &str, keys: &str) -> io::Result<(Gateway, Cost)> {
        let idle = self.start("")?;
        let (before, began) = (
            (idle.server.cpu(), idle.server.memory_bytes()),
            Instant::now(),
        );
        idle.server.terminate();
        let gateway = self.start(&section(name, keys))?;
        self.command(&format!("uplink flush {name}"));
        let cost = self.cost(&gateway, before, began);
        Ok((gateway, cost))
    }

    fn read_back(&self, gateway: Gateway, keys: &str) -> io::Result<Cost> {
        let mut kafka = Client::connect(self.kafka);
        self.command("topic set mqtt retention.ms=1000");
        wait_until("the log has dropped the records", TIME, || {
            let [start, end] =
                [EARLIEST_LOCAL, -1].map(|it| kafka.listed(&offset_at("mqtt", it)).0);
            start == end
        });
        gateway.server.terminate();
        let gateway = self.start(&section("lake", keys))?;
        let (before, began) = (
            (gateway.server.cpu(), gateway.server.memory_bytes()),
            Instant::now(),
        );
        let read = tools::stdout_of(&mut self.kcat("-C -o beginning -e -q -f ."));
        assert_eq!(read.len() as u64, self.records);
        Ok(self.cost(&gateway, before, began))
    }

    fn cost(&self, gateway: &Gateway, (cpu, memory): (Duration, u64), began: Instant) -> Cost {
        Cost {
            records_per_cpu_s: self.records as f64 / (gateway.server.cpu() - cpu).as_secs_f64(),
            records_per_s: self.records as f64 / began.elapsed().as_secs_f64(),
            more_mb: megabytes(gateway.server.peak_bytes().saturating_sub(memory)),
        }
    }

    /// Keeps the uplink's requests as files. The result writes a list of them for curl.
    fn capture(&self) -> io::Result<impl Fn(&str) -> io::Result<std::path::PathBuf>> {
        let (folder, files) = (
            self.folder.path().to_owned(),
            Arc::new(Mutex::new(Vec::new())),
        );
        let kept = files.clone();
        let address = serve(move |request| {
            let mut files = kept.lock().expect("no thread has panicked");
            let file = folder.join(format!("{}.gz", files.len()));
            std::fs::write(&file, request.body).expect("room for the requests");
            files.push(format!("data-binary = \"@{}\"\n", file.display()));
            Response::of(204)
        });
        self.drain("capture", &Influx::keys_at(address))?
            .0
            .server
            .terminate();
        Ok(move |url: &str| {
            let rest = format!("header = \"Content-Encoding: gzip\"\nfail\nurl = {url:?}\n");
            let files = files.lock().expect("no thread has panicked");
            let list = self.folder.path().join("requests");
            let text = files.join(&format!("{rest}next\n")) + &rest;
            std::fs::write(&list, text).map(|()| list)
        })
    }
}

fn section(name: &str, keys: &str) -> String {
    format!("[[uplink]]\nname = '{name}'\nstart = 'oldest'\n{keys}")
}
