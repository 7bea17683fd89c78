//! A connection to a Kafka broker: version negotiation, SASL login and request framing.
//!
//! [`uplink::Dialer`] provides the socket and TLS. [`crate::control`] and [`crate::producer`] build
//! the requests and interpret the responses.

mod sasl;
mod scram;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use base::background::BoxFuture;
use base::pki::words::tls_error;
use kafka_wire::{
    Bytes, BytesMut,
    protocol::{
        ApiKey, ApiVersionsRequest, ProtocolError, Request, parse_response, request_frame,
        split_frame,
    },
};
use smol::{
    future::FutureExt,
    io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf},
};
use uplink::{
    ConnectError, Dialed, Label, Meter, Stage, Stream, Traffic, plain_message,
    timeout::{ANSWER_TIMEOUT, stalled, transit_ms},
};

use crate::config::CentralConfig;

/// The size limit for a response, which allows for the metadata of a large cluster.
const FRAME_BYTES_MAX: usize = 8 << 20;
/// The error for a response with the wrong correlation id, after which the connection cannot be
/// trusted.
pub(crate) const CORRELATION_MISMATCH: &str = "an answer to another request";
/// The client id sent in every request.
const CLIENT_ID: &str = "edge-broker";
/// The error code for an `ApiVersions` request in a version that the broker does not support.
const UNSUPPORTED_VERSION: [u8; 2] = 35_i16.to_be_bytes();

/// Opens connections with the configured transport and login.
#[derive(Debug, Clone)]
pub(crate) struct Dialer {
    transport: Arc<uplink::Dialer>,
    login: Arc<sasl::Login>,
    idle_max: Option<Duration>,
    acks_timeout: Duration,
    /// The number of non-pipelined requests since the start whose timeout may have been due to a
    /// slow link.
    timeouts: Arc<AtomicU32>,
}

/// For how long a connection may be used, and how to replace it then.
///
/// The connection is replaced rather than logged in again, because a broker refuses that when the
/// new token has another principal, as one of a new AWS session does.
pub(crate) struct Lease {
    dialer: Dialer,
    server: (String, u16),
    /// Shortly after this, the broker closes the connection at the next request.
    expires_at: Option<Instant>,
    used_at: Instant,
}

/// A connection that is ready for requests.
pub(crate) struct Connection {
    pub address: String,
    pub versions: Versions,
    lease: Lease,
    pub traffic: Arc<Traffic>,
    reader: FrameReader,
    writer: FrameWriter,
}

/// The receiving half.
pub(crate) struct FrameReader {
    half: ReadHalf<Box<dyn Stream>>,
    buffer: BytesMut,
    chunk: Box<[u8]>,
}

/// The sending half.
pub(crate) struct FrameWriter {
    half: WriteHalf<Box<dyn Stream>>,
    correlation: i32,
}

/// The API key, minimum version and maximum version of each request that a broker supports.
#[derive(Debug, Clone, Default)]
pub(crate) struct Versions(Vec<(i16, i16, i16)>);

impl Versions {
    /// The newest version both sides know, not above `max`.
    pub fn pick<M: Request>(&self, max: i16) -> Option<i16> {
        let (_, low, high) = self.0.iter().find(|(key, ..)| *key == M::KEY as i16)?;
        let version = (*high).min(M::VERSIONS.1).min(max);
        (version >= (*low).max(M::VERSIONS.0)).then_some(version)
    }
}

impl Dialer {
    pub fn new(label: Label, config: &CentralConfig, meter: Arc<Meter>) -> Self {
        let transport = uplink::Dialer::new(label, config.tls.options(), meter);
        Self {
            transport: Arc::new(config.configure(transport)),
            login: Arc::new(sasl::Login::new(config)),
            idle_max: (config.idle_s_max > 0).then(|| Duration::from_secs(config.idle_s_max)),
            acks_timeout: Duration::from_secs(config.acks_timeout_s),
            timeouts: Arc::default(),
        }
    }

    /// Returns the label of the uplink that this dialer belongs to.
    pub fn label(&self) -> &Label {
        self.transport.label()
    }

    /// Returns the underlying socket dialer.
    pub fn transport(&self) -> &uplink::Dialer {
        &self.transport
    }

    /// Connects, and logs in.
    pub fn dial<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Connection, ConnectError>> {
        Box::pin(async move {
            let dialed = self.transport.dial(host, port).await?;
            self.protect_secret(&dialed)?;
            let lease = Lease {
                dialer: self.clone(),
                server: (host.to_owned(), port),
                expires_at: None,
                used_at: Instant::now(),
            };
            let mut connection = Connection::new(dialed, lease);
            connection.learn_versions().await?;
            self.login.run(&mut connection, &self.transport).await?;
            Ok(connection)
        })
    }

