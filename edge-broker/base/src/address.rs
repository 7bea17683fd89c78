//! Parses and resolves addresses such as `localhost:1883`, `:1883` and `[::1]:0`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::process::Command;

const GETENT_NOT_FOUND: i32 = 2;

/// Whether a host is `localhost` or a loopback address. Names are not resolved.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Splits `host:port`, `:port` or `[::1]:port` into host and port. The error explains what is
/// wrong.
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

/// Resolves a host and port to all of their addresses. The system's resolver is used only for
/// names.
///
/// `localhost` is 127.0.0.1 and ::1. An empty host means every address of this machine: `[::]`,
/// which accepts IPv4 as well, and 0.0.0.0 for a machine without IPv6.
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
pub fn is_multicast_name(host: &str) -> bool {
    let domain = host.trim_end_matches('.').rsplit_once('.');
    domain.is_some_and(|(_, domain)| domain.eq_ignore_ascii_case("local"))
}

/// Resolves a `.local` name with `getent`, because a statically linked program cannot load
/// nss-mdns. Without `getent` it falls back to ordinary DNS, where many networks also have such
/// names.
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
    // `getent` lists each address once per socket type.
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
