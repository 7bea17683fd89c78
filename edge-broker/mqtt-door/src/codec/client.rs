//! The client side of the MQTT codec, used by the uplink. Encodes client packets and decodes server
//! packets.
//!
//! PUBLISH and PUBACK are the same in both directions, and are left to `publishing`. The other
//! packets are read leniently, because nothing is gained by refusing a broker for a detail.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::connect::{BRIDGE_LEVEL, put_length};
use super::lengths;
use super::packet::{Connect, Publish, QoS, Reason, SubscribeFilter, Version, Violation};
use super::property::split_subscription_ids;
use super::publishing::{put_text, read_publish};
use super::walk::Walk;

pub const PINGREQ: &[u8] = &[0xc0, 0];
/// A normal DISCONNECT, which is the same in both versions.
pub const DISCONNECT: &[u8] = &[0xe0, 0];

/// The maximum size of a packet other than PUBLISH.
const CONTROL_BYTES_MAX: usize = 256 << 10;
/// Reason strings are truncated to this many characters.
const TEXT_CHARS_MAX: usize = 200;

/// A packet sent by a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerPacket {
    ConnAck(ServerConnAck),
    Publish(Publish),
    /// A skipped PUBLISH, of which only the topic, QoS and packet id were decoded.
    Unusable(Publish, Flaw),
    PubAck(u16, Reason),
    PubRel(u16),
    SubAck(u16, Vec<Reason>),
    UnsubAck(u16),
    PingResp,
    /// DISCONNECT, with the server's reason string if it sent one.
    Disconnect(Reason, Option<String>),
}

/// The reason why a PUBLISH cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The packet is too large, and has this many bytes.
    TooLarge(usize),
    Malformed(Violation),
}

/// CONNACK. The return codes of 3.1.1 are given as the reason codes of MQTT 5.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerConnAck {
    /// The version in which the packet is encoded. An older server answers MQTT 5 in 3.1.1 format.
    pub form: Version,
    pub reason: Reason,
    pub session_present: bool,
    pub properties: ServerProperties,
}

/// The properties of CONNACK and DISCONNECT that a client acts on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerProperties {
    pub receive_maximum: Option<u16>,
    pub packet_bytes_max: Option<u32>,
    pub keep_alive_s: Option<u16>,
    /// The session expiry that the broker applies instead of the requested one.
    pub session_expiry_s: Option<u32>,
    pub only_qos_0: bool,
    pub refuses_retain: bool,
    pub refuses_shared: bool,
    pub refuses_subscription_ids: bool,
    /// The reason string, truncated and escaped.
    pub text: Option<String>,
}

/// Decodes the packets of one connection from its receive buffer.
pub struct Decoder {
    version: Version,
    publish_bytes_max: usize,
    /// A PUBLISH that is being skipped, and how many of its bytes are still to come.
    skipping: Option<(ServerPacket, usize)>,
}

impl Decoder {
    pub fn new(version: Version, publish_bytes_max: usize) -> Decoder {
        Decoder {
            version,
            publish_bytes_max,
            skipping: None,
        }
    }

    /// The next packet, once it has arrived whole.
    pub fn decode(&mut self, bytes: &mut BytesMut) -> Result<Option<ServerPacket>, Violation> {
        if self.skipping.is_some() {
            return Ok(self.skip(bytes));
        }
        let Some((header, length)) = frame(bytes)? else {
            return Ok(None);
        };
        let is_publish = bytes[0] >> 4 == 3;
        if is_publish && length > self.publish_bytes_max {
            let packet = |head| (ServerPacket::Unusable(head, Flaw::TooLarge(length)), length);
            self.skipping = head(bytes, header, length)?.map(packet);
            return Ok(self.skip(bytes));
        }
        if !is_publish && length > CONTROL_BYTES_MAX {
            return Err(Violation::malformed("a packet is too large for its type"));
        }
        if bytes.len() < length {
            return Ok(None);
        }
        let frame = bytes.split_to(length);
        match is_publish {
            true => publish(self.version, frame, header).map(Some),
            false => control(self.version, frame[0], Walk::new(&frame[header..])).map(Some),
        }
    }

