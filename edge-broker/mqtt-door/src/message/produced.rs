//! Converts a Kafka client's record to an MQTT message, without trusting its contents.
//!
//! Headers may come in any order, and the first of a repeated name wins. `mqtt.topic`, `mqtt.qos`
//! and the headers for properties are used if MQTT allows their values. Other `mqtt.` headers are
//! ignored, so the message has no sender, goes to all subscribers and is not retained. The
//! remaining headers become user properties if they are valid strings.
//!
//! The output of a rule is read the same way, but keeps the sender and the retain flag of its
//! input.

use bytes::Bytes;
use edge_site::headers::{INPUT_TOPIC, MQTT_PREFIX, ORIGIN, READ_BY, SPOOLED, unescaped};
use edge_site::{MESSAGE_BYTES, RecordView};
pub(crate) use routes::KAFKA_SENDER as PRODUCER;
use routes::{Kind, Origin, View};

use super::{
    Arena, CONTENT_TYPE, CORRELATION_DATA, EXPIRY_S, Message, MqttRecord, PAYLOAD_FORMAT, QOS,
    RESPONSE_TOPIC, number,
};
use crate::codec::packet::{Publish, PublishProperties, QoS};
use crate::codec::text::is_accepted;
use crate::codec::topic::check_name;

/// The maximum number of user properties in a message, which is the same as for MQTT clients.
const USER_COUNT_MAX: usize = 1000;

impl<'r> MqttRecord<'r> {
    /// Returns `None` if the record has no MQTT topic, or if its uncompressed size exceeds the
    /// largest possible message.
    pub(super) fn produced(view: View<'r>) -> Option<Self> {
        let bytes = view.record.parts().bytes() + view.topic()?.len();
        let is_trusted = view.origin() != Origin::Kafka;
        let sender = is_trusted.then(|| view.sender()).flatten();
        (bytes <= *MESSAGE_BYTES.end() as usize).then_some(MqttRecord {
            record: view.record,
            client_id: sender.unwrap_or(PRODUCER),
            was_live: false,
            is_exactly_once: false,
            proposal: 0,
            late: None,
            only_for: None,
            is_retained: is_trusted && view.is_retained(),
            kind: view.kind(),
            topic: view.into_topic()?,
            bytes,
        })
    }

    /// Builds the message for a rule's output or a copied record, without the internal headers.
    pub(super) fn copied_for_bridge(&self, arena: &mut Arena) -> Message {
        let mut message = copied(&self.record, &self.topic, arena);
        message.publish.retain = self.is_retained;
        message.client_id = arena.copy(self.client_id);
        let is_escaped = self.kind == Kind::Output && self.client_id != PRODUCER;
        if let Some(properties) = &mut message.publish.properties {
            let user = &mut properties.user;
            user.retain(|(name, _)| ![ORIGIN, INPUT_TOPIC, READ_BY, SPOOLED].contains(&&name[..]));
            for (name, _) in user.iter_mut().filter(|_| is_escaped) {
                *name = name.slice_ref(unescaped(name));
            }
        }
        message
    }
}

pub(super) fn copied(record: &RecordView, topic: &[u8], arena: &mut Arena) -> Message {
    let properties = properties(record, arena);
    let publish = Publish {
        qos: match record.header(QOS) {
            Some(b"0") => QoS::AtMostOnce,
            Some(b"2") => QoS::ExactlyOnce,
            _ => QoS::AtLeastOnce,
        },
        topic: arena.copy(topic),
        payload: arena.copy(record.value.unwrap_or_default()),
        properties: (properties != PublishProperties::default()).then(|| Box::new(properties)),
        ..Publish::default()
    };
    Message {
        publish,
        client_id: Bytes::from_static(PRODUCER),
        stored_ms: record.timestamp_ms,
        proposal: 0,
        late: None,
    }
}

fn properties(record: &RecordView, arena: &mut Arena) -> PublishProperties {
    let mut copy = |name, is_allowed: fn(&[u8]) -> bool| {
        let value = record.header(name).filter(|value| is_allowed(value));
        value.map(|value| arena.copy(value))
    };
    let is_utf8 = || std::str::from_utf8(record.value.unwrap_or_default()).is_ok();
    let format = record.header(PAYLOAD_FORMAT).and_then(number::<u8>);
    PublishProperties {
        content_type: copy(CONTENT_TYPE, is_text),
        response_topic: copy(RESPONSE_TOPIC, is_topic),
        correlation_data: copy(CORRELATION_DATA, fits_u16_length),
        payload_format: format.filter(|format| *format == 0 || *format == 1 && is_utf8()),
        expiry_s: record.header(EXPIRY_S).and_then(number),
        user: user_properties(record, arena),
        ..PublishProperties::default()
    }
}

fn user_properties(record: &RecordView, arena: &mut Arena) -> Vec<(Bytes, Bytes)> {
    let headers = record.headers();
    let all = headers.map(|(name, value)| (name, value.unwrap_or_default()));
    all.filter(|(name, value)| !name.starts_with(MQTT_PREFIX) && is_text(name) && is_text(value))
        .take(USER_COUNT_MAX)
        .map(|(name, value)| (arena.copy(name), arena.copy(value)))
        .collect()
}

pub(super) fn is_topic(name: &[u8]) -> bool {
    is_text(name) && check_name(name).is_ok()
}

/// Whether the bytes fit into a string of MQTT that every client accepts.
fn is_text(bytes: &[u8]) -> bool {
    fits_u16_length(bytes) && is_accepted(bytes)
}

fn fits_u16_length(bytes: &[u8]) -> bool {
    bytes.len() <= usize::from(u16::MAX)
}
