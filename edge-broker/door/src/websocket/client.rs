//! Opens a WebSocket for MQTT as a client (RFC 6455 §4.1).

use std::io;

use base::random;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use smol::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::frames::Role;
use super::upgrade::accept_key;
use super::{REQUEST_BYTES_MAX, REQUEST_END, WebSocket};

const NO_HTTP: UpgradeError = UpgradeError::Invalid("the answer is not HTTP");

/// Why a WebSocket upgrade failed.
#[derive(Debug)]
pub enum UpgradeError {
    /// The connection has failed or ended.
    Io(io::Error),
    /// The server answered with this HTTP status.
    Status(u16),
    /// The answer breaks the standard in this way.
    Invalid(&'static str),
}

impl From<io::Error> for UpgradeError {
    fn from(error: io::Error) -> Self {
        UpgradeError::Io(error)
    }
}

/// Performs the upgrade, and returns the WebSocket as a stream of payload bytes. Writes to it must
/// be flushed.
///
/// `host` and `path` are sent verbatim. The caller is responsible for the timeout.
pub async fn open_websocket<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    host: &str,
    path: &str,
) -> Result<impl AsyncRead + AsyncWrite + Unpin + use<S>, UpgradeError> {
    let key = BASE64.encode(random::<16>()?);
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: edge-broker\r\n\
         Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Key: {key}\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut head = Vec::new();
    // A frame may follow at once, so no byte after the head is read.
    while !head.ends_with(REQUEST_END) {
        let mut byte = [0];
        stream.read_exact(&mut byte).await?;
        head.push(byte[0]);
        if head[0] != b'H' || head.len() > REQUEST_BYTES_MAX {
            return Err(NO_HTTP);
        }
    }
    check_response(&head, &key)?;
    Ok(WebSocket::new(stream, Role::Client))
}

fn check_response(head: &[u8], key: &str) -> Result<(), UpgradeError> {
    let mut headers = vec![httparse::EMPTY_HEADER; head.split(|byte| *byte == b'\n').count()];
    let mut response = httparse::Response::new(&mut headers);
    let is_parsed = response.parse(head).is_ok();
    match response.code {
        Some(101) if is_parsed => {}
        Some(101) | None => return Err(NO_HTTP),
        Some(status) => return Err(UpgradeError::Status(status)),
    }
    let value = |name: &str| {
        let mut headers = response.headers.iter();
        let found = headers.find(|it| it.name.eq_ignore_ascii_case(name));
        found.map_or(&[][..], |it| it.value)
    };
    // Some brokers name no subprotocol, and speak MQTT all the same.
    let protocol = value("Sec-WebSocket-Protocol");
    let flaw = if value("Sec-WebSocket-Accept") != accept_key(key).as_bytes() {
        "its Sec-WebSocket-Accept does not match the request"
    } else if !protocol.is_empty() && !protocol.eq_ignore_ascii_case(b"mqtt") {
        "the server has chosen another subprotocol than mqtt"
    } else if !value("Sec-WebSocket-Extensions").is_empty() {
        "the server uses an extension that was not offered"
    } else {
        return Ok(());
    };
    Err(UpgradeError::Invalid(flaw))
}