    fn skip(&mut self, bytes: &mut BytesMut) -> Option<ServerPacket> {
        let (_, left) = self.skipping.as_mut()?;
        let count = bytes.len().min(*left);
        bytes.advance(count);
        *left -= count;
        let done = self.skipping.take_if(|(_, left)| *left == 0);
        done.map(|(packet, _)| packet)
    }
}

/// The [`lengths`] of the first packet, if a server may send its type.
fn frame(bytes: &[u8]) -> Result<Option<(usize, usize)>, Violation> {
    match bytes.first() {
        None | Some(0x20 | 0x30..=0x3f | 0x40 | 0x62 | 0x90 | 0xb0 | 0xd0 | 0xe0) => lengths(bytes),
        Some(_) => Err(Violation::malformed(
            "the answer is no packet of an MQTT broker",
        )),
    }
}

/// The topic, the QoS and the packet id of a PUBLISH, as soon as they have arrived.
fn head(bytes: &[u8], header: usize, length: usize) -> Result<Option<Publish>, Violation> {
    let qos = QoS::from_bits((bytes[0] >> 1) & 0b11).ok_or(Violation::malformed("QoS is 3"))?;
    let has_id = qos != QoS::AtMostOnce;
    let mut walk = Walk::new(&bytes[header..length.min(bytes.len())]);
    let read = walk.binary().and_then(|topic| {
        Ok(Publish {
            pkid: if has_id { walk.u16()? } else { 0 },
            topic: Bytes::copy_from_slice(topic),
            qos,
            ..Publish::default()
        })
    });
    match read {
        Err(_) if bytes.len() < length => Ok(None),
        read => read.map(Some),
    }
}

/// Decodes a PUBLISH. An invalid message is returned as `Unusable`, so that it can still be
/// acknowledged. Otherwise the server would resend it for ever.
fn publish(version: Version, frame: BytesMut, header: usize) -> Result<ServerPacket, Violation> {
    let head = head(&frame, header, frame.len())?.unwrap_or_default();
    let read = match version {
        Version::V5 => read_with_subscription_ids(frame, header, &head),
        _ => read_publish(version, frame, header),
    };
    Ok(match read {
        Ok(publish) => ServerPacket::Publish(publish),
        Err(violation) => ServerPacket::Unusable(head, Flaw::Malformed(violation)),
    })
}

/// Reads a PUBLISH of MQTT 5. `read_publish` takes only the properties that a client may send, so
/// it gets the packet without its subscription identifiers.
fn read_with_subscription_ids(
    frame: BytesMut,
    header: usize,
    head: &Publish,
) -> Result<Publish, Violation> {
    let pkid_bytes = if head.qos == QoS::AtMostOnce { 0 } else { 2 };
    let mut walk = Walk::new(&frame[header..]);
    let front = walk.take(2 + head.topic.len() + pkid_bytes)?;
    let (ids, others) = split_subscription_ids(&mut walk)?;
    if ids.is_empty() {
        return read_publish(Version::V5, frame, header);
    }
    let (mut body, mut plain) = (BytesMut::from(front), BytesMut::new());
    put_length(&mut body, others.len());
    body.put_slice(&others);
    body.put_slice(walk.take(walk.left())?);
    put_packet(&mut plain, frame[0], &body);
    let header = plain.len() - body.len();
    let mut publish = read_publish(Version::V5, plain, header)?;
    publish.properties.get_or_insert_default().subscription_ids = ids;
    Ok(publish)
}

fn control(version: Version, first: u8, mut walk: Walk) -> Result<ServerPacket, Violation> {
    Ok(match first {
        0x20 => ServerPacket::ConnAck(connack(walk)?),
        0x40 => ServerPacket::PubAck(walk.u16()?, Reason(walk.u8().unwrap_or(0))),
        0x62 => ServerPacket::PubRel(walk.u16()?),
        0x90 => {
            let pkid = walk.u16()?;
            if version == Version::V5 {
                properties(&mut walk)?;
            }
            let codes = walk.take(walk.left())?;
            ServerPacket::SubAck(pkid, codes.iter().copied().map(Reason).collect())
        }
        0xb0 => ServerPacket::UnsubAck(walk.u16()?),
        0xd0 => ServerPacket::PingResp,
        _ => {
            let reason = Reason(walk.u8().unwrap_or(0));
            ServerPacket::Disconnect(reason, properties(&mut walk).unwrap_or_default().text)
        }
    })
}

