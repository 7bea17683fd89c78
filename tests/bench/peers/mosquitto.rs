//! Eclipse Mosquitto: acknowledges from memory.

use std::io;

use test_support::{reserved_address, tools};

use super::Peer;
use crate::Options;

/// Starts one with its defaults, open to everybody on this machine.
pub fn start(options: &Options) -> io::Result<Peer> {
    start_with(options, "")
}

/// The same with more lines in its configuration.
pub fn start_with(options: &Options, more: &str) -> io::Result<Peer> {
    start_under(options, more, &[])
}

/// The same with these words before its command.
pub fn start_under(options: &Options, more: &str, wrapper: &[String]) -> io::Result<Peer> {
    let program = super::debian("mosquitto", "mosquitto")?;
    let (folder, address) = (super::folder(options, "mosquitto")?, reserved_address());
    let port = address.port();
    let config = format!("listener {port} 127.0.0.1\nallow_anonymous true\n{more}");
    Peer::start(&program, &config, folder, address, wrapper).ready()
}

/// Name and version for the table.
pub fn version() -> String {
    let program = super::debian("mosquitto", "mosquitto").unwrap();
    let help = String::from_utf8(tools::run(program.to_str().unwrap(), &["-h"]).stdout).unwrap();
    help.lines().next().unwrap_or("mosquitto").to_owned()
}
