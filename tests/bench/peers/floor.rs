//! A bare program that only stores and acknowledges publishes, as a floor for the CPU time.

use std::io;
use std::path::Path;
use std::process::Command;

use test_support::process::Process;
use test_support::reserved_address;

use super::Peer;
use crate::Options;

/// Starts it with its port and a folder as arguments.
pub fn start(options: &Options, program: &Path) -> io::Result<Peer> {
    let (folder, address) = (super::folder(options, "floor")?, reserved_address());
    let mut command = Command::new(program);
    command
        .arg(address.port().to_string())
        .arg(folder.path().join("data"));
    let peer = Peer {
        address,
        server: Process::logged(&mut command, &folder.path().join("log")),
        _folder: folder,
    };
    peer.ready()
}
