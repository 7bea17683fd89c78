//! The gateway's part in `export` and `import messages`: whole messages out of the log and into it.
//!
//! The formats of files are left to the commands.

pub mod export;
pub mod import;

use edge_site::{Header, Record, RecordParts};

use crate::record::{Blob, Line};

/// A line of `tail --json`, in which the name of a header may be any bytes, too.
pub type Message = Line<Blob>;

impl Message {
    /// The message of a record. `blob` chooses between text and hexadecimal digits.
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

    /// Returns the message's record, or `None` if some hexadecimal digits are wrong.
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
