//! Full TLS handshakes a second, beside Mosquitto with the same certificate.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use crate::Options;
use crate::peers::gateway::data;
use crate::peers::{Folder, mosquitto};
use crate::process::{self, Server, Syncs};
use crate::table::Table;

/// Clients at the same time.
const CLIENTS: usize = 4;
const SECONDS: &str = "5";

/// `handshakes`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("handshakes");
    let folder = Folder::create(options, "handshakes")?;
    let data = data(folder.path());
    process::run(Command::new(&options.program).args(["certificate", "--data", &data]))?;
    let file = |name: &str| format!("{data}/tls/server.{name}");
    let ours = {
        let (address, config) = (free()?, folder.join("edge-broker.toml"));
        let listener = format!(
            "[[mqtt.listener]]\naddress = \"{address}\"\ncert_file = {:?}\nkey_file = {:?}\n",
            file("crt"),
            file("key")
        );
        std::fs::write(&config, listener)?;
        let config = config.display().to_string();
        let args = ["serve", "--data", &data, "--config", &config];
        let args = args.map(str::to_owned);
        let log = folder.join("log");
        let _server = Server::start(&options.program, &args, &log, &Syncs::Plain)?;
        handshakes(address)?
    };
    let what = format!("edge-broker: handshakes, {CLIENTS} clients");
    table.row(what, ours, "/s", String::new());
    if !options.alone {
        let address = free()?;
        let listener = format!(
            "user root\nlistener {} 127.0.0.1\ncertfile {}\nkeyfile {}\n",
            address.port(),
            file("crt"),
            file("key")
        );
        let _peer = mosquitto::start_with(options, &listener)?;
        let theirs = handshakes(address)?;
        table.row("Mosquitto: the same", theirs, "/s", String::new());
        let ratio = ours / theirs;
        let what = "handshakes / Mosquitto";
        table.goal(what, (ratio, "x"), ">= 1", ratio >= 1.0);
    }
    Ok(table)
}

fn free() -> io::Result<SocketAddr> {
    Ok(([127, 0, 0, 1], test_support::port::reserve()?).into())
}

fn handshakes(address: SocketAddr) -> io::Result<f64> {
    let is_open = || TcpStream::connect(address).is_ok();
    process::wait_for("the door opens", Duration::from_secs(10), is_open)?;
    let clients = [(); CLIENTS].map(|()| std::thread::spawn(move || client(address)));
    let rates = clients.map(|client| client.join().unwrap_or(Ok(0.0)));
    rates.into_iter().sum()
}

/// Handshakes a second of one client.
fn client(address: SocketAddr) -> io::Result<f64> {
    let address = address.to_string();
    let args = ["s_time", "-connect", &address, "-new", "-time", SECONDS];
    let said = process::run(Command::new("openssl").args(args))?;
    // "1234 connections in 5 real seconds, 0 bytes read per connection"
    let line = said.lines().find(|line| line.contains("real seconds"));
    let mut words = line.unwrap_or_default().split_whitespace();
    let count = words.next().and_then(|count| count.parse::<f64>().ok());
    let seconds = words.nth(2).and_then(|seconds| seconds.parse::<f64>().ok());
    let rate = count.zip(seconds).map(|(count, seconds)| count / seconds);
    rate.ok_or_else(|| io::Error::other(format!("openssl said no figure: {said}")))
}
