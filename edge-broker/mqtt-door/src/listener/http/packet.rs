//! Encodes the part of a QoS 1 PUBLISH that precedes the body of a request. Does no I/O.

use bytes::{BufMut, BytesMut};

use super::request::Request;
use crate::codec::packet::{Version, Violation};
use crate::codec::{frame_bytes, put_length, put_text};

/// The largest remaining length that MQTT can express.
const LENGTH_MAX: usize = (1 << 28) - 1;

const PUBLISH_AT_QOS_1: u8 = 0x32;
const PACKET_ID: u16 = 1;
const USER_PROPERTY: u8 = 0x26;

pub(super) struct PacketStart {
    first_byte: u8,
    /// The topic, the packet id, the properties, and the payload if it comes from the query.
    content: BytesMut,
    packet_bytes_max: usize,
}

impl PacketStart {
    pub(super) fn of(request: &Request, packet_bytes_max: usize) -> PacketStart {
        // The texts come from the head of a request, so their lengths fit into 16 bits.
        let mut properties = BytesMut::new();
        for (name, value) in &request.properties {
            properties.put_u8(USER_PROPERTY);
            put_text(&mut properties, name.as_bytes());
            put_text(&mut properties, value.as_bytes());
        }
        let mut content = BytesMut::new();
        put_text(&mut content, request.topic.as_bytes());
        content.put_u16(PACKET_ID);
        put_length(&mut content, properties.len());
        content.extend_from_slice(&properties);
        content.extend_from_slice(request.payload.as_bytes());
        PacketStart {
            first_byte: PUBLISH_AT_QOS_1 | u8::from(request.retain),
            content,
            packet_bytes_max,
        }
    }

    /// Fails if the packet would be too large with a body of this size.
    pub(super) fn check(&self, body_bytes: usize) -> Result<(), Violation> {
        let header = self.fixed_header(body_bytes);
        frame_bytes(&header, Some(Version::V5), self.packet_bytes_max).map(drop)
    }

    pub(super) fn encode(&self, body_bytes: usize) -> BytesMut {
        let mut packet = self.fixed_header(body_bytes);
        packet.extend_from_slice(&self.content);
        packet
    }

    fn fixed_header(&self, body_bytes: usize) -> BytesMut {
        let length = self.content.len().saturating_add(body_bytes);
        let mut header = BytesMut::new();
        header.put_u8(self.first_byte);
        put_length(&mut header, length.min(LENGTH_MAX));
        header
    }
}
