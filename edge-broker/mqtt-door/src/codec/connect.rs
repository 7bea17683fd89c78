//! Validates a CONNECT packet and extracts its user name and password.
//!
//! `rumqttd::protocol` does not support non-UTF-8 passwords, bridges or MQTT 3.1. This module
//! handles those itself, and passes on a plain 3.1.1 or 5 CONNECT without credentials.
//!
//! In MQTT 3.1, a CONNECT may end before the user name or password that its flags announce.

use bytes::{BufMut, Bytes, BytesMut};

use super::guard::expect_end;
use super::packet::{Reason, Version, Violation};
use super::property;
use super::topic::check_name;
use super::walk::Walk;

const USER: u8 = 0x80;
const PASSWORD: u8 = 0x40;
const WILL_RETAIN: u8 = 0x20;
const WILL_QOS: u8 = 0x18;
const WILL: u8 = 0x04;
const RESERVED: u8 = 0x01;

/// The protocol level of 3.1.1 with the high bit set, which is how a Mosquitto bridge identifies
/// itself.
pub(super) const BRIDGE_LEVEL: u8 = 0x84;

/// The protocol name of MQTT 3.1, with its length.
pub(super) const NAME_OF_3_1: &[u8] = b"\0\x06MQIsdp";

/// The result of the check, and the packet without its login.
pub(super) struct Checked {
    pub(super) version: Version,
    pub(super) is_bridge: bool,
    pub(super) user: Option<Bytes>,
    pub(super) password: Option<Bytes>,
    pub(super) without_login: BytesMut,
}

/// Why a CONNECT is refused, and whether the client gets a CONNACK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectRefusal {
    /// The version in which to encode the CONNACK. `None` means closing without one.
    pub version: Option<Version>,
    /// The reason for the refusal.
    pub violation: Violation,
}

impl ConnectRefusal {
    /// A refusal that closes the connection without a CONNACK.
    pub(crate) fn silent(violation: Violation) -> ConnectRefusal {
        ConnectRefusal {
            version: None,
            violation,
        }
    }

    /// A refusal for a protocol violation. An MQTT 5 client gets a reason code, while a 3.1.1
    /// client gets no CONNACK (MQTT-3.1.4-1).
    pub(super) fn for_violation(version: Version, violation: Violation) -> ConnectRefusal {
        ConnectRefusal {
            version: (version == Version::V5).then_some(version),
            violation,
        }
    }
}

/// Refuses a first packet before it has been read in full. `received` holds the bytes so far.
///
/// The client gets a CONNACK only if the packet is merely too large and its version is already
/// known.
pub(crate) fn refuse_unread(received: &[u8], violation: Violation) -> ConnectRefusal {
    let lengths = super::lengths(received).ok().flatten();
    let head = lengths.map(|(header, _)| &received[header..]);
    let protocol = head.and_then(|head| version(&mut Walk::new(head)).ok());
    let is_too_large = violation.reason == Reason::PACKET_TOO_LARGE;
    ConnectRefusal {
        version: protocol
            .filter(|_| is_too_large)
            .map(|(version, _)| version),
        violation,
    }
}

/// Validates the body of a CONNECT, which follows the fixed header.
pub(super) fn check(body: &Bytes) -> Result<Checked, ConnectRefusal> {
    let mut walk = Walk::new(body);
    let protocol = version(&mut walk)?;
    rest(protocol, walk, body)
        .map_err(|violation| ConnectRefusal::for_violation(protocol.0, violation))
}

/// Reads the protocol version, and whether the client is a bridge.
fn version(walk: &mut Walk) -> Result<(Version, bool), ConnectRefusal> {
    let name = walk.binary().map_err(ConnectRefusal::silent)?;
    let level = walk.u8().map_err(ConnectRefusal::silent)?;
    match (name, level) {
        (b"MQIsdp", 3) => Ok((Version::V3, false)),
        (b"MQIsdp", 0x83) => Ok((Version::V3, true)),
        (b"MQTT", 4) => Ok((Version::V4, false)),
        (b"MQTT", BRIDGE_LEVEL) => Ok((Version::V4, true)),
        (b"MQTT", 5) => Ok((Version::V5, false)),
        // Answer in 3.1.1 format, which clients of all other versions understand (MQTT-3.1.2-2).
        (b"MQTT" | b"MQIsdp", _) => Err(ConnectRefusal {
            version: Some(Version::V4),
            violation: Violation::new(
                Reason::UNSUPPORTED_VERSION,
                "only MQTT 3.1, 3.1.1 and 5 are spoken",
            ),
        }),
        _ => Err(ConnectRefusal::silent(Violation::malformed(
            "protocol name is not MQTT",
        ))),
    }
}

