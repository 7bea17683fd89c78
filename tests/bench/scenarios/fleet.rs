//! A fleet on paid links: the speed and the savings of rules, commands, and `fleet`.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use kafka_wire::{Compression, Record};
use test_support::clock::wall_ms;
use test_support::commands::command;
use test_support::mqtt::{Client, Hello};
use test_support::raw_kafka::{self, topics::batch_of};
use test_support::relay::Link;
use test_support::wait_until;

use super::{fresh, megabytes};
use crate::Options;
use crate::load::{self, Load, Until};
use crate::payload::Kind;
use crate::peers::gateway::{self, Gateway, Setup};
use crate::peers::kafka;
use crate::table::Table;

const TIMEOUT: Duration = Duration::from_secs(300);
const MONTH_S: f64 = 30.0 * 86_400.0;

const BACKLOG: u64 = 1_000_000;
const RULES: [(&str, &str); 2] = [
    (
        "deadband",
        "deadband = { 'payload.temperature_c' = 2.0, 'payload.state' = 0 }",
    ),
    (
        "window",
        "window_s = 60\nselect = 'count(*) AS n, avg(payload.temperature_c) AS t, \
         max(payload.speed_rpm) AS rpm'",
    ),
];

/// `rules`: each works through a backlog, with nothing else to do.
pub fn rules(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("rules");
    let (filler, folder) = fresh(options, "rules", &Setup::default())?;
    let load = Load::full_speed(filler.address, Kind::Json, options.seconds);
    load::run(Load {
        until: Until::Count(BACKLOG),
        ..load
    })?;
    filler.server.terminate();
    let mut config = String::new();
    for (at, (name, keys)) in RULES.into_iter().enumerate() {
        config += &format!(
            "[[rule]]\nname = '{name}'\nfrom = 'mqtt'\nto = '{name}'\nstart = 'oldest'\n{keys}\n"
        );
        let gateway = gateway::start(
            options,
            &folder,
            &Setup {
                config: &config,
                ..Setup::default()
            },
        )?;
        let read = || gateway.number(&format!("/rules/{at}/read"));
        wait_until("the rule is through", TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(250));
            read() >= BACKLOG as f64
        });
        let rate = read() / gateway.server.cpu().as_secs_f64();
        table.figure(name, rate, "msg/s");
        table.row(
            format!("{name}: memory"),
            megabytes(gateway.server.peak_bytes()),
            "MB",
            String::new(),
        );
        gateway.server.terminate();
    }
    table.note("JSON of 256 B; messages for each second of the whole gateway's CPU");
    Ok(table)
}

const EXAMPLE: &str = include_str!("../../../configs/paid-link.toml");
const PUMPS: usize = 20;

/// `savings`: the example in `configs/`, beside the same file without its rules.
pub fn savings(options: &Options) -> io::Result<Table> {
    let (mut table, kafka) = (Table::new("savings"), kafka::start(options)?);
    let (routes, rest) = EXAMPLE.split_once("[[rule]]").unwrap_or_default();
    let central = &rest[rest.find("[central]").unwrap_or_default()..];
    let without = routes.replace("forward = false", "") + central;
    let start = |config| {
        let central = Some(kafka.broker.address());
        fresh(
            options,
            "savings",
            &Setup {
                config,
                central,
                ..Setup::default()
            },
        )
    };
    let gateways = [start(EXAMPLE)?, start(&without)?];
    let hello = Hello::v3("pumps");
    let mut clients = (gateways.each_ref()).map(|it| Client::connect(it.0.address, &hello));
    let (seconds, started) = (if options.full { 3600 } else { 900 }, Instant::now());
    let mut pumps: Vec<_> = (0..PUMPS).map(Pump::new).collect();
    for second in 1..=seconds {
        for pump in &mut pumps {
            let payload = pump.next();
            for client in &mut clients {
                client.publish_acked(&pump.topic, payload.as_bytes());
            }
        }
        std::thread::sleep(Duration::from_secs(second).saturating_sub(started.elapsed()));
    }
    let [with, without] = gateways
        .each_ref()
        .map(|it| it.0.number("/link/month_bytes"));
    table.row("without rules", without / 1e3, "kB", String::new());
    table.row("with the example's rules", with / 1e3, "kB", String::new());
    let saved = 100.0 * (1.0 - with / without);
    table.figure("saved", saved, "%");
    table.note(format!(
        "{PUMPS} pumps, a reading a second for {seconds} s; as status counts"
    ));
    Ok(table)
}

/// A sensor with noise, whose temperature and pressure wander, and which seldom changes its state.
struct Pump {
    topic: String,
    random: fastrand::Rng,
    is_running: bool,
    temperature_c: f64,
    pressure_bar: f64,
}

impl Pump {
    fn new(number: usize) -> Pump {
        Pump {
            topic: format!("pumps/p{number}/state"),
            random: fastrand::Rng::with_seed(number as u64),
            is_running: true,
            temperature_c: 60.0,
            pressure_bar: 4.2,
        }
    }

    fn next(&mut self) -> String {
        self.is_running ^= self.random.u32(..900) == 0;
        let mut noise = |most: f64| (self.random.f64() * 2.0 - 1.0) * most;
        self.temperature_c += noise(0.2);
        self.pressure_bar += noise(0.05);
        format!(
            r#"{{"state":"{}","temperature_c":{:.2},"pressure_bar":{:.2},"flow_l_min":{:.1}}}"#,
            if self.is_running { "running" } else { "idle" },
            self.temperature_c + noise(0.1),
            self.pressure_bar + noise(0.1),
            200.0 + noise(5.0),
        )
    }
}

