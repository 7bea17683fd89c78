//! A record of a Kafka client as an MQTT message. Nothing in it is trusted.
//!
//! Its headers stand in any order, and of two with one name the first counts. `mqtt.topic`,
//! `mqtt.qos` and the headers of properties are taken where MQTT allows their values. Other headers
//! that begin with `mqtt.` are left out: such a message has no sender, is for everybody, and is not
//! retained. The rest become user properties, but for those that are no text.

use std::borrow::Cow;

use bytes::Bytes;
use edge_site::{MESSAGE_BYTES, RecordView};

use super::{
    CONTENT_TYPE, CORRELATION_DATA, Copies, EXPIRY_S, Message, MqttRecord, PAYLOAD_FORMAT, QOS,
    RESPONSE_TOPIC, number,
};
use crate::codec::packet::{Publish, PublishProperties, QoS};
use crate::codec::text::is_accepted;
use crate::codec::topic::check_name;

/// The sender of such messages. No client has this id, so No Local keeps them from nobody.
pub(crate) const PRODUCER: &[u8] = b"\0kafka";

/// User properties of one message, as many as an MQTT client may send.
const USER_COUNT_MAX: usize = 1000;

impl<'r> MqttRecord<'r> {
    /// A record of a Kafka client; none if it was larger than any MQTT message before compression.
    /// The caller has put the time of its arrival in place of its stamp.
    pub(crate) fn produced(record: RecordView<'r>, topic: Cow<'r, [u8]>) -> Option<Self> {
        let bytes = record.parts().bytes() + topic.len();
        (bytes <= *MESSAGE_BYTES.end() as usize).then_some(MqttRecord {
            record,
            topic,
            client_id: PRODUCER,
            was_live: false,
            is_exactly_once: false,
            parcel: 0,
            only_for: None,
            is_retained: false,
            is_produced: true,
            bytes,
        })
    }
}

pub(super) fn copied(record: &RecordView, topic: &[u8], copies: &mut Copies) -> Message {
    let properties = properties(record, copies);
    let publish = Publish {
        qos: match record.header(QOS) {
            Some(b"0") => QoS::AtMostOnce,
            Some(b"2") => QoS::ExactlyOnce,
            _ => QoS::AtLeastOnce,
        },
        topic: copies.copy(topic),
        payload: copies.copy(record.value.unwrap_or_default()),
        properties: (properties != PublishProperties::default()).then(|| Box::new(properties)),
        ..Publish::default()
    };
    Message {
        publish,
        client_id: Bytes::from_static(PRODUCER),
        stored_ms: record.timestamp_ms,
        parcel: 0,
    }
}

fn properties(record: &RecordView, copies: &mut Copies) -> PublishProperties {
    let mut copy = |name, is_allowed: fn(&[u8]) -> bool| {
        let value = record.header(name).filter(|value| is_allowed(value));
        value.map(|value| copies.copy(value))
    };
    let is_utf8 = || std::str::from_utf8(record.value.unwrap_or_default()).is_ok();
    let format = record.header(PAYLOAD_FORMAT).and_then(number::<u8>);
    PublishProperties {
        content_type: copy(CONTENT_TYPE, is_text),
        response_topic: copy(RESPONSE_TOPIC, is_topic),
        correlation_data: copy(CORRELATION_DATA, is_short),
        payload_format: format.filter(|format| *format == 0 || *format == 1 && is_utf8()),
        expiry_s: record.header(EXPIRY_S).and_then(number),
        user: user_properties(record, copies),
        ..PublishProperties::default()
    }
}

fn user_properties(record: &RecordView, copies: &mut Copies) -> Vec<(Bytes, Bytes)> {
    let headers = record.headers();
    let all = headers.map(|(name, value)| (name, value.unwrap_or_default()));
    all.filter(|(name, value)| !name.starts_with(b"mqtt.") && is_text(name) && is_text(value))
        .take(USER_COUNT_MAX)
        .map(|(name, value)| (copies.copy(name), copies.copy(value)))
        .collect()
}

pub(super) fn is_topic(name: &[u8]) -> bool {
    is_text(name) && check_name(name).is_ok()
}

/// Whether it fits into a string of MQTT that every client accepts.
fn is_text(bytes: &[u8]) -> bool {
    is_short(bytes) && is_accepted(bytes)
}

fn is_short(bytes: &[u8]) -> bool {
    bytes.len() <= usize::from(u16::MAX)
}
