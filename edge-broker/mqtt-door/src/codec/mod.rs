//! The MQTT wire format: framing, strict validation, decoding and encoding.
//!
//! ```text
//! socket ─▶ frame_bytes ─┬▶ publishing ─────────────────▶ Packet     PUBLISH, acknowledgements
//!                        └▶ guard ─▶ rumqttd::protocol ─▶ Packet     the rest
//! socket ◀───────────────── encode_for / encode_publish ◀─ Reply, Publish
//! ```
//!
//! This is the only module that uses `rumqttd`, so that the codec can be replaced. It has no
//! session logic and never reads a clock or a socket.

pub mod client;
mod connect;
mod decode;
mod encode;
mod foreign;
mod guard;
pub mod packet;
mod property;
mod publishing;
pub mod text;
pub mod topic;
mod walk;

use bytes::{Buf, BufMut, BytesMut};

use self::packet::{Limit, Packet, Reason, Reply, Version, Violation};
use self::publishing::{encode_ack, read_ack, read_publish};
use self::walk::OVERLONG_VARINT;

pub(crate) use connect::{ConnectRefusal, put_length, refuse_unread};
pub use decode::decode_connect;
pub(crate) use publishing::{
    Alias, PLAIN_PUBACK_BYTES, encode_publish_head, publish_of, put_plain_puback, put_text,
    take_plain_puback,
};
pub use publishing::{Delivered, encode_publish, publish_bytes};

/// Returns the lengths of the first packet's fixed header and of the whole packet, or `None` if
/// they are not known yet.
///
/// Packets that no client may send, or that exceed `bytes_max`, are refused before their body is
/// read.
pub fn frame_bytes(
    buffer: &[u8],
    version: Option<Version>,
    bytes_max: usize,
) -> Result<Option<(usize, usize)>, Violation> {
    let Some(first) = buffer.first() else {
        return Ok(None);
    };
    version.map_or_else(|| foreign::check(buffer), |v| check_first_byte(*first, v))?;
    let Some((header, length)) = lengths(buffer)? else {
        return Ok(None);
    };
    // Only MQTT 5 requires the shortest encoding of the remaining length.
    if header > 2 && buffer[header - 1] == 0 && version == Some(Version::V5) {
        return Err(Violation::malformed(OVERLONG_VARINT));
    }
    if length > bytes_max {
        return Err(too_large(length, bytes_max));
    }
    Ok(Some((header, length)))
}

/// The lengths of the first packet's fixed header and of the whole packet, once they are known.
fn lengths(buffer: &[u8]) -> Result<Option<(usize, usize)>, Violation> {
    let mut remaining = 0;
    for (at, byte) in buffer.iter().skip(1).take(4).enumerate() {
        remaining |= usize::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return Ok(Some((at + 2, at + 2 + remaining)));
        }
    }
    if buffer.len() > 4 {
        return Err(Violation::malformed(
            "remaining length has more than four bytes",
        ));
    }
    Ok(None)
}

fn too_large(bytes: usize, bytes_max: usize) -> Violation {
    let limit = Limit::passed("mqtt.packet_bytes_max", bytes, bytes_max);
    Violation::new(Reason::PACKET_TOO_LARGE, "the packet is too large").by(limit)
}

/// Validates the type and flags of a packet that follows the CONNECT.
fn check_first_byte(first: u8, version: Version) -> Result<(), Violation> {
    let first = without_unused_flags(first, version);
    let (kind, flags) = (first >> 4, first & 0x0f);
    let expected = match kind {
        3 => return check_publish_flags(flags),
        1 => return Err(Violation::protocol("a second CONNECT")),
        4 | 5 | 7 | 12 | 14 => 0,
        6 | 8 | 10 => 2,
        15 if version == Version::V5 => {
            let what = "enhanced authentication is not supported";
            return Err(Violation::new(Reason::BAD_AUTHENTICATION_METHOD, what));
        }
        0 | 15 => return Err(Violation::malformed("there is no packet of that type")),
        _ => {
            return Err(Violation::protocol(
                "only a server sends packets of that type",
            ));
        }
    };
    if flags != expected {
        return Err(Violation::malformed("flags of the packet type are wrong"));
    }
    Ok(())
}

/// Normalises the first byte to what 3.1.1 requires. MQTT 3.1 also sets DUP on a repeated
/// SUBSCRIBE, UNSUBSCRIBE or PUBREL, and has no rule for the flags that a packet does not use.
#[inline]
fn without_unused_flags(first: u8, version: Version) -> u8 {
    match (version, first >> 4) {
        (Version::V3, 3) if first & 0b0110 == 0 => first & !0b1000,
        (Version::V4 | Version::V5, _) | (_, 3) => first,
        (_, 6 | 8 | 10) => (first & 0xf0) | 2,
        _ => first & 0xf0,
    }
}

fn check_publish_flags(flags: u8) -> Result<(), Violation> {
    match flags & 0b0110 {
        0b0110 => Err(Violation::malformed("QoS is 3")),
        0 if flags & 0b1000 != 0 => Err(Violation::malformed("DUP is set at QoS 0")),
        _ => Ok(()),
    }
}

/// Removes one complete packet other than CONNECT from `received` and decodes it. `length` is its
/// total size and `header` the size of its fixed header.
pub fn decode(
    version: Version,
    received: &mut BytesMut,
    header: usize,
    length: usize,
) -> Result<Packet, Violation> {
    received[0] = without_unused_flags(received[0], version);
    let (first, body) = (received[0], &received[header..length]);
    match first >> 4 {
        3 => read_publish(version, received.split_to(length), header).map(Packet::Publish),
        kind @ 4..=7 => {
            let (pkid, reason) = read_ack(version, kind, body)?;
            received.advance(length);
            Ok(match kind {
                4 => Packet::PubAck(pkid, reason),
                5 => Packet::PubRec(pkid, reason),
                6 => Packet::PubRel(pkid),
                _ => Packet::PubComp(pkid),
            })
        }
        kind => {
            guard::check(version, first, body)?;
            let frame = received.split_to(length);
            match kind {
                12 => Ok(Packet::PingReq),
                14 => decode::disconnect(version, frame, header),
                _ => decode::subscribing(version, frame),
            }
        }
    }
}

/// Writes one packet that is not PUBLISH.
pub fn encode_for(version: Version, reply: &Reply, buffer: &mut BytesMut) {
    match reply {
        Reply::ConnAck(connack) => encode::connack(version, connack, buffer),
        Reply::PubAck(pkid, reason, user) => {
            encode_ack(version, 0x40, *pkid, *reason, user, buffer);
        }
        Reply::PubRec(pkid, reason) => encode_ack(version, 0x50, *pkid, *reason, &[], buffer),
        Reply::PubRel(pkid, reason) => encode_ack(version, 0x62, *pkid, *reason, &[], buffer),
        Reply::PubComp(pkid, reason) => encode_ack(version, 0x70, *pkid, *reason, &[], buffer),
        Reply::SubAck(pkid, reasons) => encode::suback(version, *pkid, reasons, buffer),
        Reply::UnsubAck(pkid, reasons) => encode::unsuback(version, *pkid, reasons, buffer),
        Reply::PingResp => buffer.put_slice(&[0xd0, 0]),
        Reply::Disconnect(reason) => match version {
            Version::V3 | Version::V4 => {}
            Version::V5 => buffer.put_slice(&[0xe0, 2, reason.0, 0]),
        },
    }
}

#[cfg(test)]
mod tests;
