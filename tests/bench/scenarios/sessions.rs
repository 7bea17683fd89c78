//! Clients that come back: connects a second, a reconnect storm with messages that wait, and a
//! start with ten thousand kept sessions. Beside Mosquitto where it has the same.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use smol::io::{AsyncReadExt, AsyncWriteExt};
use smol::net::TcpStream;

use super::connections::raise_file_limit;
use super::{fill, fresh, megabytes};
use crate::load::{self, Listeners, Load};
use crate::payload::Kind;
use crate::peers::gateway::Setup;
use crate::peers::{self, gateway, mosquitto};
use crate::table::Table;
use crate::{Options, client};

/// Clients of the storm, and messages that wait for each.
const STORM: usize = 5000;
const WAITING: usize = 100;
/// Sessions at the start.
const KEPT: usize = 10_000;
/// Clients that connect at the same time.
const AT_ONCE: usize = 100;

/// Everything waits for the clients: by default it keeps a thousand messages for each.
const MOSQUITTO: &str = "max_queued_messages 0\npersistence false\n";

/// `sessions`.
pub fn run(options: &Options) -> io::Result<Table> {
    raise_file_limit()?;
    let mut table = Table::new("sessions");
    let (gateway, _folder) = fresh(options, "sessions", &Setup::default())?;
    let ours = measure(&mut table, "edge-broker", gateway.address, options)?;
    gateway.server.terminate();
    if !options.alone {
        let peer = mosquitto::start_with(options, MOSQUITTO)?;
        let theirs = measure(&mut table, "Mosquitto", peer.address, options)?;
        drop(peer);
        for (what, ours, theirs) in [
            ("connects", ours.connects, theirs.connects),
            ("messages of the storm", ours.storm, theirs.storm),
        ] {
            let ratio = ours / theirs;
            let what = format!("{what} / Mosquitto");
            table.goal(what, (ratio, "x"), ">= 1", ratio >= 1.0);
        }
    }
    restart(&mut table, options)?;
    Ok(table)
}

struct Rates {
    connects: f64,
    storm: f64,
}

fn measure(
    table: &mut Table,
    name: &str,
    address: SocketAddr,
    options: &Options,
) -> io::Result<Rates> {
    let connects = smol::block_on(connects(address))?;
    table.row(
        format!("{name}: clients that connect and leave"),
        connects,
        "/s",
        String::new(),
    );
    let loads = [
        ("1,000 to 1", 1000, Listeners::All(1)),
        ("1 to 1,000", 1, Listeners::All(1000)),
    ];
    for (what, clients, listeners) in loads {
        let load = Load {
            clients,
            listeners,
            warm_up: Duration::ZERO,
            ..Load::full_speed(address, Kind::Json, options.seconds.min(10))
        };
        let outcome = load::run(load)?;
        // Connections of a load that is over take a moment to go.
        std::thread::sleep(Duration::from_secs(3));
        let rate = outcome.delivered as f64 / outcome.seconds;
        table.row(
            format!("{name}: {what}"),
            rate,
            "msg/s",
            outcome.latencies(),
        );
    }
    let storm = smol::block_on(storm(address))?;
    let all = (STORM * WAITING) as f64;
    let more = format!("{:.1} s in all", all / storm);
    let what = format!("{name}: {STORM} clients come back to {WAITING} messages each");
    table.row(what, storm, "msg/s", more);
    Ok(Rates { connects, storm })
}

async fn connects(address: SocketAddr) -> io::Result<f64> {
    let begun = Instant::now();
    let rounds = 50;
    let clients = (0..AT_ONCE).map(|client| {
        smol::spawn(async move {
            for round in 0..rounds {
                let id = format!("c{client}-{round}");
                let mut stream = client::connect(address, &id).await?;
                stream.write_all(&[0xe0, 0]).await?;
            }
            io::Result::Ok(())
        })
    });
    for client in clients.collect::<Vec<_>>() {
        client.await?;
    }
    Ok((AT_ONCE * rounds) as f64 / begun.elapsed().as_secs_f64())
}

