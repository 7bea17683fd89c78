//! A dedicated codec for PUBLISH and its acknowledgements, which are on the hot path.
//!
//! A single pass checks every byte against MQTT 3.1.1 and 5 and locates the parts of the packet.
//! Only the properties of a PUBLISH are left to `rumqttd::protocol`.

use std::ops::Range;

use bytes::{Buf, BufMut, BytesMut};
use rumqttd::protocol as theirs;

use super::connect::put_length;
use super::decode::{UNDECODABLE, publish_properties, read};
use super::guard::{expect_end, packet_id};
use super::packet::{Publish, PublishProperties, QoS, Reason, Version, Violation};
use super::property;
use super::topic::check_name;
use super::walk::Walk;

/// The parts of a PUBLISH. Offsets are relative to the end of the fixed header.
struct Parts {
    topic: Range<usize>,
    /// 0 at QoS 0.
    pkid: u16,
    has_properties: bool,
    payload_at: usize,
}

/// Checks a whole PUBLISH and finds its parts.
fn check(version: Version, first: u8, body: &[u8]) -> Result<Parts, Violation> {
    let mut walk = Walk::new(body);
    let topic = walk.binary()?;
    if !topic.is_ascii() && std::str::from_utf8(topic).is_err() {
        return Err(Violation::malformed("a text is not UTF-8"));
    }
    let pkid = match first & 0b0110 {
        0 => 0,
        _ => packet_id(&mut walk)?,
    };
    let (mut has_alias, before) = (false, walk.left());
    if version == Version::V5 {
        has_alias = property::walk(&mut walk, property::PUBLISH)?.has(35);
    }
    if !(topic.is_empty() && has_alias) {
        check_name(topic)?;
    }
    Ok(Parts {
        topic: 2..2 + topic.len(),
        pkid,
        // An empty property block is a single length byte.
        has_properties: before - walk.left() > 1,
        payload_at: body.len() - walk.left(),
    })
}

/// Reads a PUBLISH: topic and payload are slices of the frame.
pub(super) fn read_publish(
    version: Version,
    mut frame: BytesMut,
    header: usize,
) -> Result<Publish, Violation> {
    let first = frame[0];
    let parts = check(version, first, &frame[header..])?;
    let mut publish = Publish {
        dup: first & 0b1000 != 0,
        qos: QoS::from_bits((first >> 1) & 0b11).unwrap_or_default(),
        retain: first & 1 != 0,
        pkid: parts.pkid,
        ..Publish::default()
    };
    if parts.has_properties {
        let theirs::Packet::Publish(read, properties) = read(version, &mut frame)? else {
            return Err(UNDECODABLE);
        };
        (publish.topic, publish.payload) = (read.topic, read.payload);
        publish.properties = properties.map(|from| Box::new(publish_properties(from)));
    } else {
        let mut rest = frame.freeze();
        rest.advance(header + parts.topic.start);
        publish.topic = rest.split_to(parts.topic.len());
        rest.advance(parts.payload_at - parts.topic.end);
        publish.payload = rest;
    }
    Ok(publish)
}

/// Builds a message from separately stored parts and validates it like a received PUBLISH.
/// `properties` is in MQTT 5 wire format, including the length prefix, or empty for none.
pub(crate) fn publish_of(
    (qos, retain): (u8, bool),
    topic: &[u8],
    properties: &[u8],
    payload: &[u8],
) -> Result<Publish, Violation> {
    let first = 0x30 | u8::from(retain) | (qos.min(3) << 1);
    super::check_publish_flags(first & 0x0f)?;
    if topic.len() > usize::from(u16::MAX) {
        return Err(Violation::malformed("topic has more than 65535 bytes"));
    }
    let properties = match properties {
        [] => &[0],
        some => some,
    };
    let id: &[u8] = if qos == 0 { &[] } else { &[0, 1] };
    let length = 2 + topic.len() + id.len() + properties.len() + payload.len();
    let mut frame = BytesMut::with_capacity(5 + length);
    frame.put_u8(first);
    put_length(&mut frame, length);
    let header = frame.len();
    put_text(&mut frame, topic);
    for part in [id, properties, payload] {
        frame.put_slice(part);
    }
    let publish = read_publish(Version::V5, frame, header)?;
    check_name(&publish.topic)?;
    Ok(publish)
}

