//! A QUIC endpoint on one UDP socket. It makes and accepts connections, and reports the key of the
//! other side.
//!
//! ```text
//!  dial ─▶ all addresses of a name at once ─▶ handshake ─▶ the expected key? ─▶ Connection
//!  serve ─▶ many handshakes open? first prove the address ─▶ handshake ─▶ Caller: key, protocol
//! ```
//! quinn uses UDP segmentation offload (GSO) if the system supports it.

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use base::{background, within};
use quinn::crypto::rustls::HandshakeData;
use quinn::{
    AsyncUdpSocket, ClientConfig, Connection, ConnectionError, Endpoint, EndpointConfig, Incoming,
    Runtime, ServerConfig, SmolRuntime, TransportConfig, VarInt,
};
use rustls::pki_types::CertificateDer;
use smol::Timer;

use crate::discovery::{self, Announcements, SharedSocket, Tag};
use crate::{Identity, Key, Lane, trust};

/// The socket; clones share it.
#[derive(Clone)]
pub(crate) struct Port {
    endpoint: Endpoint,
    /// The socket, as long as quinn holds it.
    socket: Weak<dyn AsyncUdpSocket>,
    identity: Identity,
    pub announcements: Announcements,
}

/// An incoming connection whose peer has proved that it holds `key`.
pub(crate) struct Caller {
    pub connection: Connection,
    pub key: Key,
    pub address: SocketAddr,
    /// The protocol negotiated by ALPN.
    pub protocol: Vec<u8>,
}

/// The timeout of a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// With this many handshakes in progress, new callers must first validate their address (QUIC
/// Retry).
const UNVALIDATED_MAX: usize = 16;
/// With this many handshakes in progress, new callers are refused.
const HANDSHAKES_MAX: usize = 64;
/// The buffer limits for callers whose handshake has not begun: for each one, and for all together.
const INCOMING_BYTES_MAX: u64 = 64 << 10;
const ALL_INCOMING_BYTES_MAX: u64 = 1 << 20;

/// The receive window of one stream.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// The receive window of a link.
const LINK_WINDOW_BYTES: u32 = 8 << 20;
/// The receive window of a connection that is not, or not yet, a link.
const CALLER_WINDOW_BYTES: u32 = 128 << 10;
/// The limit on unacknowledged bytes across all streams. Each stream has at most its own window in
/// flight, so no lane can use it up at the expense of another.
const SEND_WINDOW_BYTES: u64 = 16 << 20;
/// The requested size of the socket's buffers. The system may grant less.
const SOCKET_BUFFER_BYTES: usize = 2 << 20;

/// The smallest usable MTU: 1,200 bytes for QUIC's first packets, plus the IPv4 and UDP headers.
const MTU_MIN: u32 = 1228;

const KEEP_ALIVE: Duration = Duration::from_secs(4);
const IDLE_MS_MAX: u32 = 12_000;
/// The initial round-trip estimate. Gateways of a site are close together, so a lost first packet
/// is resent after 0.3 s instead of 1 s.
const FIRST_ROUND_TRIP: Duration = Duration::from_millis(100);
/// How long `close` waits for the peers to be notified, and then again for the socket to close.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

impl Port {
    /// Opens an endpoint that accepts connections for `protocols` at `listen`.
    pub fn open(listen: SocketAddr, identity: &Identity, protocols: &[&[u8]]) -> io::Result<Port> {
        let mut config = ServerConfig::with_crypto(trust::server(identity, protocols));
        config
            .transport_config(transport())
            .max_incoming(HANDSHAKES_MAX)
            .incoming_buffer_size(INCOMING_BYTES_MAX)
            .incoming_buffer_size_total(ALL_INCOMING_BYTES_MAX);
        let socket = bind(listen)?;
        socket.set_broadcast(listen.ip().is_unspecified())?;
        Port::on(socket, identity, Some(config))
    }

    /// Opens an endpoint for outgoing connections only.
    pub fn open_to_dial(identity: &Identity) -> io::Result<Port> {
        let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
        Port::on(bind(any)?, identity, None)
    }

