//! The gateway's side of `export` and `import messages`, which copy whole messages out of and into
//! the log.
//!
//! File formats are handled by the CLI.

pub mod export;
pub mod import;

use edge_site::{Header, Record, RecordParts};

use crate::record::{Blob, Line};

/// Like a line of `tail --json`, except that header names may also be arbitrary bytes.
pub type Message = Line<Blob>;

impl Message {
    /// Converts a record without loss. `blob` chooses between text and hexadecimal encoding.
    pub fn exact<'r>(
        topic: &str,
        (partition, offset): (u32, i64),
        timestamp_ms: i64,
        record: RecordParts<'r, impl Iterator<Item = (&'r [u8], Option<&'r [u8]>)>>,
        blob: fn(&[u8]) -> Blob,
    ) -> Message {
        let header = |(name, value): (&[u8], Option<&[u8]>)| (blob(name), value.map(blob));
        Line {
            topic: topic.to_owned(),
            partition,
            offset,
            timestamp_ms,
            key: record.key.map(blob),
            value: record.value.map(blob),
            headers: record.headers.map(header).collect(),
            mqtt_topic: None,
        }
    }

    /// Converts the message to a record. Returns `None` if it contains invalid hexadecimal.
    pub fn record(&self) -> Option<Record> {
        let nullable = |blob: &Option<Blob>| match blob {
            Some(blob) => Some(Some(blob.bytes()?.into())),
            None => Some(None),
        };
        let header = |(name, value): &(Blob, Option<Blob>)| {
            let (key, value) = (name.bytes()?.into(), nullable(value)?);
            Some(Header { key, value })
        };
        Some(Record {
            timestamp_ms: self.timestamp_ms,
            key: nullable(&self.key)?,
            value: nullable(&self.value)?,
            headers: self.headers.iter().map(header).collect::<Option<_>>()?,
        })
    }
}
