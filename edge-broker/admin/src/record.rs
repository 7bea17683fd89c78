//! The JSON line format for records, which the gateway streams and `tail --json` prints.
//!
//! Valid UTF-8 is encoded as a string, and other bytes as `{"hex": "00ff"}`.

use data_encoding::HEXLOWER_PERMISSIVE;
use edge_site::{RecordParts, headers};
use routes::View;
use serde::{Deserialize, Serialize};

/// Bytes in JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Blob {
    /// The bytes are UTF-8.
    Text(String),
    /// The bytes are not UTF-8.
    Hex {
        /// Two hexadecimal digits per byte.
        hex: String,
    },
}

impl Blob {
    /// Encodes `bytes` as text if they are valid UTF-8, and otherwise as hexadecimal.
    pub fn new(bytes: &[u8]) -> Blob {
        match std::str::from_utf8(bytes) {
            Ok(text) => Blob::Text(text.to_owned()),
            Err(_) => Blob::Hex { hex: hex(bytes) },
        }
    }

    /// Like `new`, but also uses hexadecimal if that is shorter. Most control characters take six
    /// bytes in JSON.
    pub fn compact(bytes: &[u8]) -> Blob {
        let needs_long_escape = |byte: &&u8| **byte < b' ' && !b"\n\r\t\x08\x0c".contains(byte);
        match bytes.iter().filter(needs_long_escape).count() * 5 > bytes.len() {
            true => Blob::Hex { hex: hex(bytes) },
            false => Blob::new(bytes),
        }
    }

    /// Decodes the bytes. Returns `None` for invalid hexadecimal.
    pub fn bytes(&self) -> Option<Vec<u8>> {
        match self {
            Blob::Text(text) => Some(text.clone().into_bytes()),
            Blob::Hex { hex } => HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok(),
        }
    }

    /// Returns the bytes as they are shown on a line: as text, or as hex digits.
    pub fn show(&self) -> &str {
        match self {
            Blob::Text(text) => text,
            Blob::Hex { hex } => hex,
        }
    }
}

/// One record of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line<Name = String> {
    /// Name of the topic.
    pub topic: String,
    /// Partition.
    pub partition: u32,
    /// Offset.
    pub offset: i64,
    /// The wall-clock time of arrival, or the timestamp that a Kafka client set.
    pub timestamp_ms: i64,
    /// Key.
    pub key: Option<Blob>,
    /// The payload. Null means that the key is deleted.
    pub value: Option<Blob>,
    /// The headers in their original order, including duplicates.
    pub headers: Vec<(Name, Option<Blob>)>,
    /// The MQTT topic, if it differs from the header `mqtt.topic`. An empty string means that the
    /// record has no MQTT topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mqtt_topic: Option<String>,
}

impl<Name> Line<Name> {
    /// Returns this line with the MQTT topic of its record.
    pub fn with_mqtt_topic(mut self, view: &View<'_>) -> Self {
        if view.topic() != view.record.header(headers::TOPIC) {
            let topic = String::from_utf8_lossy(view.topic().unwrap_or_default());
            self.mqtt_topic = Some(topic.into_owned());
        }
        self
    }
}

impl Line {
    /// Creates a line from a stored record.
    pub fn new<'r>(
        topic: &str,
        (partition, offset): (u32, i64),
        timestamp_ms: i64,
        record: RecordParts<'r, impl Iterator<Item = (&'r [u8], Option<&'r [u8]>)>>,
    ) -> Line {
        let headers = record.headers.map(|(name, value)| {
            let name = String::from_utf8_lossy(name).into_owned();
            (name, value.map(Blob::new))
        });
        Line {
            topic: topic.to_owned(),
            partition,
            offset,
            timestamp_ms,
            key: record.key.map(Blob::new),
            value: record.value.map(Blob::new),
            headers: headers.collect(),
            mqtt_topic: None,
        }
    }

    /// Returns the record's MQTT topic.
    pub fn mqtt_topic(&self) -> Option<&str> {
        let named = || self.header(headers::text(headers::TOPIC));
        let topic = self.mqtt_topic.as_deref().or_else(named);
        topic.filter(|topic| !topic.is_empty())
    }

    /// The value of the first header called `name`, as text or as hexadecimal digits.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(header, _)| header == name)?;
        found.1.as_ref().map(Blob::show)
    }
}

/// A line that the gateway streams: a record, or a note about one that it could not read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Streamed {
    /// A record.
    Record(Line),
    /// A notice to the reader, for example that retention has deleted records.
    Note {
        /// The text of the notice.
        note: String,
        /// Whether records that should exist could not be read.
        #[serde(default)]
        failed: bool,
    },
}

impl Streamed {
    /// Parses one line. Nearly all lines are records, so that is tried first to avoid serde's
    /// buffering for untagged enums.
    pub fn parse(line: &[u8]) -> serde_json::Result<Streamed> {
        let record = serde_json::from_slice(line).map(Streamed::Record);
        record.or_else(|_| serde_json::from_slice(line))
    }
}

/// Encodes `bytes` as lower-case hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    HEXLOWER_PERMISSIVE.encode(bytes)
}

/// Appends one line of JSON.
pub(crate) fn write_line(out: &mut Vec<u8>, line: &impl Serialize) {
    // Serialising these plain types cannot fail.
    if serde_json::to_writer(&mut *out, line).is_ok() {
        out.push(b'\n');
    }
}

#[cfg(test)]
mod tests {
    use super::{Blob, Line, Streamed};

    #[test]
    fn bytes_survive_json_whatever_they_are() {
        for bytes in [
            &b""[..],
            b"21.5",
            "Größe".as_bytes(),
            b"\x00\xff\xfe",
            b"{\"hex\":\"00\"}",
        ] {
            let json = serde_json::to_string(&Blob::new(bytes)).unwrap();
            let back: Blob = serde_json::from_str(&json).unwrap();
            assert_eq!(back.bytes().unwrap(), bytes);
        }
    }

    /// JSON takes six bytes for a zero, which must not push a payload over the body limit.
    #[test]
    fn the_compact_form_is_at_most_about_twice_the_bytes() {
        let json = |blob: Blob| serde_json::to_string(&blob).unwrap();
        for bytes in [
            vec![0; 10_000],
            b"{\"temp\":21.5}\n".repeat(500),
            vec![b'\n'; 10_000],
        ] {
            let blob = Blob::compact(&bytes);
            assert_eq!(blob.bytes().unwrap(), bytes);
            assert!(json(blob).len() < bytes.len() * 2 + 20);
        }
        assert_eq!(
            Blob::compact(b"a\nb\nc d e"),
            Blob::Text("a\nb\nc d e".into())
        );
    }

    #[test]
    fn records_and_notes_are_distinguished() {
        let record = edge_site::Record {
            timestamp_ms: 5,
            key: None,
            value: Some(bytes::Bytes::from_static(b"x")),
            headers: Vec::new(),
        };
        let line = Line::new("mqtt", (0, 7), record.timestamp_ms, record.parts());
        let json = serde_json::to_string(&Streamed::Record(line.clone())).unwrap();
        assert_eq!(
            serde_json::from_str::<Streamed>(&json).unwrap(),
            Streamed::Record(line)
        );
        let note = serde_json::from_str::<Streamed>("{\"note\":\"gone\"}").unwrap();
        assert_eq!(
            note,
            Streamed::Note {
                note: "gone".into(),
                failed: false
            }
        );
    }
}