/// Reads a whole acknowledgement, PUBACK to PUBCOMP: its packet id and reason.
pub(super) fn read_ack(
    version: Version,
    kind: u8,
    body: &[u8],
) -> Result<(u16, Reason), Violation> {
    let mut walk = Walk::new(body);
    let pkid = packet_id(&mut walk)?;
    if version != Version::V5 || walk.is_empty() {
        return expect_end(&walk).map(|()| (pkid, Reason::SUCCESS));
    }
    let reason = walk.u8()?;
    let is_allowed = match kind {
        4 | 5 => matches!(
            reason,
            0x00 | 0x10 | 0x80 | 0x83 | 0x87 | 0x90 | 0x91 | 0x97 | 0x99
        ),
        _ => matches!(reason, 0x00 | 0x92),
    };
    if !is_allowed {
        return Err(Violation::malformed(
            "acknowledgement has a reason code that does not exist",
        ));
    }
    if !walk.is_empty() {
        property::walk(&mut walk, property::ACK)?;
    }
    expect_end(&walk).map(|()| (pkid, Reason(reason)))
}

/// The size of a PUBACK that has only its packet id. It is the same in all versions.
pub(crate) const PLAIN_PUBACK_BYTES: usize = 4;

/// Consumes the first packet if it is a valid PUBACK with only a packet id, and returns that id.
pub(crate) fn take_plain_puback(received: &mut BytesMut) -> Option<u16> {
    let [0x40, 2, high, low, ..] = received[..] else {
        return None;
    };
    let pkid = Some(u16::from_be_bytes([high, low])).filter(|pkid| *pkid != 0)?;
    received.advance(PLAIN_PUBACK_BYTES);
    Some(pkid)
}

/// Writes a PUBACK that has only a packet id.
pub(crate) fn put_plain_puback(pkid: u16, buffer: &mut BytesMut) {
    let [high, low] = pkid.to_be_bytes();
    buffer.extend_from_slice(&[0x40, 2, high, low]);
}

/// Writes a PUBACK, PUBREC, PUBREL or PUBCOMP. The reason and user properties are sent only in MQTT
/// 5.
pub(super) fn encode_ack(
    version: Version,
    first: u8,
    pkid: u16,
    reason: Reason,
    user: &[(String, String)],
    buffer: &mut BytesMut,
) {
    let [high, low] = pkid.to_be_bytes();
    if version != Version::V5 || (reason == Reason::SUCCESS && user.is_empty()) {
        return buffer.put_slice(&[first, 2, high, low]);
    }
    if user.is_empty() {
        return buffer.put_slice(&[first, 3, high, low, reason.0]);
    }
    let properties: usize = user.iter().map(|(k, v)| 5 + k.len() + v.len()).sum();
    buffer.put_u8(first);
    put_length(buffer, 3 + length_bytes(properties) + properties);
    buffer.put_slice(&[high, low, reason.0]);
    put_length(buffer, properties);
    for (name, value) in user {
        buffer.put_u8(38);
        put_text(buffer, name.as_bytes());
        put_text(buffer, value.as_bytes());
    }
}

pub(crate) fn put_text(buffer: &mut BytesMut, text: &[u8]) {
    buffer.extend_from_slice(&(text.len() as u16).to_be_bytes());
    buffer.extend_from_slice(text);
}

fn length_bytes(length: usize) -> usize {
    match length {
        0..=0x7f => 1,
        0x80..=0x3fff => 2,
        0x4000..=0x001f_ffff => 3,
        _ => 4,
    }
}

/// The fields of an outgoing PUBLISH that differ between the subscribers of one message.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delivered<'a> {
    pub qos: QoS,
    pub pkid: u16,
    pub retain: bool,
    pub dup: bool,
    pub subscription_ids: &'a [u32],
    /// The seconds that remain of the message's expiry interval, if it has one.
    pub expiry_s: Option<u32>,
    pub alias: Option<Alias>,
}

/// A number that stands for the topic on one connection.
#[derive(Clone, Copy, Debug)]
pub struct Alias {
    pub(crate) number: u16,
    /// Whether the client already knows the alias, so that the topic can be omitted.
    pub(crate) is_known: bool,
}

impl Delivered<'_> {
    fn topic<'p>(&self, publish: &'p Publish) -> &'p [u8] {
        match self.alias {
            Some(alias) if alias.is_known => b"",
            _ => &publish.topic,
        }
    }
}

