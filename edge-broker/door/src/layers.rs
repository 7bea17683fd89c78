//! The layers between a socket and its protocol: TLS, a WebSocket, both or none.

use std::sync::Arc;

use rustls_pki_types::CertificateDer;

use crate::tls::Shaken;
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

/// A connection whose layers are there.
#[derive(Debug)]
pub struct Opened {
    /// The bytes of its protocol.
    pub stream: Stream,
    /// The certificate that the client showed; an authority of ours signed it.
    pub certificate: Option<CertificateDer<'static>>,
    /// Others may be behind it than its address tells: the page of a browser, or a proxy.
    pub is_for_others: bool,
}

const PLAIN_MQTT: &str = "this is MQTT without TLS, and the port speaks TLS: connect with mqtts:// \
                          instead of mqtt://, and give the client the file of the authority \
                          (ca.crt)";
const PLAIN_HTTP: &str = "this is HTTP or a WebSocket without TLS, and the port speaks TLS: \
                          connect with wss:// instead of ws://";
const NO_TLS: &str = "the port speaks TLS, and this is something else";

/// The memory of an open connection's layer while it is quiet. The test `memory` measures both.
const TLS_BYTES: usize = 7500;
const WEBSOCKET_BYTES: usize = 500;

impl Layers {
    /// The memory that they take for each connection.
    pub fn held_bytes(&self) -> usize {
        usize::from(self.tls.is_some()) * TLS_BYTES + usize::from(self.websocket) * WEBSOCKET_BYTES
    }

    /// The scheme of an address behind them, as clients write it.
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

    /// Opens one after the other; none if the client leaves before.
    ///
    /// Takes as long as the client does: the caller sets the limit, and may drop it midway.
    pub async fn open(&self, stream: Stream) -> Option<Result<Opened, Refused>> {
        let opened = self.open_by_name(stream).await?;
        Some(opened.map(|(opened, _)| opened))
    }

    /// Like `open`, but with the server name that the client asked for in its TLS handshake.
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
                Ok(shaken) => (opened.stream, opened.certificate, name) = shaken,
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

async fn open_tls(tls: &Arc<Tls>, mut stream: Stream) -> Option<Result<Shaken, Refused>> {
    let Some(what) = foreign(stream.first_byte().await?) else {
        return Some(tls.shake(stream).await);
    };
    if what == PLAIN_HTTP {
        linger(&mut stream, refusal("400 Bad Request", what).as_bytes()).await;
    }
    Some(Err(Refused::new(what)))
}

/// The name of what begins with this byte, if that is no handshake of TLS.
fn foreign(first: u8) -> Option<&'static str> {
    match first {
        0x16 => None,
        0x10 => Some(PLAIN_MQTT),
        b'A'..=b'Z' => Some(PLAIN_HTTP),
        _ => Some(NO_TLS),
    }
}

#[cfg(test)]
mod tests;
