//! A reconnect storm: thousands of sessions come back at once, and messages wait for each.

use std::io;
use std::net::SocketAddr;
use std::time::Instant;

use smol::io::{AsyncReadExt, AsyncWriteExt};
use test_support::process::Process;

use super::connections::raise_file_limit;
use super::fresh;
use super::sessions::{MOSQUITTO, id};
use crate::payload::{Kind, Machine};
use crate::peers::gateway::Setup;
use crate::peers::mosquitto;
use crate::table::Table;
use crate::{Options, client};

/// Clients of the storm, and messages that wait for each.
const CLIENTS: usize = 5000;
const WAITING: usize = 100;
/// Messages that are sent at once, so that no broker has to wait for us.
const WINDOW: usize = 1000;

/// `storm`.
pub fn run(options: &Options) -> io::Result<Table> {
    raise_file_limit()?;
    let mut table = Table::new("storm");
    let (gateway, _folder) = fresh(options, "storm", &Setup::default())?;
    let ours = measure(&mut table, "edge-broker", gateway.address, &gateway.server)?;
    drop(gateway);
    if !options.alone {
        let peer = mosquitto::start_with(options, MOSQUITTO)?;
        let ratio = ours / measure(&mut table, "Mosquitto", peer.address, &peer.server)?;
        table.goal("CPU / Mosquitto", (ratio, "x"), "<= 1", ratio <= 1.0);
        table.note(mosquitto::version());
    }
    Ok(table)
}

/// Returns the server's CPU time from the first connect to the last message, in seconds.
fn measure(
    table: &mut Table,
    name: &str,
    address: SocketAddr,
    server: &Process,
) -> io::Result<f64> {
    smol::block_on(prepare(address))?;
    let (before, begun) = (server.cpu(), Instant::now());
    let clients = (0..CLIENTS).map(|number| smol::spawn(take_all(address, number)));
    let clients: Vec<_> = clients.collect();
    clients.into_iter().try_for_each(smol::block_on)?;
    let cpu_s = (server.cpu() - before).as_secs_f64();
    let (took_s, peak) = (begun.elapsed().as_secs_f64(), server.peak_bytes());
    let more = format!(
        "{took_s:.1} s in all, {:.0} MB peak",
        super::megabytes(peak)
    );
    let what = format!("{name}: {CLIENTS} sessions come back to {WAITING} messages each");
    table.row(what, cpu_s, "s of CPU", more);
    Ok(cpu_s)
}

/// Leaves the sessions behind, and publishes to each of them in turn.
async fn prepare(address: SocketAddr) -> io::Result<()> {
    for number in 0..CLIENTS {
        let mut stream = client::resume(address, &id(number)).await?;
        client::subscribe(&mut stream, &format!("cmd/{number}"), 1).await?;
        stream.write_all(&[0xe0, 0]).await?;
    }
    let mut publisher = client::connect(address, "publisher").await?;
    let mut machine = Machine::new(Kind::Json, 256, 0);
    for first in (0..CLIENTS * WAITING).step_by(WINDOW) {
        let publish = |number: usize| {
            let topic = format!("cmd/{}", (first + number) % CLIENTS);
            client::publish(&topic, &machine.next(), number as u16 + 1)
        };
        let out: Vec<_> = (0..WINDOW).map(publish).collect();
        publisher.write_all(&out.concat()).await?;
        publisher.read_exact(&mut [0; 4 * WINDOW]).await?;
    }
    Ok(())
}

/// Comes back, and takes and acknowledges what waits.
async fn take_all(address: SocketAddr, number: usize) -> io::Result<()> {
    let mut stream = client::resume(address, &id(number)).await?;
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
