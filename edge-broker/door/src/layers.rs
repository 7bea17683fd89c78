//! The layers between a socket and its protocol: TLS, a WebSocket, both or none.

use std::sync::Arc;

use rustls_pki_types::CertificateDer;

use crate::tls::Established;
use crate::websocket::{self, refusal};
use crate::{Refused, Stream, Tls, linger};

/// The layers of a listener.
#[derive(Clone, Debug, Default)]
pub struct Layers {
    /// The listener's certificate, if it speaks TLS.
    pub tls: Option<Arc<Tls>>,
    /// Whether the listener speaks WebSocket.
    pub websocket: bool,
}

/// A connection whose TLS and WebSocket handshakes are complete.
#[derive(Debug)]
pub struct Opened {
    /// The stream that carries the application protocol.
    pub stream: Stream,
    /// The certificate that the client presented, which a configured authority has signed.
    pub certificate: Option<CertificateDer<'static>>,
    /// Whether the peer is a browser or a proxy, whose address may not be that of the real client.
    pub is_for_others: bool,
}

const PLAIN_MQTT: &str = "this is MQTT without TLS, and the port speaks TLS: connect with mqtts:// \
                          instead of mqtt://, and give the client the file of the authority \
                          (ca.crt)";
const PLAIN_HTTP: &str = "this is HTTP or a WebSocket without TLS, and the port speaks TLS: \
                          connect with wss:// instead of ws://";
const NO_TLS: &str = "the port speaks TLS, and this is something else";

/// The memory that each layer of an idle connection uses, as measured by the test `memory`.
const TLS_BYTES: usize = 7500;
const WEBSOCKET_BYTES: usize = 500;

impl Layers {
    /// The memory that these layers use per connection.
    pub fn held_bytes(&self) -> usize {
        usize::from(self.tls.is_some()) * TLS_BYTES + usize::from(self.websocket) * WEBSOCKET_BYTES
    }

    /// The URL scheme that clients use for a listener with these layers.
    pub fn scheme(&self) -> &'static str {
        match (self.tls.is_some(), self.websocket) {
            (false, false) => "mqtt",
            (true, false) => "mqtts",
            (false, true) => "ws",
            (true, true) => "wss",
        }
    }

    /// Whether there is a layer at all.
    pub fn is_any(&self) -> bool {
        self.tls.is_some() || self.websocket
    }

    /// Performs each layer's handshake in turn. Returns `None` if the client disconnects first.
    ///
    /// There is no timeout. The caller must impose one, and may drop the future at any point.
    pub async fn open(&self, stream: Stream) -> Option<Result<Opened, Refused>> {
        let opened = self.open_by_name(stream).await?;
        Some(opened.map(|(opened, _)| opened))
    }

    /// Like `open`, but also returns the server name (SNI) from the client's TLS handshake.
    pub async fn open_by_name(
        &self,
        stream: Stream,
    ) -> Option<Result<(Opened, Option<String>), Refused>> {
        let mut name = None;
        let mut opened = Opened {
            stream,
            certificate: None,
            is_for_others: false,
        };
        if let Some(tls) = &self.tls {
            match open_tls(tls, opened.stream).await? {
                Ok(handshake) => (opened.stream, opened.certificate, name) = handshake,
                Err(refused) => return Some(Err(refused)),
            }
        }
        if self.websocket {
            match websocket::accept(opened.stream).await? {
                Ok((stream, is_for_others)) => {
                    (opened.stream, opened.is_for_others) = (stream, is_for_others);
                }
                Err(refused) => return Some(Err(refused)),
            }
        }
        Some(Ok((opened, name)))
    }
}

async fn open_tls(tls: &Arc<Tls>, mut stream: Stream) -> Option<Result<Established, Refused>> {
    let Some(message) = non_tls_message(stream.first_byte().await?) else {
        return Some(tls.establish(stream).await);
    };
    if message == PLAIN_HTTP {
        linger(&mut stream, refusal("400 Bad Request", message).as_bytes()).await;
    }
    Some(Err(Refused::new(message)))
}

/// Returns the error message for a connection whose first byte does not start a TLS handshake.
fn non_tls_message(first: u8) -> Option<&'static str> {
    match first {
        0x16 => None,
        0x10 => Some(PLAIN_MQTT),
        b'A'..=b'Z' => Some(PLAIN_HTTP),
        _ => Some(NO_TLS),
    }
}

#[cfg(test)]
mod tests;
