//! Ports for servers that have to be told theirs: Mosquitto, Kafka, a gateway in the place of one.
//!
//! A port that is only found free can go to anybody who asks for port 0, before the server starts
//! or while it is away. So a socket stays on it and never listens. Linux then hands the port to
//! nobody by itself, refuses calls to it, and lets a server with `SO_REUSEADDR` listen there.
//! Used by the system tests and the benchmarks.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

/// A TCP port of 127.0.0.1 that is the caller's until this process ends.
pub fn reserve() -> io::Result<u16> {
    let (family, kind) = (AddressFamily::INET, SocketType::STREAM);
    let keeper = rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    rustix::net::bind(&keeper, &SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
    sockopt::set_socket_reuseaddr(&keeper, true)?;
    let address = SocketAddr::try_from(rustix::net::getsockname(&keeper)?)?;
    std::mem::forget(keeper);
    Ok(address.port())
}