    /// Refuses a login that would send its secret unencrypted over the network. The bootstrap
    /// addresses are validated for this too, but brokers may advertise other addresses.
    fn protect_secret(&self, dialed: &Dialed) -> Result<(), ConnectError> {
        let plaintext_risk = self.login.plaintext_risk(&self.label().key(""));
        let Some(reason) = plaintext_risk.filter(|_| !dialed.is_private) else {
            return Ok(());
        };
        Err(ConnectError::new(Stage::Sasl, &dialed.address, reason))
    }
}

impl Lease {
    /// Whether the connection may still be used for a request. If so, its idle timer is reset.
    pub fn admits_request(&mut self) -> bool {
        let now = Instant::now();
        let is_idle = (self.dialer.idle_max).is_some_and(|max| now >= self.used_at + max);
        let admits = !is_idle && self.expires_at.is_none_or(|end| now < end);
        if admits {
            self.used_at = now;
        }
        admits
    }

    /// A new connection to the same broker.
    async fn renew(&self) -> Result<Connection, ConnectError> {
        Box::pin(self.dialer.dial(&self.server.0, self.server.1)).await
    }
}

/// Whether a slow link could explain a request's timeout. A small request arrives in time even at
/// the lowest assumed rate.
fn may_be_slow_link(key: ApiKey, bytes: usize) -> bool {
    key == ApiKey::Produce && Duration::from_millis(transit_ms(bytes, u32::MAX)) > ANSWER_TIMEOUT
}

impl Connection {
    fn new(dialed: Dialed, lease: Lease) -> Self {
        let (reader, writer) = smol::io::split(dialed.stream);
        Self {
            address: dialed.address,
            versions: Versions::default(),
            lease,
            traffic: dialed.traffic,
            reader: FrameReader {
                half: reader,
                buffer: BytesMut::new(),
                chunk: vec![0; 16 << 10].into_boxed_slice(),
            },
            writer: FrameWriter {
                half: writer,
                correlation: 0,
            },
        }
    }

    /// Sends a request and waits for its response. If the lease has expired, the connection is
    /// replaced first.
    pub async fn call<M: Request>(
        &mut self,
        version: i16,
        message: &M,
    ) -> Result<M::Response, ConnectError> {
        self.renew_if_expired().await?;
        self.ask(version, message).await
    }

    /// Waits until the idle connection ends, and returns its idle time in milliseconds. Bytes that
    /// nobody has asked for also end it. Cancel-safe.
    pub async fn closed(&mut self) -> u64 {
        let _ = self.reader.next().await;
        self.lease.used_at.elapsed().as_millis() as u64
    }

    async fn renew_if_expired(&mut self) -> Result<(), ConnectError> {
        if !self.lease.admits_request() {
            *self = self.lease.renew().await?;
        }
        Ok(())
    }

    /// Extends the timeout of the next response by `wait`, for a request that asks the broker to
    /// wait.
    pub async fn expect_wait(&mut self, wait: Duration) -> Result<(), ConnectError> {
        self.renew_if_expired().await?;
        self.traffic.expect_silence(wait);
        Ok(())
    }

    async fn ask<M: Request>(
        &mut self,
        version: i16,
        message: &M,
    ) -> Result<M::Response, ConnectError> {
        let address = self.address.clone();
        let protocol = |error: ProtocolError| ConnectError::new(Stage::Protocol, &address, error);
        let lost = |error: io::Error| ConnectError::of_io(&address, &error);
        let frame = self.writer.frame(version, message).map_err(protocol)?;
        let frame = self.exchange(M::KEY, &frame).await.map_err(lost)?;
        let (correlation_id, response) = parse_response::<M>(version, frame).map_err(protocol)?;
        if correlation_id != self.writer.correlation {
            return Err(ConnectError::new(
                Stage::Protocol,
                &address,
                CORRELATION_MISMATCH,
            ));
        }
        Ok(response)
    }

    /// Sends a frame and waits for the response. Times out only if no bytes are being transferred.
    async fn exchange(&mut self, key: ApiKey, frame: &[u8]) -> io::Result<Bytes> {
        let timeouts = &self.lease.dialer.timeouts;
        let transit_ms = transit_ms(frame.len(), timeouts.load(Ordering::Relaxed));
        let limit = self.answer_timeout(key) + Duration::from_millis(transit_ms);
        let answer = async {
            self.writer.send(frame).await?;
            self.reader.next().await
        };
        let timeout = async {
            stalled(&self.traffic, limit).await;
            timeouts.fetch_add(
                u32::from(may_be_slow_link(key, frame.len())),
                Ordering::Relaxed,
            );
            Err(io::ErrorKind::TimedOut.into())
        };
        answer.or(timeout).await
    }

