//! Full TLS handshakes a second, beside Mosquitto with the same certificate.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use test_support::{eventually, reserved_address, tools};

use crate::Options;
use crate::peers::gateway::{data, starter};
use crate::peers::{self, mosquitto};
use crate::table::Table;

/// Clients at the same time.
const CLIENTS: usize = 4;
const SECONDS: &str = "5";

/// `handshakes`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("handshakes");
    let folder = peers::folder(options, "handshakes")?;
    let data = data(folder.path());
    tools::stdout_of(Command::new(&options.program).args(["certificate", "--data", &data]));
    let file = |name: &str| format!("{data}/tls/server.{name}");
    let ours = {
        let address = reserved_address();
        let listener = format!(
            "[[mqtt.listener]]\naddress = \"{address}\"\ncert_file = {:?}\nkey_file = {:?}\n",
            file("crt"),
            file("key")
        );
        let _server = starter(options, &folder).listeners(&listener).spawn();
        handshakes(address)?
    };
    let what = format!("edge-broker: handshakes, {CLIENTS} clients");
    table.row(what, ours, "/s", String::new());
    if !options.alone {
        let address = reserved_address();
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

fn handshakes(address: SocketAddr) -> io::Result<f64> {
    let dial = || TcpStream::connect(address).ok();
    eventually("the door opens", Duration::from_secs(10), dial);
    let clients = [(); CLIENTS].map(|()| std::thread::spawn(move || client(address)));
    let rates = clients.map(|client| client.join().unwrap_or(Ok(0.0)));
    rates.into_iter().sum()
}

/// Handshakes a second of one client.
fn client(address: SocketAddr) -> io::Result<f64> {
    let address = address.to_string();
    let args = ["s_time", "-connect", &address, "-new", "-time", SECONDS];
    let said = tools::output_of("openssl", &args);
    // "1234 connections in 5 real seconds, 0 bytes read per connection"
    let line = said.lines().find(|line| line.contains("real seconds"));
    let mut words = line.unwrap_or_default().split_whitespace();
    let count = words.next().and_then(|count| count.parse::<f64>().ok());
    let seconds = words.nth(2).and_then(|seconds| seconds.parse::<f64>().ok());
    let rate = count.zip(seconds).map(|(count, seconds)| count / seconds);
    rate.ok_or_else(|| io::Error::other(format!("openssl said no figure: {said}")))
}
