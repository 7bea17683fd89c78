//! Sends small TLS records to a client that requests them with `max_fragment_length` (RFC 6066).
//!
//! Devices with a buffer of about a kilobyte use this extension, and disconnect on any larger
//! record. rustls ignores it, so this module peeks at the ClientHello first. The request is
//! honoured but not confirmed. It may be missed if the ClientHello arrives in pieces.
//! `tls_record_bytes_max` covers such clients, and those that do not use the extension.

use std::net::TcpStream;
use std::sync::Arc;

use rustls::ServerConfig;

use crate::Stream;

/// How much of the ClientHello is inspected. That of a small device has about 200 bytes.
const HELLO_BYTES_MAX: usize = 2048;
const RECORD_HEADER_BYTES: usize = 5;
const MAX_FRAGMENT_LENGTH: [u8; 2] = [0, 1];

/// Peeks at the ClientHello, and returns the maximum fragment length that it requests.
pub(super) async fn requested_fragment_bytes(stream: &Stream) -> Option<usize> {
    let Stream::Tcp(socket) = stream else {
        return None;
    };
    // The buffer is local to the closure, so that it takes no memory while waiting for the client.
    let peek_hello = |socket: &TcpStream| {
        let mut hello = [0; HELLO_BYTES_MAX];
        let count = socket.peek(&mut hello)?;
        Ok(parse_fragment_bytes(&hello[..count]))
    };
    socket.read_with(peek_hello).await.ok()?
}

/// Returns the listener's configuration, with a smaller record size if the client requested one.
pub(super) fn limit_record_size(
    config: Arc<ServerConfig>,
    requested: Option<usize>,
) -> Arc<ServerConfig> {
    let size = requested.map(|bytes| bytes + RECORD_HEADER_BYTES);
    if size.is_none()
        || config
            .max_fragment_size
            .is_some_and(|own| Some(own) <= size)
    {
        return config;
    }
    let mut own = ServerConfig::clone(&config);
    own.max_fragment_size = size;
    Arc::new(own)
}

fn parse_fragment_bytes(record: &[u8]) -> Option<usize> {
    // The header of the message, the version and the random bytes come first.
    let mut rest = record.get(RECORD_HEADER_BYTES + 4 + 2 + 32..)?;
    // Then the session id, the ciphers and the methods of compression.
    for length_bytes in [1, 2, 1] {
        (_, rest) = vector(rest, length_bytes)?;
    }
    let mut extensions = rest.get(2..)?;
    loop {
        let (kind, rest) = extensions.split_first_chunk::<2>()?;
        let (value, rest) = vector(rest, 2)?;
        match value {
            [code @ 1..=4] if *kind == MAX_FRAGMENT_LENGTH => return Some(256 << *code),
            _ => extensions = rest,
        }
    }
}

/// Splits off a length-prefixed value.
fn vector(bytes: &[u8], length_bytes: usize) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at_checked(length_bytes)?;
    let length = length
        .iter()
        .fold(0, |sum, byte| sum * 256 + usize::from(*byte));
    rest.split_at_checked(length)
}

#[cfg(test)]
mod tests {
    use super::parse_fragment_bytes;

    /// A hello with one cipher, and with `supported_groups` before the request.
    fn hello(code: u8) -> Vec<u8> {
        let lists = [0, 0, 2, 0xc0, 0x2f, 1, 0];
        let extensions = [0, 13, 0, 10, 0, 4, 0, 2, 0, 23, 0, 1, 0, 1, code];
        [&[0; 43][..], &lists, &extensions].concat()
    }

    #[test]
    fn a_truncated_or_unknown_fragment_length_is_ignored() {
        let asked = [0, 1, 2, 3, 4, 5].map(|code| parse_fragment_bytes(&hello(code)));
        assert_eq!(
            asked,
            [None, Some(512), Some(1024), Some(2048), Some(4096), None]
        );
        let whole = hello(2);
        assert!((0..whole.len()).all(|end| parse_fragment_bytes(&whole[..end]).is_none()));
    }
}
