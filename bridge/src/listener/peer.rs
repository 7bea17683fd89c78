//! The other side of a connection, as far as it is known before its CONNECT.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// A client, or something else that connected.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    /// The peer's address. A program that came through a Unix socket has port 0 of this machine.
    pub address: SocketAddr,
    /// Whether the peer is a program of this machine, and not one behind a proxy or a page of a
    /// browser.
    pub is_local: bool,
    /// The name in its certificate, which an authority in `client_ca_file` signed: it has proved
    /// who it is.
    pub identity: Option<String>,
}

impl Peer {
    /// At an address of a network.
    pub fn at(address: SocketAddr) -> Peer {
        // An IPv4 address reaches a socket of IPv6 in disguise: ::ffff:10.0.0.1.
        let ip = address.ip().to_canonical();
        Peer {
            address: (ip, address.port()).into(),
            is_local: ip.is_loopback(),
            identity: None,
        }
    }

    /// At the other end of a Unix socket.
    pub fn on_this_machine() -> Peer {
        Peer::at((Ipv4Addr::LOCALHOST, 0).into())
    }

    /// The peer's address, if it came over a network.
    pub fn network_address(&self) -> Option<IpAddr> {
        (self.address.port() != 0).then(|| self.address.ip())
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.network_address() {
            None => write!(f, "this machine"),
            Some(_) => write!(f, "{}", self.address),
        }
    }
}