fn id(number: usize) -> String {
    format!("device-{number:05}")
}

/// Messages a second that arrive when all clients come back at once.
async fn storm(address: SocketAddr) -> io::Result<f64> {
    for number in 0..STORM {
        let mut stream = client::resume(address, &id(number)).await?;
        client::subscribe(&mut stream, &format!("cmd/{number}"), 1).await?;
        stream.write_all(&[0xe0, 0]).await?;
    }
    let mut publisher = client::connect(address, "publisher").await?;
    for _ in 0..WAITING {
        // A window of a thousand, so that no broker has to wait for us.
        for window in 0..STORM / 1000 {
            let mut out = Vec::new();
            for number in 0..1000 {
                let topic = format!("cmd/{}", window * 1000 + number);
                out.extend(client::publish(&topic, &[b'x'; 100], number as u16 + 1));
            }
            publisher.write_all(&out).await?;
            publisher.read_exact(&mut [0; 4000]).await?;
        }
    }
    let begun = Instant::now();
    let clients = (0..STORM).map(|number| smol::spawn(take_all(address, number)));
    for client in clients.collect::<Vec<_>>() {
        client.await?;
    }
    Ok((STORM * WAITING) as f64 / begun.elapsed().as_secs_f64())
}

/// Comes back, and takes and acknowledges what waits.
async fn take_all(address: SocketAddr, number: usize) -> io::Result<()> {
    let mut stream: TcpStream = client::resume(address, &id(number)).await?;
    let (mut read, mut taken) = (Vec::new(), 0);
    while taken < WAITING {
        let mut bytes = [0; 8192];
        match stream.read(&mut bytes).await? {
            0 => return Err(io::Error::other("closed before all messages came")),
            count => read.extend_from_slice(&bytes[..count]),
        }
        let mut acks = Vec::new();
        read.drain(..client::acknowledge(&read, &mut acks));
        taken += acks.len() / 4;
        stream.write_all(&acks).await?;
    }
    Ok(())
}

/// A gateway with many kept sessions and a large log is killed.
fn restart(table: &mut Table, options: &Options) -> io::Result<()> {
    let folder = peers::folder(options, "restart")?;
    let running = gateway::start(options, &folder, &Setup::default())?;
    let before = running.server.memory_bytes();
    let address = running.address;
    let clients = smol::block_on(async {
        let mut clients = Vec::with_capacity(KEPT);
        for number in 0..KEPT {
            let mut stream = client::resume(address, &id(number)).await?;
            client::subscribe(&mut stream, &format!("cmd/{number}"), 1).await?;
            clients.push(stream);
        }
        io::Result::Ok(clients)
    })?;
    std::thread::sleep(Duration::from_secs(7));
    let each = (running.server.memory_bytes() - before) as f64 / KEPT as f64 / 1000.0;
    let what = format!("{KEPT} connected clients with a kept session and a subscription");
    table.goal(what, (each, "KB each"), "<= 5", each <= 5.0);
    drop(clients);
    let bytes = if options.full {
        2_000_000_000
    } else {
        200_000_000
    };
    fill(&running, Kind::Random, 256, bytes / 256)?;
    let used = running.number("/log/bytes_used");
    drop(running); // SIGKILL
    let running = gateway::start(options, &folder, &Setup::default())?;
    let ready_s = running.ready_after.as_secs_f64();
    let what = format!(
        "to the first PUBACK after kill -9, {KEPT} kept sessions, {:.0} MB of log",
        used / 1e6
    );
    table.goal(what, (ready_s, "s"), "< 2", ready_s < 2.0);
    let peak = megabytes(running.server.peak_bytes());
    table.row("peak memory of that start", peak, "MB", String::new());
    running.server.terminate();
    Ok(())
}
