//! Converts a command from central to the record of an MQTT message.

use bytes::Bytes;
use edge_site::{COMMANDS_SENDER, Header, Record, RecordView, headers};

use super::{Arena, AsRecord, produced};
use crate::codec::packet::QoS;

/// Builds the record that delivers a command to the subscribers of `topic`, without a timestamp.
/// The command's headers are treated like those of a Kafka client. The error explains why the
/// command cannot be an MQTT message.
pub fn command_record(
    command: &RecordView<'_>,
    topic: &[u8],
    id: &str,
    expiry_s: u32,
) -> Result<Record, &'static str> {
    if !produced::is_topic(topic) || topic.starts_with(b"$") {
        return Err("no client could publish to its MQTT topic");
    }
    let mut publish = produced::copied(command, topic, &mut Arena::sized(0)).publish;
    // Use at least QoS 1, because a stored QoS 0 record is assumed to be delivered already.
    publish.qos = publish.qos.max(QoS::AtLeastOnce);
    publish.properties.get_or_insert_default().expiry_s = Some(expiry_s);
    let record = AsRecord::retained(&publish, COMMANDS_SENDER);
    let parts = record.parts();
    let header = |(name, value): (&[u8], Option<&[u8]>)| Header {
        key: Bytes::copy_from_slice(name),
        value: value.map(Bytes::copy_from_slice),
    };
    let id = (headers::COMMAND, Some(id.as_bytes()));
    Ok(Record {
        timestamp_ms: 0,
        key: Some(publish.topic.clone()),
        value: Some(publish.payload.clone()),
        headers: parts.headers.chain([id]).map(header).collect(),
    })
}
