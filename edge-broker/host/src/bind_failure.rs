//! Explains why a door cannot listen, and names the remedy.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::process;

use door::BindError;

use crate::failure::{Exit, Failure};
use crate::machine;

/// The way in which the operator gives a door another address.
#[derive(Clone, Copy)]
enum Setting<'a> {
    /// A command-line flag, and the default port of its door.
    Flag(&'a str, u16),
    /// A key in the configuration file.
    Key(&'a str),
}

impl Setting<'_> {
    /// Suggests choosing another address. For a flag, `for_flag` supplies the wording.
    fn remedy(self, for_flag: &dyn Fn(&str, u16) -> String) -> String {
        match self {
            Setting::Flag(flag, port) => for_flag(flag, port),
            Setting::Key(key) => format!("give {key} a free address of this machine"),
        }
    }
}

/// Explains a bind error for a door whose address is set by `flag` and whose default port is
/// `port`.
pub fn cannot_listen(error: &BindError, flag: &str, port: u16) -> Failure {
    explain(error, Setting::Flag(flag, port))
}

/// Like `cannot_listen`, but the remedies name a configuration key, since a running gateway's flags
/// cannot be changed.
pub fn cannot_listen_by_key(error: &BindError, key: &str) -> Failure {
    explain(error, Setting::Key(key))
}

fn explain(error: &BindError, setting: Setting<'_>) -> Failure {
    let failure = Failure::new(Exit::UNAVAILABLE, error.to_string());
    match (error.resolved, error.error.kind()) {
        (Some(address), ErrorKind::AddrInUse) => {
            in_use(address, machine::port_owner(address), setting)
        }
        (Some(address), ErrorKind::PermissionDenied) => failure
            .fix("ports below 1024 need root or CAP_NET_BIND_SERVICE")
            .fix("for the service, run sudo systemctl edit edge-broker, and enter these lines:")
            .fix("  [Service]")
            .fix("  CapabilityBoundingSet=CAP_NET_BIND_SERVICE")
            .fix("  AmbientCapabilities=CAP_NET_BIND_SERVICE")
            .fix(setting.remedy(&|flag, port| another_port(flag, address, port))),
        _ => failure.fix(setting.remedy(&|flag, port| {
            format!(
                "use an address of this machine: {flag} localhost:{port}, or {flag} :{port} for all"
            )
        })),
    }
}

fn another_port(flag: &str, address: SocketAddr, port: u16) -> String {
    format!("or use another port: {flag} {}", with_port(address, port))
}

/// Formats `address` with another port, keeping it reachable from the same machines.
fn with_port(address: SocketAddr, port: u16) -> String {
    match address.ip() {
        ip if ip.is_unspecified() => format!(":{port}"),
        ip if ip.is_loopback() => format!("localhost:{port}"),
        ip => SocketAddr::new(ip, port).to_string(),
    }
}

/// If `address` is in use, returns a failure that explains how to free it. This reads the kernel's
/// socket tables and binds nothing.
pub fn taken(address: SocketAddr, key: &str) -> Option<Failure> {
    machine::listener_at(address)?;
    let mut failure = in_use(address, machine::port_owner(address), Setting::Key(key));
    failure.fixes.truncate(1);
    Some(failure)
}

/// Builds a failure such as `127.0.0.1:1883 is in use by mosquitto (pid 712)`, with its remedies.
fn in_use(address: SocketAddr, owner: Option<machine::Owner>, setting: Setting<'_>) -> Failure {
    let other = address.port().saturating_add(1);
    if owner.as_ref().is_some_and(|it| it.pid == process::id()) {
        let text = format!("{address} is in use by another listener of this gateway");
        let other = with_port(address, other);
        let fix = |flag: &str, _| format!("give each listener its own port: {flag} {other}");
        let failure = Failure::new(Exit::UNAVAILABLE, text).fix(setting.remedy(&fix));
        return match setting {
            Setting::Flag(..) => failure,
            Setting::Key(_) => {
                failure.fix("to move a port between listeners, free it by a reload first")
            }
        };
    }
    let by = owner
        .as_ref()
        .map(|owner| format!(" by {} (pid {})", owner.name, owner.pid));
    let text = format!("{address} is in use{}", by.unwrap_or_default());
    let failure = Failure::new(Exit::UNAVAILABLE, text);
    let first = match owner {
        Some(owner) if machine::is_service(&owner) => {
            format!("stop it: sudo systemctl disable --now {}", owner.name)
        }
        Some(owner) => format!("stop it: kill {}", owner.pid),
        // Only root sees the sockets of other users' processes.
        None => {
            let port = address.port();
            format!("find the program, and stop it: sudo ss -ltnp 'sport = {port}'")
        }
    };
    let second = setting.remedy(&|flag, _| another_port(flag, address, other));
    failure.fix(first).fix(second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_of_another_user_has_a_first_remedy_before_the_other() {
        let failure = in_use(
            "127.0.0.1:1883".parse().unwrap(),
            None,
            Setting::Flag("--mqtt", 1883),
        );
        let fixes = [
            "find the program, and stop it: sudo ss -ltnp 'sport = 1883'",
            "or use another port: --mqtt localhost:1884",
        ];
        assert_eq!(failure.fixes, fixes);
    }

    /// The remedy must not be to kill this gateway's own process.
    #[test]
    fn a_port_that_two_doors_ask_for_blames_no_other_process() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let error = door::bind("admin.http", &address.to_string()).unwrap_err();
        let fixes = cannot_listen_by_key(&error, "admin.http").fixes;
        assert_eq!(fixes[0], "give admin.http a free address of this machine");
        assert!(fixes[1].ends_with("free it by a reload first"));
        let failure = cannot_listen(&error, "--admin", 9883);
        assert_eq!(failure.code, Exit::UNAVAILABLE);
        assert!(failure.message.contains("another listener"), "{failure}");
        assert!(!failure.to_string().contains("kill"), "{failure}");
        assert!(
            failure.fixes.iter().any(|fix| fix.contains("--admin")),
            "{failure}"
        );
    }
}
