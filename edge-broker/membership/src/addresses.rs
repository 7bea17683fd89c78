//! Addresses by which the other gateways reach this one.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use host::machine;

use crate::SiteSettings;

/// The maximum number of detected addresses that a gateway advertises.
const ADDRESSES_MAX: usize = 8;

/// No network has this address, so the way to it is the default route.
const TEST_NET_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

/// Returns this gateway's addresses as `HOST:PORT`, with the one most likely to work first.
/// `listen` is the address that the socket is bound to.
pub fn own(config: &SiteSettings, listen: SocketAddr) -> Vec<String> {
    if !config.addresses.is_empty() {
        return config.addresses.clone();
    }
    let ips = match listen.ip().is_unspecified() {
        true => {
            let mut ips = machine::own_addresses();
            ips.retain(|ip| !is_secondary(*ip));
            sorted(ips, source_towards(TEST_NET_ADDRESS))
        }
        false => vec![listen.ip()],
    };
    let address = |ip| SocketAddr::new(ip, listen.port()).to_string();
    ips.into_iter().map(address).take(ADDRESSES_MAX).collect()
}

/// The broadcast addresses at which this gateway looks for missing members. There are none where
/// the configuration fixes its address, and so none for a gateway on loopback.
pub fn broadcasts(config: &SiteSettings, listen: SocketAddr) -> Vec<Ipv4Addr> {
    match config.addresses.is_empty() && listen.ip().is_unspecified() {
        true => machine::broadcast_addresses(),
        false => Vec::new(),
    }
}

/// Whether a recorded `HOST:PORT` has a secondary address of this machine, as 0.6 recorded them.
pub fn names_secondary(address: &str) -> bool {
    let Ok(address) = address.parse::<SocketAddr>() else {
        return false;
    };
    is_secondary(address.ip()) && machine::own_addresses().contains(&address.ip())
}

/// Whether an address of this machine is a further one in its IPv4 network, as a virtual address
/// is. A link to such an address would fall silent when keepalived moves it to another gateway.
/// Linux reaches a secondary address from the primary one.
fn is_secondary(ip: IpAddr) -> bool {
    ip.is_ipv4() && !ip.is_loopback() && source_towards(ip).is_some_and(|source| source != ip)
}

/// The source address of this machine's route to an IPv4 address. Connecting a UDP socket finds it
/// without sending anything.
fn source_towards(ip: IpAddr) -> Option<IpAddr> {
    const DISCARD_PORT: u16 = 9;
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect((ip, DISCARD_PORT)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Sorts `main` first, then IPv4 before IPv6. Loopback addresses are dropped, unless the machine
/// has no others.
fn sorted(mut ips: Vec<IpAddr>, main: Option<IpAddr>) -> Vec<IpAddr> {
    if ips.iter().any(|ip| !ip.is_loopback()) {
        ips.retain(|ip| !ip.is_loopback());
    }
    ips.sort_by_key(|ip| (Some(*ip) != main, ip.is_ipv6()));
    ips
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_that_others_can_use_comes_first() {
        let ips = |texts: &[&str]| -> Vec<IpAddr> {
            texts.iter().map(|text| text.parse().unwrap()).collect()
        };
        let all = ips(&["127.0.0.1", "fd00::7", "172.17.0.1", "192.168.7.2", "::1"]);
        let main = "192.168.7.2".parse().ok();
        assert_eq!(
            sorted(all, main),
            ips(&["192.168.7.2", "172.17.0.1", "fd00::7"])
        );
        let lonely = ips(&["127.0.0.1", "::1"]);
        assert_eq!(sorted(lonely.clone(), None), lonely);
    }

    #[test]
    fn a_gateway_with_a_fixed_address_does_not_broadcast() {
        let mut config = SiteSettings::default();
        assert!(broadcasts(&config, "127.0.0.2:4883".parse().unwrap()).is_empty());
        config.addresses = vec!["gw1.example:4883".into()];
        assert!(broadcasts(&config, "[::]:4883".parse().unwrap()).is_empty());
    }

    #[test]
    fn a_configured_address_replaces_the_detected_ones() {
        let listen = "127.0.0.2:5000".parse().unwrap();
        let mut config = SiteSettings::default();
        assert_eq!(own(&config, listen), ["127.0.0.2:5000"]);
        config.addresses = vec!["gw1.example:4883".into()];
        assert_eq!(own(&config, listen), ["gw1.example:4883"]);
    }
}