    /// Extends the timeout of the next response by the `throttle_time_ms` of the last one.
    pub fn throttled(&self, throttle_time_ms: i32) {
        let time = Duration::from_millis(throttle_time_ms.max(0) as u64);
        self.traffic.expect_silence(time);
    }

    /// How long a leader may wait for its replicas.
    pub fn acks_timeout_ms(&self) -> i32 {
        self.lease.dialer.acks_timeout.as_millis() as i32
    }

    /// Returns how long to wait for a response. The broker's own timeout expires well before that.
    pub fn answer_timeout(&self, key: ApiKey) -> Duration {
        match key {
            ApiKey::Produce => {
                ANSWER_TIMEOUT.max(self.lease.dialer.acks_timeout + ANSWER_TIMEOUT / 2)
            }
            _ => ANSWER_TIMEOUT,
        }
    }

    /// Returns the version to use for an API, or an error if there is no common version.
    pub fn version<M: Request>(&self, max: i16) -> Result<i16, ConnectError> {
        self.versions.pick::<M>(max).ok_or_else(|| {
            let reason = format!(
                "the broker does not offer {:?} in a version we know",
                M::KEY
            );
            ConnectError::new(Stage::Protocol, &self.address, reason)
        })
    }

    /// Splits the connection into its halves, for pipelining requests.
    pub fn split(self) -> (FrameReader, FrameWriter, Lease) {
        (self.reader, self.writer, self.lease)
    }

    /// Requests the broker's API versions. As the first request, this also shows whether the peer
    /// is a Kafka broker.
    async fn learn_versions(&mut self) -> Result<(), ConnectError> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(CLIENT_ID.to_owned().into())
            .with_client_software_version(env!("CARGO_PKG_VERSION").to_owned().into());
        let address = self.address.clone();
        let protocol_error = |reason: String| ConnectError::new(Stage::Protocol, &address, reason);
        let unanswered = |error: io::Error| match error.kind() {
            io::ErrorKind::TimedOut => {
                protocol_error("no answer to the first request".into()).silent()
            }
            _ if tls_error(&error).is_some() => ConnectError::of_io(&address, &error),
            _ => protocol_error(format!("{} at the first request", plain_message(&error))),
        };
        let mut version = 3;
        loop {
            let frame = self.writer.frame(version, &request);
            let frame = frame.map_err(|e| protocol_error(e.to_string()))?;
            let frame = self
                .exchange(ApiKey::ApiVersions, &frame)
                .await
                .map_err(unanswered)?;
            // A broker that does not know our version answers in the oldest (KIP-511).
            if version > 0 && frame.get(4..6) == Some(&UNSUPPORTED_VERSION) {
                version = 0;
                continue;
            }
            let parsed = parse_response::<ApiVersionsRequest>(version, frame);
            let (_, response) = parsed.map_err(|e| protocol_error(e.to_string()))?;
            let keys = response.api_keys.iter();
            self.versions = Versions(
                keys.map(|k| (k.api_key, k.min_version, k.max_version))
                    .collect(),
            );
            return Ok(());
        }
    }
}

impl FrameReader {
    /// Reads the next frame, without its size prefix. Cancel-safe.
    pub async fn next(&mut self) -> io::Result<Bytes> {
        loop {
            let frame = split_frame(&mut self.buffer, FRAME_BYTES_MAX);
            let invalid = |error: ProtocolError| {
                io::Error::new(io::ErrorKind::InvalidData, error.to_string())
            };
            if let Some(frame) = frame.map_err(invalid)? {
                return Ok(frame);
            }
            match self.half.read(&mut self.chunk).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                bytes => self.buffer.extend_from_slice(&self.chunk[..bytes]),
            }
        }
    }
}

impl FrameWriter {
    /// Encodes a request under the next correlation id.
    pub fn frame<M: Request>(
        &mut self,
        version: i16,
        message: &M,
    ) -> Result<BytesMut, ProtocolError> {
        self.correlation = self.correlation.wrapping_add(1);
        request_frame(version, self.correlation, Some(CLIENT_ID), message)
    }

    /// Returns the correlation id of the latest request.
    pub fn correlation(&self) -> i32 {
        self.correlation
    }

    /// Writes a whole frame.
    pub async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        self.half.write_all(frame).await?;
        self.half.flush().await
    }
}

#[cfg(test)]
mod tests;