fn connack(mut walk: Walk) -> Result<ServerConnAck, Violation> {
    let (flags, code) = (walk.u8()?, walk.u8()?);
    let is_v4 = walk.is_empty() && code < 0x80;
    let reason = match code {
        1 => Reason::UNSUPPORTED_VERSION,
        2 => Reason::CLIENT_ID_INVALID,
        3 => Reason::SERVER_UNAVAILABLE,
        4 => Reason::BAD_LOGIN,
        5 => Reason::NOT_AUTHORIZED,
        6..0x80 => Reason::UNSPECIFIED,
        _ => Reason(code),
    };
    Ok(ServerConnAck {
        form: if is_v4 { Version::V4 } else { Version::V5 },
        reason,
        session_present: flags & 1 != 0,
        properties: match walk.is_empty() {
            true => ServerProperties::default(),
            false => properties(&mut walk)?,
        },
    })
}

fn properties(packet: &mut Walk) -> Result<ServerProperties, Violation> {
    let length = packet.varint()?;
    let (mut walk, mut found) = (packet.part(length as usize)?, ServerProperties::default());
    while !walk.is_empty() {
        match walk.u8()? {
            17 => found.session_expiry_s = Some(walk.u32()?),
            19 => found.keep_alive_s = Some(walk.u16()?),
            31 => {
                let text = String::from_utf8_lossy(walk.binary()?);
                let text: String = text.chars().take(TEXT_CHARS_MAX).collect();
                found.text = Some(base::escape(&text).into_owned());
            }
            33 => found.receive_maximum = Some(walk.u16()?.max(1)),
            36 => found.only_qos_0 = walk.u8()? == 0,
            37 => found.refuses_retain = walk.u8()? == 0,
            39 => found.packet_bytes_max = Some(walk.u32()?).filter(|bytes| *bytes > 0),
            40 => _ = walk.u8()?,
            41 => found.refuses_subscription_ids = walk.u8()? == 0,
            42 => found.refuses_shared = walk.u8()? == 0,
            34 => _ = walk.u16()?,
            18 | 21 | 22 | 26 | 28 => _ = walk.binary()?,
            38 => _ = (walk.binary()?, walk.binary()?),
            _ => {
                return Err(Violation::malformed(
                    "a property does not belong into its packet",
                ));
            }
        }
    }
    Ok(found)
}

fn put_packet(buffer: &mut BytesMut, first: u8, body: &[u8]) {
    buffer.put_u8(first);
    put_length(buffer, body.len());
    buffer.put_slice(body);
}

/// Writes a CONNECT of 3.1.1 or 5. Of its properties only the session expiry and the receive
/// maximum are sent.
pub fn encode_connect(connect: &Connect, buffer: &mut BytesMut) {
    let (mut body, is_v5) = (BytesMut::new(), connect.version == Version::V5);
    put_text(&mut body, b"MQTT");
    body.put_u8(match (connect.version, connect.is_bridge) {
        (Version::V5, _) => 5,
        (_, true) => BRIDGE_LEVEL,
        (_, false) => 4,
    });
    body.put_u8(connect_flags(connect));
    body.put_u16(connect.keep_alive_s);
    if is_v5 {
        body.put_slice(&[8, 17]);
        body.put_u32(connect.properties.session_expiry_s);
        body.put_u8(33);
        body.put_u16(connect.properties.receive_maximum);
    }
    put_text(&mut body, &connect.client_id);
    if let Some(will) = &connect.will {
        body.put_bytes(0, usize::from(is_v5));
        put_text(&mut body, &will.publish.topic);
        put_text(&mut body, &will.publish.payload);
    }
    for text in connect.user.iter().chain(&connect.password) {
        put_text(&mut body, text);
    }
    put_packet(buffer, 0x10, &body);
}

