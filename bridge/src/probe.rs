//! A connection to a broker for command-line tools. It has no will, and no persistent session
//! unless the caller requests one.

use std::io;
use std::time::Duration;

use base::within;
use bytes::BytesMut;
use mqtt_door::codec::client::{
    DISCONNECT, Decoder, ServerConnAck, ServerPacket, encode_connect, encode_subscribe,
};
use mqtt_door::codec::packet::RetainHandling;
use smol::io::{AsyncReadExt, AsyncWriteExt};
use uplink::timeout::ANSWER_TIMEOUT;
use uplink::{ConnectError, Dialed, Stage};

use crate::dial::{Endpoint, socket_error};
use crate::mapping::Subscription;
use crate::settings::{Dialect, Login, Settings};

/// Larger messages are skipped.
const MESSAGE_BYTES_MAX: usize = 4096;

pub(super) struct Probe {
    pub dialed: Dialed,
    pub dialect: Dialect,
    decoder: Decoder,
    received: BytesMut,
}

fn connect_packet(
    settings: &Settings,
    (dialect, login): (Dialect, &Login),
    client_id: &str,
    is_clean: bool,
) -> BytesMut {
    let mut connect = settings.connect(dialect, login);
    connect.client_id = client_id.to_owned().into();
    (connect.clean, connect.will) = (is_clean, None);
    if is_clean {
        connect.properties.session_expiry_s = 0;
    }
    let mut packet = BytesMut::new();
    encode_connect(&connect, &mut packet);
    packet
}

impl Probe {
    /// Connects with the best dialect that the broker accepts.
    pub async fn connect(
        settings: &Settings,
        endpoint: &Endpoint,
        client_id: &str,
        is_clean: bool,
    ) -> Result<(Probe, ServerConnAck), ConnectError> {
        let mut dialects = settings.dialects();
        loop {
            let dialect = dialects.remove(0);
            let (dialed, login) = endpoint.dial(settings).await?;
            let mut probe = Probe {
                dialed,
                dialect,
                decoder: Decoder::new(dialect.version(), MESSAGE_BYTES_MAX),
                received: BytesMut::new(),
            };
            let packet = connect_packet(settings, (dialect, &login), client_id, is_clean);
            probe.send(&packet).await;
            let (try_next_dialect, mut error) = match probe.answer().await {
                Ok(ServerPacket::ConnAck(connack)) => {
                    match settings.refusal(&endpoint.address, dialect, &connack) {
                        None => return Ok((probe, connack)),
                        Some(error) => (dialect.is_refused_by(&connack), error),
                    }
                }
                Ok(_) => (true, probe.error(Stage::Protocol, "no CONNACK came")),
                Err(error) => (error.stage == Stage::Broken, error),
            };
            if error.stage == Stage::Broken {
                error.stage = Stage::Protocol;
            }
            if !try_next_dialect || dialects.is_empty() {
                return Err(error);
            }
        }
    }

    pub fn error(&self, stage: Stage, reason: impl std::fmt::Display) -> ConnectError {
        ConnectError::new(stage, &self.dialed.address, reason)
    }

    /// Sends a packet. Write errors are ignored, because the next read reports the cause more
    /// precisely.
    pub async fn send(&mut self, packet: &[u8]) {
        if self.dialed.stream.write_all(packet).await.is_ok() {
            drop(self.dialed.stream.flush().await);
        }
    }

    pub async fn subscribe(&mut self, subscription: &Subscription, retained: RetainHandling) {
        let (mut packet, request) = (BytesMut::new(), subscription.request(retained));
        encode_subscribe(self.dialect.version(), 1, &[request], &mut packet);
        self.send(&packet).await;
    }

    /// Sends DISCONNECT, and waits briefly for the broker to close the connection.
    pub async fn disconnect(mut self) {
        self.send(DISCONNECT).await;
        within(Duration::from_secs(1), self.answer()).await;
    }

    /// Waits for the next packet that is not a PUBLISH.
    pub async fn answer(&mut self) -> Result<ServerPacket, ConnectError> {
        let answer = async {
            loop {
                match self.receive().await? {
                    ServerPacket::Publish(_) | ServerPacket::Unusable(..) => {}
                    packet => return Ok(packet),
                }
            }
        };
        let answer = within(ANSWER_TIMEOUT, answer).await;
        answer.unwrap_or_else(|| Err(self.io_error(&io::ErrorKind::TimedOut.into())))
    }

    /// Waits for the next packet. Cancel-safe.
    pub async fn receive(&mut self) -> Result<ServerPacket, ConnectError> {
        self.read().await.map_err(|error| self.io_error(&error))
    }

    fn io_error(&self, error: &io::Error) -> ConnectError {
        socket_error(&self.dialed.address, error)
    }

    async fn read(&mut self) -> io::Result<ServerPacket> {
        let mut chunk = vec![0; 4096];
        loop {
            let decoded = self.decoder.decode(&mut self.received);
            if let Some(packet) = decoded.map_err(|error| io::Error::other(error.what))? {
                return Ok(packet);
            }
            match self.dialed.stream.read(&mut chunk).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => self.received.extend_from_slice(&chunk[..count]),
            }
        }
    }
}
