//! Listening on TCP, and the loop that accepts connections on any kind of socket.

use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use base::{parse_address, resolve};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use smol::Async;

use crate::Stream;

/// An error in binding a listener.
#[derive(Debug)]
pub struct BindError {
    /// The setting that names the address.
    pub key: &'static str,
    /// The address as it is written in the setting.
    pub address: String,
    /// The socket address that could not be bound, or `None` if `address` could not be parsed or
    /// resolved.
    pub resolved: Option<SocketAddr>,
    /// The operating system's error, or the syntax error in `address`.
    pub error: io::Error,
}

impl fmt::Display for BindError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, address, error) = (self.key, &self.address, &self.error);
        match self.resolved {
            Some(resolved) => write!(f, "cannot listen on {resolved} ({key} {address}): {error}"),
            None if error.kind() == io::ErrorKind::InvalidInput => {
                write!(f, "{key} {address:?}: {error}")
            }
            None => write!(
                f,
                "no address is known for the name in {key} {address}: {error}"
            ),
        }
    }
}

impl std::error::Error for BindError {}

/// A listening socket and the address that it is actually bound to.
type Listening = (SocketAddr, Async<TcpListener>);

/// Listens on every address that `address` resolves to. `key` is the setting that it comes from.
///
/// Port 0 picks one port that is free on all of these addresses. A machine without IPv6 uses IPv4
/// alone.
pub fn bind(key: &'static str, address: &str) -> Result<Vec<Listening>, BindError> {
    bind_replacing(key, address, &[])
}

/// Like `bind`, but tolerates a port conflict with the sockets in `leaving`, which are about to be
/// closed.
pub(crate) fn bind_replacing(
    key: &'static str,
    address: &str,
    leaving: &[&TcpListener],
) -> Result<Vec<Listening>, BindError> {
    let bound = bind_by(address, |at| {
        let listener = match Async::<TcpListener>::bind(at) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && !leaving.is_empty() => {
                share_port(at, leaving)
            }
            bound => bound,
        }?;
        // The backlog must be long, because after a power cut all devices connect at once. A device
        // that finds it full retries only after one second, then two, then four.
        net::listen(&listener, BACKLOG)?;
        Ok((listener.get_ref().local_addr()?, listener))
    });
    bound.map_err(|(resolved, error)| BindError {
        key,
        address: address.to_owned(),
        resolved,
        error,
    })
}

