//! The IPv4 networks to which this machine is attached without a router, and its loopback.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

/// A network, with this machine's primary address in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    pub own: IpAddr,
    pub prefix_bits: u8,
}

impl Network {
    pub fn contains(&self, ip: IpAddr) -> bool {
        let equal_bits = match (self.own, ip) {
            (IpAddr::V4(own), IpAddr::V4(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            _ => return false,
        };
        equal_bits >= self.prefix_bits.into()
    }
}

/// All networks, loopback first.
pub fn attached() -> Vec<Network> {
    let table = fs::read_to_string("/proc/net/fib_trie").unwrap_or_default();
    let attached = link_routes(&table).into_iter();
    let attached = attached.filter_map(|(base, bits)| Some((source_towards(base)?, bits)));
    let loopback = [
        (Ipv4Addr::LOCALHOST.into(), 8),
        (Ipv6Addr::LOCALHOST.into(), 128),
    ];
    let all = loopback.into_iter().chain(attached);
    all.map(|(own, prefix_bits)| Network { own, prefix_bits })
        .collect()
}

/// The directly connected routes, excluding a default route into a tunnel or a modem.
fn link_routes(table: &str) -> Vec<(Ipv4Addr, u8)> {
    let (mut found, mut base) = (Vec::new(), None);
    for line in table.lines().map(str::trim) {
        let bits = line.strip_suffix(" link UNICAST");
        let bits = bits.and_then(|bits| bits.strip_prefix('/')?.parse().ok());
        if let Some(address) = line.strip_prefix("|-- ") {
            base = address.parse().ok();
        } else if let Some(route) = base.zip(bits.filter(|bits| *bits >= 8))
            && !found.contains(&route)
        {
            found.push(route);
        }
    }
    found
}

/// The source address that the kernel would use to reach a network. No packet is sent.
fn source_towards(base: Ipv4Addr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    // Older kernels treat the lowest address of a network as a broadcast address.
    socket.set_broadcast(true).ok()?;
    socket.connect((base, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// An id that is equal for two processes if they share a loopback interface. Empty if it is
/// unknown.
pub fn network_stack() -> String {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
    let both = boot.zip(fs::read_link("/proc/self/ns/net").ok());
    let name = both.map(|(boot, namespace)| format!("{} {}", boot.trim(), namespace.display()));
    name.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attached_networks_are_read_as_the_kernel_writes_them() {
        let table = "Main:\n|-- 0.0.0.0\n/0 link UNICAST\n|-- 10.9.0.0\n/16 universe UNICAST\n\
                     |-- 192.168.7.0\n/24 link UNICAST\n|-- 192.168.7.2\n/32 host LOCAL\n\
                     Local:\n|-- 192.168.7.0\n/24 link UNICAST\n";
        assert_eq!(link_routes(table), [(Ipv4Addr::new(192, 168, 7, 0), 24)]);
    }
}
