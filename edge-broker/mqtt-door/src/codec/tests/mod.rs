//! Tests of the codec: a table of mistakes, a second codec as oracle, many random frames.

mod client;
mod differential;
mod encoder;
mod fuzz;
mod random;
mod table;

use bytes::{Bytes, BytesMut};

use super::packet::{Connect, Packet, Reason, Version, Violation};
use super::{ConnectRefusal, decode, decode_connect, frame_bytes, refuse_unread};

/// The fate of the first packet in `bytes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Connect(Box<Connect>),
    Packet(Packet),
    /// More bytes are needed.
    More,
    Refused(Reason),
    /// Closed without a word.
    Silent(Reason),
}

/// The first packet of a connection.
pub(super) fn first(bytes: &[u8]) -> Verdict {
    match frame_bytes(bytes, None, 1 << 20) {
        Err(violation) => answer(refuse_unread(bytes, violation)),
        Ok(Some((header, length))) if length <= bytes.len() => {
            match decode_connect(BytesMut::from(&bytes[..length]), header) {
                Ok(connect) => Verdict::Connect(Box::new(connect)),
                Err(refusal) => answer(refusal),
            }
        }
        Ok(_) => Verdict::More,
    }
}

fn answer(refusal: ConnectRefusal) -> Verdict {
    match refusal.version {
        Some(_) => Verdict::Refused(refusal.violation.reason),
        None => Verdict::Silent(refusal.violation.reason),
    }
}

/// A packet after CONNECT.
pub(super) fn later(version: Version, bytes: &[u8]) -> Verdict {
    match take(version, bytes) {
        Ok(Some(packet)) => Verdict::Packet(packet),
        Ok(None) => Verdict::More,
        Err(violation) => Verdict::Refused(violation.reason),
    }
}

fn take(version: Version, bytes: &[u8]) -> Result<Option<Packet>, Violation> {
    match frame_bytes(bytes, Some(version), 1 << 20)? {
        Some((header, length)) if length <= bytes.len() => {
            decode(version, &mut BytesMut::from(bytes), header, length).map(Some)
        }
        _ => Ok(None),
    }
}

pub(super) fn text(text: &[u8]) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text].concat()
}

/// A packet from its first byte and its body in parts.
pub(super) fn frame(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let mut bytes = BytesMut::from(&[first][..]);
    super::connect::put_length(&mut bytes, body.len());
    bytes.extend_from_slice(&body);
    Bytes::from(bytes).to_vec()
}
