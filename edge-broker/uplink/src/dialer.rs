//! Opens a connection to an uplink's server, handling DNS, TCP, an optional proxy and TLS.
//!
//! Errors name the [`Stage`] that failed, to help with diagnosis. The application protocol and the
//! login are left to the caller.

mod proxy;
mod tls;

use std::{io::ErrorKind, net::SocketAddr, sync::Arc, time::Duration};

use base::background::BoxFuture;
use base::{background, within};
use smol::{
    future::FutureExt,
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use self::proxy::Refusal;
pub use self::{proxy::Proxy, tls::TlsOptions};
use crate::{
    Cause, ConnectError, Label, Meter, Stage, Traffic, meter::Metered, plain_message,
    timeout::stalled, url::Server,
};

/// The timeout for DNS resolution, for a TCP connect and for a stalled TLS handshake.
const STAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for a proxy, which has to resolve the name and connect before it responds.
const PROXY_TIMEOUT: Duration = Duration::from_secs(30);

/// The default for the idle time after which TCP sends a keepalive probe.
pub const TCP_KEEP_ALIVE_S: u64 = 120;

/// A stream with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Makes the connections of one uplink.
#[derive(Debug, Clone)]
pub struct Dialer {
    label: Label,
    proxy: Option<Proxy>,
    tls: Option<tls::Tls>,
    meter: Arc<Meter>,
    keep_alive_s: u64,
}

/// A new connection on which no application data has been sent.
pub struct Dialed {
    /// The byte stream.
    pub stream: Box<dyn Stream>,
    /// The traffic counters, used to detect a stalled connection.
    pub traffic: Arc<Traffic>,
    /// `host:port`, for error messages.
    pub address: String,
    /// Whether the connection is safe from eavesdropping, because it uses TLS or loopback.
    pub is_private: bool,
}

/// A socket, its counters, and the address at its other end.
type Opened = (Metered, Arc<Traffic>, SocketAddr);

impl Dialer {
    /// Creates a dialer that counts the traffic of all its connections in `meter`.
    pub fn new(label: Label, tls: Option<TlsOptions>, meter: Arc<Meter>) -> Self {
        let tls = tls.map(|options| tls::Tls::new(label.clone(), tls::CA_FILE, options));
        Self {
            label,
            proxy: None,
            tls,
            meter,
            keep_alive_s: TCP_KEEP_ALIVE_S,
        }
    }

    /// Sets the idle time after which TCP sends a keepalive probe.
    #[must_use]
    pub fn probing_after(self, keep_alive_s: u64) -> Self {
        Self {
            keep_alive_s,
            ..self
        }
    }

    /// Makes this dialer connect through the proxy, if there is one.
    #[must_use]
    pub fn through(self, proxy: Option<Proxy>) -> Self {
        Self { proxy, ..self }
    }

    /// Returns a dialer with the same proxy and meter but other TLS options, for a different
    /// server. `ca_key` is the setting that names its CA file.
    pub(crate) fn with_tls(&self, ca_key: &'static str, tls: Option<TlsOptions>) -> Self {
        Self {
            label: self.label.clone(),
            proxy: self.proxy.clone(),
            tls: tls.map(|options| tls::Tls::new(self.label.clone(), ca_key, options)),
            meter: self.meter.clone(),
            keep_alive_s: self.keep_alive_s,
        }
    }

    /// The uplink that this dialer belongs to.
    pub fn label(&self) -> &Label {
        &self.label
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub(crate) fn proxy(&self) -> Option<&Server> {
        self.proxy.as_ref().map(Proxy::server)
    }

    /// Connects to the first address of `host` that answers, or has the proxy do so.
    pub async fn dial(&self, host: &str, port: u16) -> Result<Dialed, ConnectError> {
        let address = format!("{host}:{port}");
        let (socket, traffic, peer) = match &self.proxy {
            None => self.open(host, port).await?,
            Some(proxy) => self.open_tunnel(proxy, host, port).await.map_err(|why| {
                let reason = format!("the proxy {} {}", proxy.server(), why.message);
                let error = ConnectError::new(Stage::Proxy, &address, reason).because(why.cause);
                error.denied_if(why.cause == Cause::ProxyLogin)
            })?,
        };
        let stream = self.secure(host, &address, socket, &traffic).await?;
        let is_local = self.proxy.is_none() && peer.ip().is_loopback();
        Ok(Dialed {
            stream,
            traffic,
            address,
            is_private: self.has_tls() || is_local,
        })
    }

    fn open<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, Result<Opened, ConnectError>> {
        Box::pin(async move {
            let failed =
                |stage, why: String| ConnectError::new(stage, &format!("{host}:{port}"), why);
            let resolved = if base::is_multicast_name(host) {
                let host = host.to_owned();
                let found =
                    with_timeout(background::unblock(move || base::resolve(&host, port))).await;
                found.map_err(|why| failed(Stage::Dns, why).because(Cause::MulticastDns))?
            } else {
                let found = with_timeout(smol::net::resolve((host, port))).await;
                found.map_err(|why| failed(Stage::Dns, why))?
            };
            if resolved.is_empty() {
                return Err(failed(Stage::Dns, "the name has no address".into()));
            }
            let (socket, peer) = self
                .connect(&resolved)
                .await
                .map_err(|why| failed(Stage::Tcp, why))?;
            let (socket, traffic) = Metered::new(socket, self.meter.clone());
            Ok((socket, traffic, peer))
        })
    }

    async fn open_tunnel(&self, proxy: &Proxy, host: &str, port: u16) -> Result<Opened, Refusal> {
        let password = match proxy.password_file.as_str() {
            "" => Ok(String::new()),
            path => self.read_secret(Proxy::PASSWORD_FILE, path, "").await,
        };
        let password = password.map_err(|it| Refusal::login(&it.reason))?;
        let opened = self.open(&proxy.server().host, proxy.server().port).await;
        let mut opened = opened
            .map_err(|it| Refusal::unreachable(format!("cannot be reached: {}", it.reason)))?;
        let host = host.to_owned();
        let target = Server { host, port };
        let tunnel = proxy.tunnel(&mut opened.0, &target, &password);
        let timed_out = || format!("gives no answer within {} s", PROXY_TIMEOUT.as_secs());
        let outcome = within(PROXY_TIMEOUT, tunnel).await;
        outcome.ok_or_else(|| Refusal::unreachable(timed_out()))??;
        Ok(opened)
    }

    async fn secure(
        &self,
        host: &str,
        address: &str,
        socket: Metered,
        traffic: &Traffic,
    ) -> Result<Box<dyn Stream>, ConnectError> {
        let Some(tls) = &self.tls else {
            return Ok(Box::new(socket));
        };
        let timeout = async {
            stalled(traffic, STAGE_TIMEOUT).await;
            Err(ConnectError::new(Stage::Tls, address, no_answer()).silent())
        };
        Ok(Box::new(
            tls.handshake(host, address, socket).or(timeout).await?,
        ))
    }

    /// Reads the password or key in the file that `key` names, without its final line break.
    ///
    /// The file is read for each connection, so that a new secret needs no restart.
    pub async fn read_secret(
        &self,
        key: &str,
        path: &str,
        address: &str,
    ) -> Result<String, ConnectError> {
        let path = path.to_owned();
        match background::unblock(move || base::read_secret(&path)).await {
            Ok(secret) => Ok(secret.trim_end_matches(['\n', '\r']).to_owned()),
            Err(why) => {
                let reason = format!("{}: {why}", self.label.key(key));
                Err(ConnectError::new(Stage::PasswordFile, address, reason))
            }
        }
    }

    async fn connect(&self, addresses: &[SocketAddr]) -> Result<(TcpStream, SocketAddr), String> {
        let mut last_error = String::new();
        for address in addresses {
            let connected = async {
                let connected = TcpStream::connect(address).await;
                if connected
                    .as_ref()
                    .is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused)
                {
                    self.meter.add_refused();
                }
                connected
            };
            match with_timeout(connected).await {
                Ok(stream) => {
                    tune(&stream, self.keep_alive_s);
                    return Ok((stream, *address));
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }
}

/// Disables Nagle's algorithm, and enables keepalive. On an idle connection, that detects a dead
/// peer and keeps the entry in a NAT router.
///
/// `TCP_USER_TIMEOUT` is not set, because over a slow modem or tunnel it closes connections that
/// are still making progress. Callers detect missing responses with [`stalled`] instead.
fn tune(stream: &TcpStream, keep_alive_s: u64) {
    use rustix::net::sockopt;
    let _ = stream.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(stream, true);
    let _ = sockopt::set_tcp_keepidle(stream, Duration::from_secs(keep_alive_s));
    let _ = sockopt::set_tcp_keepintvl(stream, Duration::from_secs(10));
    let _ = sockopt::set_tcp_keepcnt(stream, 3);
}

async fn with_timeout<T>(work: impl Future<Output = std::io::Result<T>>) -> Result<T, String> {
    let outcome = within(STAGE_TIMEOUT, work).await.ok_or_else(no_answer)?;
    outcome.map_err(|error| plain_message(&error))
}

fn no_answer() -> String {
    format!("no answer within {} s", STAGE_TIMEOUT.as_secs())
}

#[cfg(test)]
mod tests;
