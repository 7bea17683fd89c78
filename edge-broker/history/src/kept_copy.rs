//! The record that keeps a last value. This is a stored format.
//!
//! ```text
//! key       the MQTT topic
//! value     the payload, or none once nothing is kept
//! headers   mqtt.topic, edge-kept = FRAME/SITE_MS/GATEWAY/LATE, and the message's other headers
//! ```

use bytes::Bytes;
use edge_site::headers::{CLIENT_ID, EXPIRY_S, INPUT_TOPIC, KEPT as ORIGIN, QOS, RETAIN, TOPIC};
use edge_site::{Header, Recency, Record, RecordView};
use routes::{KAFKA_SENDER, Kind, View};

/// The topic of the copies.
pub(crate) const KEPT: &str = "_edge_last";

/// Where and when the message of a copy was new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub frame: u64,
    pub recency: Recency,
}

impl Origin {
    pub fn of(record: &RecordView<'_>) -> Option<Origin> {
        let mut parts = str::from_utf8(record.header(ORIGIN)?).ok()?.split('/');
        let frame = parts.next()?.parse().ok()?;
        let recency = Recency {
            site_ms: parts.next()?.parse().ok()?,
            gateway: parts.next()?.parse().ok()?,
            is_late: parts.next()? == "1",
        };
        Some(Origin { frame, recency })
    }

    fn text(self) -> String {
        let (frame, recency) = (self.frame, self.recency);
        let is_late = u8::from(recency.is_late);
        format!("{frame}/{}/{}/{is_late}", recency.site_ms, recency.gateway)
    }
}

fn header(name: &[u8], value: Option<&[u8]>) -> Header {
    Header {
        key: Bytes::copy_from_slice(name),
        value: value.map(Bytes::copy_from_slice),
    }
}

/// The headers that a copy takes from its message, or none if that has no properties. In a copy,
/// they count as the gateway's. So of a Kafka client's, it takes only those that restrict.
pub(crate) fn headers_of(view: &View<'_>) -> Box<[Header]> {
    let headers = view.record.headers();
    let is_plain = |(name, _): (&[u8], _)| [TOPIC, RETAIN, CLIENT_ID, QOS].contains(&name);
    if view.record.headers().all(is_plain) {
        return Box::default();
    }
    let copy = |(name, value)| header(name, value);
    if view.kind() == Kind::Published {
        return headers.skip(1).map(copy).collect();
    }
    let named = |wanted: &'static [u8]| headers.filter(move |it| it.0 == wanted);
    let sender = (CLIENT_ID, Some(KAFKA_SENDER));
    let restricting = named(EXPIRY_S).take(1).chain([sender]);
    restricting.chain(named(INPUT_TOPIC)).map(copy).collect()
}

/// The copy of a message, with the result of [`headers_of`].
pub(crate) fn record(
    (topic, payload): (Bytes, Bytes),
    taken: &[Header],
    origin: Origin,
    timestamp_ms: i64,
) -> Record {
    let mut headers = vec![
        header(TOPIC, Some(&topic)),
        header(ORIGIN, Some(origin.text().as_bytes())),
    ];
    headers.extend_from_slice(taken);
    if taken.is_empty() {
        headers.push(header(CLIENT_ID, Some(b"")));
    }
    Record {
        timestamp_ms,
        key: Some(topic),
        value: Some(payload),
        headers,
    }
}

pub(crate) fn tombstone(topic: Bytes, timestamp_ms: i64) -> Record {
    Record {
        timestamp_ms,
        key: Some(topic),
        ..Record::default()
    }
}