/// Listens at an address that overlaps one of `others`, as `:1883` does `localhost:1883`.
///
/// Linux allows this among sockets with `SO_REUSEPORT`. The option is set only during the bind, so
/// another program's socket still causes a conflict, and none can join later.
fn share_port(at: SocketAddr, others: &[&TcpListener]) -> io::Result<Async<TcpListener>> {
    let family = match at {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let socket = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    let socket = TcpListener::from(socket);
    sockopt::set_socket_reuseaddr(&socket, true)?;
    let share = |shares: bool| {
        let mut all = others.iter().copied().chain([&socket]);
        all.try_for_each(|one| sockopt::set_socket_reuseport(one, shares))
    };
    let bound = share(true)
        .and_then(|()| net::bind(&socket, &at))
        .and_then(|()| net::listen(&socket, BACKLOG));
    share(false).and(bound)?;
    Async::new(socket)
}

/// The address that failed, if one is known, and why.
type Failed = (Option<SocketAddr>, io::Error);

fn bind_by<L>(
    address: &str,
    listen: impl Fn(SocketAddr) -> io::Result<(SocketAddr, L)>,
) -> Result<Vec<(SocketAddr, L)>, Failed> {
    let invalid = |what: String| (None, io::Error::new(io::ErrorKind::InvalidInput, what));
    let (host, port) = parse_address(address).map_err(invalid)?;
    let is_taken = |(_, error): &Failed| error.kind() == io::ErrorKind::AddrInUse;
    // The port that is free on the first address may be taken on the second.
    for _ in 1..if port == 0 { FREE_PORT_TRIES } else { 1 } {
        match bind_all(&host, port, &listen) {
            Err(failed) if is_taken(&failed) => {}
            result => return result,
        }
    }
    bind_all(&host, port, &listen)
}

fn bind_all<L>(
    host: &str,
    port: u16,
    listen: impl Fn(SocketAddr) -> io::Result<(SocketAddr, L)>,
) -> Result<Vec<(SocketAddr, L)>, Failed> {
    let mut bound: Vec<(SocketAddr, L)> = Vec::new();
    let mut missing: Failed = (None, io::ErrorKind::NotFound.into());
    for mut at in resolve(host, port).map_err(|error| (None, error))? {
        match bound.first() {
            Some(_) if host.is_empty() => break, // `[::]` takes IPv4 as well
            Some((first, _)) => at.set_port(first.port()),
            None => {}
        }
        match listen(at) {
            Ok(listening) => bound.push(listening),
            Err(error) if at.is_ipv6() && error.kind() != io::ErrorKind::AddrInUse => {
                missing = (Some(at), error);
            }
            Err(error) => return Err((Some(at), error)),
        }
    }
    match bound.is_empty() {
        true => Err(missing),
        false => Ok(bound),
    }
}

/// How many ports are tried for port 0.
const FREE_PORT_TRIES: usize = 10;

/// Connections that may wait to be accepted; the system may allow less.
const BACKLOG: i32 = 4096;

/// How long to wait after `accept` has failed.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Hands each connection to `serve`, until the future is dropped.
///
/// `take` is the listener's accept method: `TcpListener::accept` or `UnixListener::accept`.
pub async fn accept<L, S, P>(
    listener: Async<L>,
    take: fn(&L) -> io::Result<(S, P)>,
    serve: impl FnMut(Stream, P),
) where
    Stream: TryFrom<S, Error = io::Error>,
{
    accept_when(std::future::ready, listener, take, serve).await;
}

/// Like `accept`, but awaits `wait_for_capacity` before each connection. Meanwhile, connections
/// wait in the kernel's backlog.
pub async fn accept_when<L, S, P, R: Future<Output = ()>>(
    wait_for_capacity: impl Fn(()) -> R,
    listener: Async<L>,
    take: fn(&L) -> io::Result<(S, P)>,
    mut serve: impl FnMut(Stream, P),
) where
    Stream: TryFrom<S, Error = io::Error>,
{
    loop {
        wait_for_capacity(()).await;
        let taken = listener.read_with(take).await;
        match taken.and_then(|(socket, peer)| Ok((Stream::try_from(socket)?, peer))) {
            Ok((stream, peer)) => serve(stream, peer),
            Err(error) => {
                // The usual cause is a lack of file descriptors, and only waiting helps.
                log::error!(
                    "cannot accept connections; raise the limit on open files with LimitNOFILE \
                     (systemd) or ulimit -n: {error}"
                );
                smol::Timer::after(RETRY_DELAY).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpStream};

    use super::*;

    const KEY: &str = "test.address";

    #[test]
    fn localhost_is_both_loopback_addresses() {
        let bound = bind(KEY, "localhost:0").unwrap();
        let port = bound[0].0.port();
        assert_eq!(bound[0].0.ip(), Ipv4Addr::LOCALHOST);
        assert!(bound.iter().all(|(address, _)| address.port() == port));
    }

    #[test]
    fn one_socket_without_a_host_takes_every_address() {
        let bound = bind(KEY, ":0").unwrap();
        assert_eq!(bound.len(), 1, "{bound:?}");
        TcpStream::connect((Ipv4Addr::LOCALHOST, bound[0].0.port())).unwrap();
    }

    /// A failure to bind the IPv6 address must not stop a listener.
    #[test]
    fn a_machine_without_ipv6_is_served_by_ipv4() {
        let bound = |address: &str| {
            let bound = bind_by(address, |at| match at.is_ipv4() {
                true => Ok((at, ())),
                false => Err(io::ErrorKind::AddrNotAvailable.into()),
            });
            bound.map(|bound| bound.iter().map(|(at, ())| at.ip()).collect::<Vec<_>>())
        };
        assert_eq!(bound(":9883").unwrap(), [Ipv4Addr::UNSPECIFIED]);
        assert_eq!(bound("localhost:9883").unwrap(), [Ipv4Addr::LOCALHOST]);
        bound("[::1]:9883").unwrap_err();
    }

    #[test]
    fn port_0_is_a_port_that_is_free_on_every_address() {
        let next = std::cell::Cell::new(5000);
        let listen = |mut at: SocketAddr| {
            if at.port() == 0 {
                at.set_port(next.replace(next.get() + 1));
            }
            match at.is_ipv6() && at.port() == 5000 {
                true => Err(io::ErrorKind::AddrInUse.into()),
                false => Ok((at, ())),
            }
        };
        let bound = bind_by("localhost:0", listen).unwrap();
        let ports: Vec<_> = bound.iter().map(|(at, ())| at.port()).collect();
        assert_eq!(ports, [5001, 5001]);
    }

    #[test]
    fn the_error_names_the_address_that_failed() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = taken.local_addr().unwrap();
        let error = bind(KEY, &format!("localhost:{}", taken.port())).unwrap_err();
        assert_eq!(error.resolved, Some(taken));
        assert_eq!(error.error.kind(), io::ErrorKind::AddrInUse);
        let error = bind(KEY, "localhost").unwrap_err();
        assert_eq!(
            error.to_string(),
            "test.address \"localhost\": needs a port"
        );
    }
}