/// `commands`.
pub fn commands(options: &Options) -> io::Result<Table> {
    let (mut table, kafka) = (Table::new("commands"), kafka::start(options)?);
    kafka.broker.create_topic("north.commands", 1, &[]);
    let relay = kafka.broker.relay(Link::Far(Duration::from_millis(100)));
    let setup = Setup {
        config: "[site]\nname = 'north'\n[central.commands]\nallow = ['dev/+/set']\n",
        central: Some(relay.address.to_string()),
        ..Setup::default()
    };
    let (gateway, _folder) = fresh(options, "commands", &setup)?;
    let times = deliveries(raw_kafka::Client::connect(kafka.broker.door), &gateway);
    table.row(
        "p50 from central to the device",
        times[times.len() / 2],
        "ms",
        String::new(),
    );
    let p99 = times[times.len() * 99 / 100];
    table.figure("p99", p99, "ms");
    super::drain::wait_drained(&gateway)?;
    let time = Duration::from_secs(if options.full { 1500 } else { 300 });
    let (before, overhead) = (relay.bytes(), overhead_bytes(relay.address, time));
    let month_mb = |bytes: u64| bytes as f64 / time.as_secs_f64() * MONTH_S / 1e6;
    let payload = month_mb(relay.bytes() - before);
    table.row("idle, bytes of Kafka", payload, "MB/month", String::new());
    let all = payload + month_mb(overhead);
    table.figure("idle, with IP, TCP and TLS", all, "MB/month");
    table.note("a round trip of 100 ms; a TCP segment counts 74 B more, and a connection 6 kB");
    Ok(table)
}

/// The headers of IPv4 and TCP with timestamps, and the overhead of a TLS record.
const SEGMENT_BYTES: u64 = 52 + 22;

/// A TLS handshake with a chain of two certificates.
const HANDSHAKE_BYTES: u64 = 6000;

/// Watches the connections to a server for a time, and estimates what IP, TCP and TLS add to them.
fn overhead_bytes(server: SocketAddr, time: Duration) -> u64 {
    let (end, before) = (Instant::now() + time, segments(server));
    let mut all = before.clone();
    // A connection that closes takes its counts with it.
    while Instant::now() < end {
        std::thread::sleep(Duration::from_secs(1));
        all.extend(segments(server));
    }
    let segments = all.values().sum::<u64>() - before.values().sum::<u64>();
    segments * SEGMENT_BYTES + (all.len() - before.len()) as u64 * HANDSHAKE_BYTES
}

/// The local address of each connection to a server, with its segments so far in both directions.
fn segments(server: SocketAddr) -> BTreeMap<String, u64> {
    let filter = ["-tinHO", "state", "established", "dst", &server.to_string()];
    let of_socket = |line: &str| {
        let words = line.split_whitespace();
        let address = words.clone().nth(2).unwrap_or_default().to_owned();
        let counts =
            words.filter_map(|it| it.strip_prefix("segs_out:").or(it.strip_prefix("segs_in:")));
        (address, counts.flat_map(str::parse::<u64>).sum())
    };
    let sockets = test_support::tools::output_of("ss", &filter);
    sockets.lines().map(of_socket).collect()
}

/// The sorted times from Kafka's acknowledgement to the device, for commands at random moments.
fn deliveries(mut central: raw_kafka::Client, gateway: &Gateway) -> Vec<f64> {
    let mut device = Client::connect(gateway.address, &Hello::v5("press1"));
    device.subscribe(&[("dev/press1/set", 1)]);
    let deliver = |_| {
        std::thread::sleep(Duration::from_millis(fastrand::u64(..100)));
        central
            .produce("north.commands", &command("dev/press1/set", "1", 0, &[]))
            .unwrap();
        let acknowledged = Instant::now();
        device.receive();
        acknowledged.elapsed().as_secs_f64() * 1000.0
    };
    // The first ones wait for the connection.
    let mut times: Vec<f64> = (0..310).map(deliver).skip(10).collect();
    times.sort_by(f64::total_cmp);
    times
}

/// `fleet`: as many records as two segments of the status topic hold, from 1,000 gateways.
pub fn fleet(options: &Options) -> io::Result<Table> {
    let (mut table, kafka) = (Table::new("fleet"), kafka::start(options)?);
    let central = Some(kafka.broker.address());
    let (gateway, _folder) = fresh(
        options,
        "fleet",
        &Setup {
            central,
            ..Setup::default()
        },
    )?;
    wait_until("the topic", TIMEOUT, || {
        kafka.broker.topics().contains(&"edge-status".to_owned())
    });
    let own = test_support::eventually("a record", TIMEOUT, || {
        kafka.broker.read("edge-status").pop()
    });
    drop(gateway);
    let mut client = raw_kafka::Client::connect(kafka.broker.door);
    for number in 0..24_000 {
        let name = format!("site-{}", number % 1000);
        let value = own
            .payload
            .replace(own.key.as_deref().unwrap_or_default(), &name);
        let (key, value) = (Some(name.into()), Some(value.into()));
        let record = Record {
            timestamp_ms: wall_ms(),
            key,
            value,
            headers: Vec::new(),
        };
        client
            .produce("edge-status", &batch_of(Compression::None, &[record]))
            .unwrap();
    }
    let started = Instant::now();
    let listed = Command::new(&options.program)
        .args(["fleet", "--central", &kafka.broker.address()])
        .output()?;
    let seconds = started.elapsed().as_secs_f64();
    assert!(listed.stdout.starts_with(b"1 001 gateways"), "{listed:?}");
    table.figure("1,000 gateways, 24,000 records", seconds, "s");
    Ok(table)
}