    fn on(
        socket: UdpSocket,
        identity: &Identity,
        config: Option<ServerConfig>,
    ) -> io::Result<Port> {
        let runtime = Arc::new(SmolRuntime);
        let socket = runtime.wrap_udp_socket(socket)?;
        let weak = Arc::downgrade(&socket);
        let (socket, announcements) = SharedSocket::wrap(socket);
        let endpoint_config = EndpointConfig::default();
        Ok(Port {
            endpoint: Endpoint::new_with_abstract_socket(endpoint_config, config, socket, runtime)?,
            socket: weak,
            identity: identity.clone(),
            announcements,
        })
    }

    /// Sends an announcement to a broadcast address and port.
    pub fn announce(&self, tag: &Tag, to: (Ipv4Addr, u16)) {
        let socket = self.socket.upgrade();
        let sent = socket.map(|socket| discovery::announce(&*socket, tag, to));
        if let Some(Err(error)) = sent {
            log::debug!("no announcement goes to {}: {error}", to.0);
        }
    }

    /// The bound address, with the actual port if port 0 was requested.
    pub fn listen_addr(&self) -> io::Result<SocketAddr> {
        self.endpoint.local_addr()
    }

    /// Connects to `HOST:PORT`. If the peer's key is not the `expected` one, this fails before any
    /// data is sent.
    ///
    /// Dropping the future cancels the attempt.
    pub async fn dial(
        &self,
        address: &str,
        protocol: &[u8],
        expected: Option<Key>,
    ) -> Result<(Connection, Key), RequestError> {
        let mut config = ClientConfig::new(trust::client(&self.identity, protocol));
        config.transport_config(transport());
        let connect = |at| {
            let connecting = self.endpoint.connect_with(config.clone(), at, "gateway");
            async move {
                let connecting =
                    connecting.map_err(|error| RequestError::Address(error.to_string()))?;
                let connection = connecting.await?;
                match key_of(&connection) {
                    Some(key) if expected.is_none_or(|expected| expected == key) => {
                        Ok((connection, key))
                    }
                    Some(key) => Err(RequestError::OtherKey(key)),
                    None => Err(RequestError::Silent("it shows no key".into())),
                }
            }
        };
        let addresses = resolve(address.to_owned()).await?;
        let connected = within(
            HANDSHAKE_TIMEOUT,
            first(addresses.iter().copied().map(connect)),
        )
        .await;
        connected.unwrap_or_else(|| Err(explain_silence(&addresses)))
    }

    /// Passes each incoming connection to `handle`, until the port is closed.
    pub async fn serve<T: Future<Output = ()> + Send>(
        &self,
        handle: impl Fn(Caller) -> T + Clone + Send + 'static,
    ) {
        // Each handshake in progress holds a clone, so the reference count is their number.
        let handshakes = Arc::new(());
        while let Some(call) = self.endpoint.accept().await {
            let count = Arc::strong_count(&handshakes) - 1;
            if count >= HANDSHAKES_MAX {
                call.refuse();
                continue;
            }
            if count >= UNVALIDATED_MAX && !call.remote_address_validated() {
                // If no Retry packet can be sent, the caller is refused.
                let _ = call.retry();
                continue;
            }
            let (permit, handle) = (handshakes.clone(), handle.clone());
            let answer = async move {
                let caller = within(HANDSHAKE_TIMEOUT, shake_hands(call)).await;
                drop(permit);
                if let Some(Some(caller)) = caller {
                    handle(caller).await;
                }
            };
            background::spawn(answer).detach();
        }
    }

    /// Closes all connections and the socket. Afterwards the address is free.
    pub async fn close(&self) {
        self.endpoint.close(0u32.into(), b"it stops");
        within(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await;
        // Rebind twice, because quinn keeps the previous socket after one rebind. Its connections
        // then release the socket too.
        for _ in 0..2 {
            let spare = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0));
            if let Err(error) = spare.and_then(|spare| self.endpoint.rebind(spare)) {
                log::debug!("a UDP socket stays open: {error}");
            }
        }
        let closed = async {
            while self.socket.strong_count() > 0 {
                Timer::after(Duration::from_millis(1)).await;
            }
        };
        within(CLOSE_TIMEOUT, closed).await;
    }
}