/// Validates everything after the protocol name and level.
fn rest(protocol: (Version, bool), mut walk: Walk, body: &Bytes) -> Result<Checked, Violation> {
    let (version, is_bridge) = protocol;
    let flags = check_flags(version, walk.u8()?)?;
    let keep_alive_at = body.len() - walk.left();
    walk.u16()?;
    if version == Version::V5 {
        property::walk(&mut walk, property::CONNECT)?;
    }
    walk.text()?;
    if flags & WILL != 0 {
        if version == Version::V5 {
            property::walk(&mut walk, property::WILL)?;
        }
        check_name(walk.text()?.as_bytes())?;
        walk.binary()?;
    }
    let login_at = body.len() - walk.left();
    let (user, password) = login(version, flags, walk)?;
    Ok(Checked {
        version,
        is_bridge,
        user: user.map(|user| body.slice_ref(user)),
        password: password.map(|password| body.slice_ref(password)),
        without_login: without_login(version, flags, &body[keep_alive_at..login_at]),
    })
}

/// Validates the connect flags and returns them with the unused ones cleared, since MQTT 3.1 does
/// not require those to be 0.
fn check_flags(version: Version, flags: u8) -> Result<u8, Violation> {
    let flags = match version {
        Version::V3 if flags & WILL == 0 => flags & !(RESERVED | WILL_QOS | WILL_RETAIN),
        Version::V3 => flags & !RESERVED,
        _ => flags,
    };
    if flags & RESERVED != 0 {
        return Err(Violation::malformed("reserved bit of CONNECT is set"));
    }
    if flags & WILL == 0 && flags & (WILL_QOS | WILL_RETAIN) != 0 {
        return Err(Violation::malformed("will flags without a will"));
    }
    if flags & WILL_QOS == WILL_QOS {
        return Err(Violation::malformed("QoS is 3"));
    }
    if version != Version::V5 && flags & PASSWORD != 0 && flags & USER == 0 {
        return Err(Violation::malformed("a password without a user name"));
    }
    Ok(flags)
}

/// A user name and a password.
type Login<'b> = (Option<&'b [u8]>, Option<&'b [u8]>);

/// Reads the credentials at the end of the packet. Many devices send an empty user name when none
/// is configured, so an empty name counts as none, as it does in Mosquitto.
fn login(version: Version, flags: u8, mut walk: Walk<'_>) -> Result<Login<'_>, Violation> {
    // In MQTT 3.1 the packet may end before a text that its flags announce.
    let has = |flag, walk: &Walk| flags & flag != 0 && !(version == Version::V3 && walk.is_empty());
    let user = has(USER, &walk).then(|| walk.text()).transpose()?;
    let password = has(PASSWORD, &walk).then(|| walk.binary()).transpose()?;
    expect_end(&walk)?;
    let user = user.filter(|user| !user.is_empty());
    Ok((user.map(str::as_bytes), password))
}

/// Rebuilds the packet for `rumqttd::protocol`, including its fixed header. `rest` runs from the
/// keep-alive up to the credentials.
fn without_login(version: Version, flags: u8, rest: &[u8]) -> BytesMut {
    const NAME: &[u8] = b"\0\x04MQTT";
    let length = NAME.len() + 2 + rest.len();
    let mut packet = BytesMut::with_capacity(length + 5);
    packet.put_u8(0x10);
    put_length(&mut packet, length);
    packet.put_slice(NAME);
    packet.put_u8(if version == Version::V5 { 5 } else { 4 });
    packet.put_u8(flags & !(USER | PASSWORD));
    packet.put_slice(rest);
    packet
}

/// Writes the Remaining Length of a packet.
pub(crate) fn put_length(buffer: &mut BytesMut, mut length: usize) {
    loop {
        let low = (length & 0x7f) as u8;
        length >>= 7;
        if length == 0 {
            return buffer.extend_from_slice(&[low]);
        }
        buffer.extend_from_slice(&[low | 0x80]);
    }
}
