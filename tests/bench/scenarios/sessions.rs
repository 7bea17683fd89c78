//! Many clients: connects a second, a thousand to one and one to a thousand, and a start with ten
//! thousand kept sessions. Beside Mosquitto where it has the same.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use smol::io::AsyncWriteExt;

use super::connections::raise_file_limit;
use super::{fill, fresh, megabytes};
use crate::load::{self, Listeners, Load};
use crate::payload::Kind;
use crate::peers::gateway::Setup;
use crate::peers::{self, gateway, mosquitto};
use crate::table::Table;
use crate::{Options, client};

/// Sessions at the start.
const KEPT: usize = 10_000;
/// Clients that connect at the same time.
const AT_ONCE: usize = 100;

/// Everything waits for the clients: by default it keeps a thousand messages for each.
pub(super) const MOSQUITTO: &str = "max_queued_messages 0\npersistence false\n";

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
        let ratio = ours / theirs;
        table.goal("connects / Mosquitto", (ratio, "x"), ">= 1", ratio >= 1.0);
    }
    restart(&mut table, options)?;
    Ok(table)
}

/// Returns the connects a second.
fn measure(
    table: &mut Table,
    name: &str,
    address: SocketAddr,
    options: &Options,
) -> io::Result<f64> {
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
    Ok(connects)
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

pub(super) fn id(number: usize) -> String {
    format!("device-{number:05}")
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