/// Binds a socket and enlarges its buffers. On a machine without IPv6, `[::]` falls back to
/// 0.0.0.0.
fn bind(at: SocketAddr) -> io::Result<UdpSocket> {
    let is_any_v6 = at.is_ipv6() && at.ip().is_unspecified();
    let socket = UdpSocket::bind(at).or_else(|error| match error.kind() {
        io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied => Err(error),
        _ if is_any_v6 => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, at.port())),
        _ => Err(error),
    })?;
    let bytes = SOCKET_BUFFER_BYTES;
    let raised = rustix::net::sockopt::set_socket_recv_buffer_size(&socket, bytes)
        .and_then(|()| rustix::net::sockopt::set_socket_send_buffer_size(&socket, bytes));
    if let Err(error) = raised {
        log::debug!("the buffers of the UDP socket stay as they are: {error}");
    }
    Ok(socket)
}

/// The error of a handshake that got no answer at these addresses.
fn explain_silence(addresses: &[SocketAddr]) -> RequestError {
    let mut mtus = addresses.iter().filter_map(|at| mtu_towards(*at));
    match mtus.find(|mtu| *mtu < MTU_MIN) {
        Some(mtu) => RequestError::Address(format!(
            "the route to it has an MTU of {mtu}, and QUIC needs {MTU_MIN}; raise the MTU of that \
             network interface or tunnel, as in ip link set eth0 mtu 1280"
        )),
        None => RequestError::Silent("timed out".into()),
    }
}

/// The MTU of an IPv4 route, as far as the system knows it. Nothing is sent to find it. That of an
/// IPv6 route is always large enough.
fn mtu_towards(address: SocketAddr) -> Option<u32> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(address).ok()?;
    rustix::net::sockopt::ip_mtu(&socket).ok()
}

fn transport() -> Arc<TransportConfig> {
    let mut config = TransportConfig::default();
    config
        .stream_receive_window(STREAM_WINDOW_BYTES.into())
        .receive_window(CALLER_WINDOW_BYTES.into())
        .send_window(SEND_WINDOW_BYTES)
        // A link needs a one-way stream for the greeting and one per lane. A request needs one
        // two-way stream.
        .max_concurrent_uni_streams(VarInt::from(Lane::ALL.len() as u32 + 1))
        .max_concurrent_bidi_streams(1u32.into())
        .datagram_receive_buffer_size(None)
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_idle_timeout(Some(VarInt::from(IDLE_MS_MAX).into()))
        .initial_rtt(FIRST_ROUND_TRIP);
    Arc::new(config)
}

/// Raises a connection's receive window to that of a link.
pub(crate) fn raise_receive_window(connection: &Connection) {
    connection.set_receive_window(LINK_WINDOW_BYTES.into());
}

async fn resolve(address: String) -> Result<Vec<SocketAddr>, RequestError> {
    let resolved = background::unblock(move || {
        let (host, port) = base::parse_address(&address)?;
        let found = base::resolve(&host, port);
        found.map_err(|error| format!("no address is known for {host}: {error}"))
    });
    resolved.await.map_err(RequestError::Address)
}

