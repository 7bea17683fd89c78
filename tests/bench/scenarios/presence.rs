//! Presence: its price when thousands of clients return together.

use std::io;
use std::time::Duration;

use test_support::presence::PRESENCE;

use super::connections::raise_file_limit;
use super::fresh;
use crate::peers::gateway::Setup;
use crate::table::Table;
use crate::{Options, client, threads};

const CLIENTS: usize = 5000;

/// The gateway has done all that follows from an event within this time.
const SETTLED: Duration = Duration::from_secs(2);

/// `presence`.
pub fn run(options: &Options) -> io::Result<Table> {
    raise_file_limit()?;
    let mut table = Table::new("presence");
    let with = format!("[mqtt]\n{PRESENCE}presence_delay_s = 0\n");
    for (clients, is_persistent) in [("persistent sessions", true), ("clean sessions", false)] {
        let without_ms = cpu_ms(options, "", is_persistent)?;
        let with_ms = cpu_ms(options, &with, is_persistent)?;
        let what = format!("{CLIENTS} {clients} return");
        table.row(
            format!("{what}, without presence"),
            without_ms,
            "ms of CPU",
            String::new(),
        );
        table.row(
            format!("{what}, with presence"),
            with_ms,
            "ms of CPU",
            String::new(),
        );
        table.figure(
            format!("{clients}: with / without"),
            with_ms / without_ms,
            "x",
        );
    }
    Ok(table)
}

/// The CPU time for clients that are offline and connect at once, each with one subscription.
fn cpu_ms(options: &Options, config: &str, is_persistent: bool) -> io::Result<f64> {
    let setup = Setup {
        config,
        ..Setup::default()
    };
    let (gateway, _folder) = fresh(options, "presence", &setup)?;
    let address = gateway.address;
    let connect = |number| async move {
        let mut stream = match is_persistent {
            true => client::resume(address, &id(number)).await?,
            false => client::connect(address, &id(number)).await?,
        };
        client::subscribe(&mut stream, &format!("cmd/{number}"), 1).await?;
        io::Result::Ok(stream)
    };
    let connect_all = || {
        let clients = Vec::from_iter((0..CLIENTS).map(|number| smol::spawn(connect(number))));
        let streams = clients.into_iter().map(smol::block_on);
        streams.collect::<io::Result<Vec<_>>>()
    };
    drop(connect_all()?);
    std::thread::sleep(SETTLED);
    let before = threads::cpu(&gateway.server);
    let _connected = connect_all()?;
    std::thread::sleep(SETTLED);
    Ok((threads::cpu(&gateway.server) - before).as_secs_f64() * 1e3)
}

fn id(number: usize) -> String {
    format!("device-{number:05}")
}
