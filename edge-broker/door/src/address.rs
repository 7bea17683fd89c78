//! Addresses as people write them: `localhost:1883`, `:1883`, `[::1]:0`, names.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::process::Command;

const GETENT_NOT_FOUND: i32 = 2;

/// Whether a host, as it is written, can only be this machine.
#[doc(hidden)]
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Host and port of `host:port`, `:port`, `[::1]:port`; says what is wrong otherwise.
pub fn parse_address(text: &str) -> Result<(String, u16), String> {
    if text.contains("://") {
        return Err("must be host:port, without a scheme or a path".into());
    }
    let (host, port) = text.rsplit_once(':').ok_or("needs a port")?;
    let port = port
        .parse::<u16>()
        .map_err(|_| "the port must be 0 to 65535")?;
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').ok_or("the closing ] is missing")?,
        None if host.contains(':') => return Err("write IPv6 in brackets, [::1]:port".into()),
        None => host,
    };
    if host.contains(|letter: char| letter.is_whitespace() || letter == '/') {
        return Err("must be host:port, without a scheme or a path".into());
    }
    Ok((host.to_owned(), port))
}

/// Every address that a host and port mean; asks the system's resolver for names only.
///
/// `localhost` is 127.0.0.1 and ::1. No host is every address of this machine: `[::]`, which
/// takes IPv4 as well, and 0.0.0.0 for a machine without IPv6.
pub fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let both = |ips: [IpAddr; 2]| Ok(ips.map(|ip| SocketAddr::new(ip, port)).to_vec());
    match host {
        "" => both([Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()]),
        "localhost" => both([Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]),
        _ if is_multicast_name(host) => resolve_multicast(host, port),
        _ => (host, port).to_socket_addrs().map(Iterator::collect),
    }
}

/// Whether a name belongs to multicast DNS (RFC 6762).
#[doc(hidden)]
pub fn is_multicast_name(host: &str) -> bool {
    let domain = host.trim_end_matches('.').rsplit_once('.');
    domain.is_some_and(|(_, domain)| domain.eq_ignore_ascii_case("local"))
}

/// The resolver of the static programs cannot load nss-mdns, so `getent` asks for them. Many
/// networks have such names in their ordinary DNS, which serves where there is no `getent`.
fn resolve_multicast(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let Ok(output) = Command::new("getent").args(["--", "ahosts", host]).output() else {
        return (host, port).to_socket_addrs().map(Iterator::collect);
    };
    let address = |line: &str| {
        Some(SocketAddr::new(
            line.split_whitespace().next()?.parse().ok()?,
            port,
        ))
    };
    let mut found: Vec<_> = String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter_map(address)
        .collect();
    // It lists each address once for each kind of socket.
    found.dedup();
    match output.status.code() {
        _ if !found.is_empty() => Ok(found),
        Some(GETENT_NOT_FOUND) => Err(io::Error::other("getent knows no address for this name")),
        _ => (host, port).to_socket_addrs().map(Iterator::collect),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_host_and_port() {
        assert_eq!(
            parse_address("localhost:1883"),
            Ok(("localhost".into(), 1883))
        );
        assert_eq!(parse_address(":0"), Ok((String::new(), 0)));
        assert_eq!(parse_address("[::1]:1883"), Ok(("::1".into(), 1883)));
        for text in [
            "localhost",
            "::1:1883",
            "[::1:1883",
            "a:b",
            "a:70000",
            "tcp://a:1",
            "a b:1",
        ] {
            assert!(parse_address(text).is_err(), "{text}");
        }
    }
}
