//! The other side of a connection, as far as it is known before its CONNECT.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use door::accounts::Certified;

/// The remote end of a connection, which may not be an MQTT client at all.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    /// The peer's address, which is localhost with port 0 for a Unix socket.
    pub address: SocketAddr,
    /// Whether the peer is a program on this machine, excluding proxied clients and web pages.
    pub is_local: bool,
    /// The peer's certificate, verified against the authorities in `client_ca_file`.
    pub identity: Option<Box<Certified>>,
}

impl Peer {
    /// A peer at a network address.
    pub fn at(address: SocketAddr) -> Peer {
        // An IPv6 socket reports IPv4 peers as mapped addresses, such as ::ffff:10.0.0.1.
        let ip = address.ip().to_canonical();
        Peer {
            address: (ip, address.port()).into(),
            is_local: ip.is_loopback(),
            identity: None,
        }
    }

    /// A peer on a Unix socket.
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
