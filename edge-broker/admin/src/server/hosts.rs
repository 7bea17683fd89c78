//! Validates the `Host` header to prevent DNS rebinding.
//!
//! A web page in the operator's browser could otherwise read this port through a domain of its own
//! that resolves to the gateway. So the server accepts only IP addresses, the machine's own names,
//! the names in the port's certificate, and those in `admin.hosts`.

use std::net::{IpAddr, Ipv4Addr};

use door::Tls;
use hyper::StatusCode;

use crate::http::Refused;

/// Paths that are exempt from the check, because monitoring tools may use any host name.
const EXEMPT_PATHS: [&str; 3] = ["/health", "/ready", "/metrics"];

/// Refuses a request for `path` unless its `Host` is one of ours.
pub fn check(path: &str, host: &str, allowed: &[String]) -> Result<(), Refused> {
    let machine = rustix::system::uname();
    let name = name_of(host);
    if EXEMPT_PATHS.contains(&path)
        || is_ours(&name, &machine.nodename().to_string_lossy(), allowed)
    {
        return Ok(());
    }
    let text = format!("this gateway is not known by the name {name:.253?}");
    Err(Refused::new(StatusCode::MISDIRECTED_REQUEST, text)
        .fix("use http://localhost:9883 or an IP address, or add the name to admin.hosts"))
}

/// Whether the certificate in use is valid for the name in a `Host` header.
pub fn is_certified(host: &str, tls: &Tls) -> bool {
    // No certificate has the broadcast address, so only the name decides.
    tls.name_for(Ipv4Addr::BROADCAST.into(), Some(&name_of(host)))
        .is_some()
}

/// Whether a `Host` header names the browser's own machine.
pub fn is_loopback(host: &str) -> bool {
    base::is_loopback(&name_of(host))
}

/// The name in a `Host` header: in lower case, without port, brackets or a final dot.
fn name_of(host: &str) -> String {
    let without_port = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    };
    let bare = without_port.trim_start_matches('[');
    bare.trim_end_matches([']', '.']).to_ascii_lowercase()
}

fn is_ours(name: &str, machine: &str, allowed: &[String]) -> bool {
    let machine = machine.to_ascii_lowercase();
    let short = machine.split('.').next().unwrap_or_default();
    let own = ["localhost", &machine, short, &format!("{short}.local")];
    let is_listed = |listed: &String| door::stands_for(&name_of(listed), name.as_bytes());
    let is_known = own.contains(&name) || allowed.iter().any(is_listed);
    !name.is_empty() && (is_known || name.parse::<IpAddr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(host: &str) -> bool {
        let more = ["Gateway.example".to_owned(), "*.ts.example".to_owned()];
        is_ours(&name_of(host), "GW7.plant.example", &more)
    }

    #[test]
    fn addresses_own_names_and_listed_names_pass() {
        let addresses = "localhost localhost:9883 127.0.0.1:9883 [::1]:9883 [::1] 10.0.0.5";
        let own = "gw7 gw7.local:9883 GW7.local. gw7.plant.example";
        let listed = "gateway.example:443 a.ts.example";
        for host in [addresses, own, listed].join(" ").split(' ') {
            assert!(passes(host), "{host}");
        }
    }

    #[test]
    fn other_names_pass_only_for_monitors() {
        let others = " evil.example:9883 localhost.evil.example gw7.evil.example ts.example";
        for host in others.split(' ') {
            assert!(!passes(host), "{host}");
            assert!(check("/status", host, &[]).is_err(), "{host}");
            assert!(check("/metrics", host, &[]).is_ok(), "{host}");
        }
    }
}