fn connect_flags(connect: &Connect) -> u8 {
    let will = connect.will.as_ref().map(|will| &will.publish);
    let will_flags = |will: &Publish| 0x04 | ((will.qos as u8) << 3) | (u8::from(will.retain) << 5);
    (u8::from(connect.user.is_some()) << 7)
        | (u8::from(connect.password.is_some()) << 6)
        | will.map_or(0, will_flags)
        | (u8::from(connect.clean) << 1)
}

/// Starts a packet body with the packet id and, in MQTT 5, an empty list of properties.
fn body_with_id(version: Version, pkid: u16) -> BytesMut {
    let mut body = BytesMut::new();
    body.put_u16(pkid);
    body.put_bytes(0, usize::from(version == Version::V5));
    body
}

pub fn encode_subscribe(
    version: Version,
    pkid: u16,
    filters: &[SubscribeFilter],
    buffer: &mut BytesMut,
) {
    put_subscribe(version, body_with_id(version, pkid), filters, buffer);
}

/// Writes a SUBSCRIBE of MQTT 5 with a subscription identifier, which is between 1 and 127.
pub fn encode_subscribe_with_id(
    pkid: u16,
    subscription_id: u8,
    filters: &[SubscribeFilter],
    buffer: &mut BytesMut,
) {
    let mut body = BytesMut::new();
    body.put_u16(pkid);
    body.put_slice(&[2, 11, subscription_id]);
    put_subscribe(Version::V5, body, filters, buffer);
}

fn put_subscribe(
    version: Version,
    mut body: BytesMut,
    filters: &[SubscribeFilter],
    buffer: &mut BytesMut,
) {
    for one in filters {
        put_text(&mut body, &one.filter);
        let options = (u8::from(one.no_local) << 2)
            | (u8::from(one.retain_as_published) << 3)
            | ((one.retain_handling as u8) << 4);
        body.put_u8(one.qos as u8 | if version == Version::V5 { options } else { 0 });
    }
    put_packet(buffer, 0x82, &body);
}

pub fn encode_unsubscribe(version: Version, pkid: u16, filters: &[Bytes], buffer: &mut BytesMut) {
    let mut body = body_with_id(version, pkid);
    filters
        .iter()
        .for_each(|filter| put_text(&mut body, filter));
    put_packet(buffer, 0xa2, &body);
}

/// Formats a server's reason code as its name in the standard followed by its number.
pub fn explain(reason: Reason) -> String {
    let name = REASONS.iter().find(|(code, _)| *code == reason.0);
    let name = name.map_or("reason code", |(_, name)| name);
    format!("{name} ({reason:?})")
}

const REASONS: &[(u8, &str)] = &[
    (0x00, "normal disconnection"),
    (0x80, "unspecified error"),
    (0x81, "malformed packet"),
    (0x82, "protocol error"),
    (0x83, "implementation specific error"),
    (0x84, "unsupported protocol version"),
    (0x85, "client identifier not valid"),
    (0x86, "bad user name or password"),
    (0x87, "not authorized"),
    (0x88, "server unavailable"),
    (0x89, "server busy"),
    (0x8a, "banned"),
    (0x8b, "server shutting down"),
    (0x8c, "bad authentication method"),
    (0x8d, "keep alive timeout"),
    (0x8e, "session taken over"),
    (0x8f, "topic filter invalid"),
    (0x90, "topic name invalid"),
    (0x91, "packet identifier in use"),
    (0x93, "receive maximum exceeded"),
    (0x95, "packet too large"),
    (0x96, "message rate too high"),
    (0x97, "quota exceeded"),
    (0x98, "administrative action"),
    (0x99, "payload format invalid"),
    (0x9a, "retain not supported"),
    (0x9b, "QoS not supported"),
    (0x9c, "use another server"),
    (0x9d, "server moved"),
    (0x9e, "shared subscriptions not supported"),
    (0x9f, "connection rate exceeded"),
    (0xa0, "maximum connect time"),
    (0xa2, "wildcard subscriptions not supported"),
];