/// Returns the encoded size of the packet, including the fixed header.
pub fn publish_bytes(version: Version, publish: &Publish, delivery: Delivered) -> usize {
    let remaining = publish_remaining(version, publish, delivery).0;
    1 + length_bytes(remaining) + remaining
}

/// Returns the packet's Remaining Length and the length of its properties.
fn publish_remaining(version: Version, publish: &Publish, delivery: Delivered) -> (usize, usize) {
    let has_id = delivery.qos != QoS::AtMostOnce;
    let id = if has_id { 2 } else { 0 };
    let base = 2 + delivery.topic(publish).len() + id + publish.payload.len();
    if version != Version::V5 {
        return (base, 0);
    }
    let alias = delivery.alias.map_or(0, |_| 3);
    let properties =
        alias + properties_bytes(publish.properties.as_deref(), delivery.subscription_ids);
    (base + length_bytes(properties) + properties, properties)
}

/// Writes a PUBLISH towards a subscriber.
pub fn encode_publish(
    version: Version,
    publish: &Publish,
    delivery: Delivered,
    buffer: &mut BytesMut,
) {
    put_publish(version, publish, delivery, &publish.payload, buffer);
}

/// Writes a PUBLISH without its payload, which the caller has to send next.
pub(crate) fn encode_publish_head(
    version: Version,
    publish: &Publish,
    delivery: Delivered,
    buffer: &mut BytesMut,
) {
    put_publish(version, publish, delivery, &[], buffer);
}

/// `payload` is the part of the message's payload that goes into the buffer.
fn put_publish(
    version: Version,
    publish: &Publish,
    delivery: Delivered,
    payload: &[u8],
    buffer: &mut BytesMut,
) {
    let (remaining, properties) = publish_remaining(version, publish, delivery);
    buffer.reserve(5 + remaining - publish.payload.len() + payload.len());
    let flags =
        u8::from(delivery.retain) | ((delivery.qos as u8) << 1) | (u8::from(delivery.dup) << 3);
    // The methods of `BufMut` are not inlined, and would call `memcpy` for each byte.
    buffer.extend_from_slice(&[0x30 | flags]);
    put_length(buffer, remaining);
    put_text(buffer, delivery.topic(publish));
    if delivery.qos != QoS::AtMostOnce {
        buffer.extend_from_slice(&delivery.pkid.to_be_bytes());
    }
    if version == Version::V5 {
        put_length(buffer, properties);
        if let Some(alias) = delivery.alias {
            buffer.put_u8(35);
            buffer.put_u16(alias.number);
        }
        put_properties(publish.properties.as_deref(), delivery, buffer);
    }
    buffer.extend_from_slice(payload);
}

fn properties_bytes(properties: Option<&PublishProperties>, ids: &[u32]) -> usize {
    let ids: usize = ids.iter().map(|id| 1 + length_bytes(*id as usize)).sum();
    let Some(from) = properties else {
        return ids;
    };
    let text = |part: &Option<bytes::Bytes>| part.as_ref().map_or(0, |t| 3 + t.len());
    let user: usize = from.user.iter().map(|(k, v)| 5 + k.len() + v.len()).sum();
    ids + user
        + from.payload_format.map_or(0, |_| 2)
        + from.expiry_s.map_or(0, |_| 5)
        + text(&from.content_type)
        + text(&from.response_topic)
        + text(&from.correlation_data)
}

fn put_properties(
    properties: Option<&PublishProperties>,
    delivery: Delivered,
    buffer: &mut BytesMut,
) {
    if let Some(from) = properties {
        if let Some(format) = from.payload_format {
            buffer.put_slice(&[1, format]);
        }
        if let Some(seconds) = from.expiry_s {
            buffer.put_u8(2);
            buffer.put_u32(delivery.expiry_s.unwrap_or(seconds));
        }
        let texts = [
            (3, &from.content_type),
            (8, &from.response_topic),
            (9, &from.correlation_data),
        ];
        for (id, text) in texts {
            if let Some(text) = text {
                buffer.put_u8(id);
                put_text(buffer, text);
            }
        }
        for (name, value) in &from.user {
            buffer.put_u8(38);
            put_text(buffer, name);
            put_text(buffer, value);
        }
    }
    for id in delivery.subscription_ids {
        buffer.put_u8(11);
        put_length(buffer, *id as usize);
    }
}