/// Runs the attempts concurrently, returns the first success and drops the rest. If all fail,
/// returns the last error.
pub(crate) async fn first<T>(
    attempts: impl IntoIterator<Item = impl Future<Output = Result<T, RequestError>>>,
) -> Result<T, RequestError> {
    let mut attempts: Vec<_> = attempts.into_iter().map(Box::pin).collect();
    let mut outcome = Err(RequestError::Address("there is none".into()));
    poll_fn(|cx| {
        attempts.retain_mut(|attempt| match attempt.as_mut().poll(cx) {
            _ if outcome.is_ok() => false,
            Poll::Ready(ended) => {
                outcome = ended;
                false
            }
            Poll::Pending => true,
        });
        match attempts.is_empty() || outcome.is_ok() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
    outcome
}

async fn shake_hands(call: Incoming) -> Option<Caller> {
    let connection = call.await.ok()?;
    let data = connection.handshake_data()?;
    let data = data.downcast::<HandshakeData>().ok()?;
    let mut address = connection.remote_address();
    address.set_ip(address.ip().to_canonical());
    Some(Caller {
        key: key_of(&connection)?,
        protocol: data.protocol?,
        connection,
        address,
    })
}

/// The key that the other side has proved to hold.
fn key_of(connection: &Connection) -> Option<Key> {
    let presented = connection.peer_identity()?;
    let presented = presented.downcast::<Vec<CertificateDer>>().ok()?;
    presented.first().map(|key| Key::of(key))
}

impl From<ConnectionError> for RequestError {
    fn from(error: ConnectionError) -> RequestError {
        match error {
            ConnectionError::ApplicationClosed(close_frame) if !close_frame.reason.is_empty() => {
                RequestError::Refused(String::from_utf8_lossy(&close_frame.reason).into_owned())
            }
            ConnectionError::TransportError(local) if is_tls_alert(local.code) => other_program(),
            ConnectionError::ConnectionClosed(close_frame)
                if is_tls_alert(close_frame.error_code) =>
            {
                other_program()
            }
            error => RequestError::Silent(error.to_string()),
        }
    }
}

/// QUIC has a range of codes for the alerts of TLS (RFC 9001 §4.8).
fn is_tls_alert(code: quinn::TransportErrorCode) -> bool {
    (0x100..0x200).contains(&u64::from(code))
}

fn other_program() -> RequestError {
    let why = "the TLS handshake failed: the port belongs to another program, or to a gateway \
               where a referee is expected, or the reverse";
    RequestError::Silent(why.into())
}

/// The reason why there is no answer from another machine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The address cannot be used, for the given reason.
    #[error("the address cannot be used: {0}")]
    Address(String),
    /// Nobody answered there, or the connection was lost. Asking again may help.
    #[error("no answer: {0}")]
    Silent(String),
    /// The machine at that address has an unexpected key, which is given here.
    #[error("another machine is there, its key is {0}")]
    OtherKey(Key),
    /// The peer refused, and gave this reason.
    #[error("it refuses: {0}")]
    Refused(String),
}

#[cfg(test)]
mod tests {
    use smol::block_on;

    use super::*;

    #[test]
    fn concurrent_dials_succeed_and_close_frees_the_address() {
        let identity = Identity::open(tempfile::tempdir().unwrap().path()).unwrap();
        // No other test asks for a port of this address.
        let any = "127.0.48.83:0".parse().unwrap();
        let port = Port::open(any, &identity, &[b"test"]).unwrap();
        let (listen, served) = (port.listen_addr().unwrap(), port.clone());
        let take = |caller: Caller| async move { drop(caller.connection.closed().await) };
        let serving = smol::spawn(async move { served.serve(take).await });
        block_on(async {
            let caller = Port::open_to_dial(&identity).unwrap();
            let calls = (0..3 * UNVALIDATED_MAX).map(|_| {
                let (caller, at, key) = (caller.clone(), listen.to_string(), identity.key());
                smol::spawn(async move { caller.dial(&at, b"test", Some(key)).await })
            });
            let calls: Vec<_> = calls.collect();
            let mut connections = Vec::new();
            for call in calls {
                connections.push(call.await.unwrap());
            }
            port.close().await;
            serving.await;
            // Another thread may still be closing the socket, and `close` waits only briefly.
            let free = async {
                while UdpSocket::bind(listen).is_err() {
                    Timer::after(Duration::from_millis(10)).await;
                }
            };
            assert!(within(Duration::from_secs(10), free).await.is_some());
        });
    }
}
