//! Names and addresses by which others reach this machine.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Returns the machine's name in lower case.
pub fn host_name() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .to_lowercase()
}

/// The address by which other machines on the LAN reach this one, or its host name if it has no
/// address.
pub fn lan_host() -> String {
    let read = |table| fs::read_to_string(table).unwrap_or_default();
    let own = routes(&read("/proc/net/fib_trie"), "/32 host LOCAL");
    nearest_to_router(&own, &read("/proc/net/route")).map_or_else(host_name, |it| it.to_string())
}

/// Picks the local address in the default route's network, rather than one of Docker or a VPN.
fn nearest_to_router(own: &[Ipv4Addr], routes: &str) -> Option<Ipv4Addr> {
    let router = routes.lines().find_map(|line| {
        let digits = line
            .split_once('\t')?
            .1
            .strip_prefix("00000000\t")?
            .get(..8)?;
        u32::from_str_radix(digits, 16).ok().filter(|it| *it != 0)
    });
    let router = router.map_or(Ipv4Addr::new(192, 168, 0, 1).to_bits(), u32::from_be);
    let own = own.iter().copied().filter(|it| !it.is_loopback());
    own.min_by_key(|it| (!it.is_private(), it.to_bits() ^ router))
}

/// Returns the machine's host name, its mDNS name, `localhost` and all of its IP addresses.
pub fn own_names() -> Vec<String> {
    let host = host_name();
    let local = (!host.contains('.')).then(|| format!("{host}.local"));
    let addresses = own_addresses().into_iter();
    let addresses = addresses.map(|address| address.to_string());
    let names = [host].into_iter().chain(local).chain(["localhost".into()]);
    names.chain(addresses).collect()
}

/// The machine's IP addresses, including loopback.
pub fn own_addresses() -> Vec<IpAddr> {
    let read = |table| fs::read_to_string(table).unwrap_or_default();
    let (v4, v6) = (read("/proc/net/fib_trie"), read("/proc/net/if_inet6"));
    let v4 = addresses_v4(&v4).into_iter();
    v4.chain(addresses_v6(&v6)).collect()
}

/// The broadcast addresses of the machine's IPv4 networks, excluding loopback.
pub fn broadcast_addresses() -> Vec<Ipv4Addr> {
    broadcasts(&fs::read_to_string("/proc/net/fib_trie").unwrap_or_default())
}

fn broadcasts(table: &str) -> Vec<Ipv4Addr> {
    let mut found = routes(table, "/32 link BROADCAST");
    found.retain(|address| !address.is_loopback());
    found
}

fn addresses_v4(table: &str) -> Vec<IpAddr> {
    let mut found = routes(table, "/32 host LOCAL");
    found.retain(|address| *address != Ipv4Addr::LOCALHOST);
    found.insert(0, Ipv4Addr::LOCALHOST);
    found.into_iter().map(IpAddr::from).collect()
}

/// The addresses in /proc/net/fib_trie that have a route of this kind. Each address is listed on
/// the line before its routes.
fn routes(table: &str, kind: &str) -> Vec<Ipv4Addr> {
    let (mut found, mut last) = (Vec::new(), None);
    for line in table.lines().map(str::trim) {
        if let Some(address) = line.strip_prefix("|-- ") {
            last = address.parse().ok();
        } else if line == kind
            && let Some(address) = last
            && !found.contains(&address)
        {
            found.push(address);
        }
    }
    found
}

/// Parses /proc/net/if_inet6, whose lines each start with an address of 32 hexadecimal digits.
/// Link-local addresses are omitted, because a server name cannot specify an interface.
fn addresses_v6(table: &str) -> Vec<IpAddr> {
    let address = |line: &str| {
        let digits = line.split(' ').next()?;
        let address = Ipv6Addr::from_bits(u128::from_str_radix(digits, 16).ok()?);
        (!address.is_unicast_link_local()).then_some(IpAddr::from(address))
    };
    table.lines().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_the_kernel_writes_them() {
        let table = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 0.0.0.0\n        /0 universe UNICAST\n\
                     \x20    +-- 192.168.7.0/24 2 0 2\n        |-- 192.168.7.0\n\
                     \x20          /24 link UNICAST\n        |-- 192.168.7.2\n\
                     \x20          /32 host LOCAL\n        |-- 127.0.0.1\n\
                     \x20          /32 host LOCAL\n        |-- 192.168.7.255\n\
                     \x20          /32 link BROADCAST\n";
        let expected = [[127, 0, 0, 1], [192, 168, 7, 2]].map(IpAddr::from);
        assert_eq!(addresses_v4(table), expected);
        let table = format!("{table}  |-- 127.255.255.255\n     /32 link BROADCAST\n");
        assert_eq!(broadcasts(&table), [Ipv4Addr::new(192, 168, 7, 255)]);
        let table = "fe80000000000000021122fffe334455 02 40 20 80     eth0\n\
                     00000000000000000000000000000001 01 80 10 80       lo\n";
        assert_eq!(addresses_v6(table), [IpAddr::from(Ipv6Addr::LOCALHOST)]);
    }

    #[test]
    fn the_lan_address_is_in_the_network_of_the_router() {
        let own = [[127, 0, 0, 1], [172, 17, 0, 1], [10, 0, 0, 7]].map(Ipv4Addr::from);
        let routes = "docker0\t000011AC\t00000000\t0001\neth0\t00000000\t0100000A\t0003\n";
        assert_eq!(nearest_to_router(&own, routes), Some(own[2]));
        assert_eq!(nearest_to_router(&own[..1], ""), None);
    }

    #[test]
    fn this_machine_can_be_reached() {
        let names = own_names();
        for name in ["localhost", "127.0.0.1"] {
            assert!(names.iter().any(|found| found == name), "{names:?}");
        }
    }
}
