//! The headers by which consumers at central recognise a record: `edge-id` and `edge-src`.
//!
//! `edge-src` names a position in the log, which another record may reuse after the SD card is
//! replaced or an older image is restored. `edge-id` is a hash of the position and of the stored
//! record. It needs no state, so it is the same on every gateway of a site and for every resend.
//! Consumers store these ids, so the input of the hash must never change.

use edge_site::{Header, Record, TopicPartition};
use ring::digest::{Context, SHA256};
use uplink::dead_letter::SOURCE_HEADER;

/// The name of the header that uniquely identifies a record.
pub(crate) const ID_HEADER: &str = edge_site::headers::text(edge_site::headers::ID);

/// Both headers, for a record as it is stored. They must come last. `source` is `site/topic`.
pub(crate) fn source_headers(
    record: &Record,
    source: &str,
    tp: TopicPartition,
    offset: i64,
) -> [Header; 2] {
    let id = record_id(tp, offset, record);
    let position = format!("{source}/{}/{offset}", tp.partition);
    [(ID_HEADER, id), (SOURCE_HEADER, position)].map(|(key, value)| Header {
        key: key.into(),
        value: Some(value.into()),
    })
}

/// Returns a record's `edge-id`: the first 128 bits of its hash, in hexadecimal.
pub(crate) fn record_id(tp: TopicPartition, offset: i64, record: &Record) -> String {
    let mut hash = Context::new(&SHA256);
    hash.update(tp.topic.as_bytes());
    for number in [tp.partition.into(), offset, record.timestamp_ms] {
        hash.update(&number.to_be_bytes());
    }
    let mut add = |field: Option<&[u8]>| {
        hash.update(&field.map_or(-1, |it| it.len() as i32).to_be_bytes());
        hash.update(field.unwrap_or_default());
    };
    add(record.key.as_deref());
    add(record.value.as_deref());
    for header in &record.headers {
        add(Some(header.key.as_ref()));
        add(header.value.as_deref());
    }
    let first = hash.finish().as_ref().first_chunk().copied();
    format!("{:032x}", u128::from_be_bytes(first.unwrap_or_default()))
}
