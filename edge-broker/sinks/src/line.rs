//! Encodes and decodes a record as one line of JSON with a fixed schema: every field is always
//! present and always has the same type.
//!
//! Query engines infer the columns from the first lines. A value that is an object in one line
//! makes DuckDB read all values as JSON, and a field that few lines have is left out. So keys,
//! values and headers are always strings, and separate fields give their encoding, `text` or `hex`.
//!
//! Query engines read gzipped JSON lines without any options. Parquet is smaller only for large
//! objects, would add five crates, and would still store a payload as one string.

use std::io::{self, Write};

use bytes::Bytes;
use data_encoding::HEXLOWER_PERMISSIVE;
use edge_site::{Header, Record, RecordParts};
use host::cells::printable;
use serde::Deserialize;

/// The fields of a line that are not part of its record.
#[derive(Clone, Copy)]
pub struct Coordinates<'a> {
    /// The site name, which only an HTTP uplink writes. In an archive it is part of the path.
    pub site: Option<&'a str>,
    /// The topic of the log.
    pub topic: &'a str,
    /// The partition.
    pub partition: u32,
    /// The offset.
    pub offset: i64,
    /// The timestamp.
    pub timestamp_ms: i64,
    /// The MQTT topic, if the record has one.
    pub mqtt_topic: Option<&'a [u8]>,
}

/// A line that was read.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    /// The topic of the log.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The offset.
    pub offset: i64,
    /// The MQTT topic, if the record had one.
    pub mqtt_topic: Option<String>,
    /// The record.
    pub record: Record,
}

/// Writes the line of a record, without a line end. `parts` is called twice.
pub fn write<'r, H: Iterator<Item = (&'r [u8], Option<&'r [u8]>)>>(
    out: &mut dyn Write,
    coordinates: Coordinates<'_>,
    parts: impl Fn() -> RecordParts<'r, H>,
) -> io::Result<()> {
    let is_text = |bytes: Option<&[u8]>| bytes.is_none_or(|bytes| printable(bytes).is_some());
    let mut headers = parts().headers;
    let has_text_headers = headers.all(|(name, value)| is_text(Some(name)) && is_text(value));
    let RecordParts {
        key,
        value,
        headers,
    } = parts();
    let (has_text_key, has_text_value) = (is_text(key), is_text(value));
    write_coordinates(out, coordinates)?;
    write_bytes(out, b",\"key\":", key, has_text_key)?;
    write_bytes(out, b",\"value\":", value, has_text_value)?;
    out.write_all(b",\"headers\":[")?;
    for (at, (name, value)) in headers.enumerate() {
        let prefix: &[u8] = if at == 0 { b"[" } else { b",[" };
        write_bytes(out, prefix, Some(name), has_text_headers)?;
        write_bytes(out, b",", value, has_text_headers)?;
        out.write_all(b"]")?;
    }
    for (prefix, is_text) in [
        ("],\"key_encoding\":", has_text_key),
        (",\"value_encoding\":", has_text_value),
        (",\"headers_encoding\":", has_text_headers),
    ] {
        out.write_all(prefix.as_bytes())?;
        out.write_all(if is_text { b"\"text\"" } else { b"\"hex\"" })?;
    }
    out.write_all(b"}")
}

fn write_coordinates(out: &mut dyn Write, coordinates: Coordinates<'_>) -> io::Result<()> {
    out.write_all(b"{")?;
    if let Some(site) = coordinates.site {
        write_bytes(out, b"\"site\":", Some(site.as_bytes()), true)?;
        out.write_all(b",")?;
    }
    write_bytes(out, b"\"topic\":", Some(coordinates.topic.as_bytes()), true)?;
    for (prefix, number) in [
        (",\"partition\":", coordinates.partition.into()),
        (",\"offset\":", coordinates.offset),
        (",\"timestamp_ms\":", coordinates.timestamp_ms),
    ] {
        out.write_all(prefix.as_bytes())?;
        serde_json::to_writer(&mut *out, &number)?;
    }
    write_bytes(out, b",\"mqtt_topic\":", coordinates.mqtt_topic, true)
}

fn write_bytes(
    out: &mut dyn Write,
    prefix: &[u8],
    bytes: Option<&[u8]>,
    is_text: bool,
) -> io::Result<()> {
    out.write_all(prefix)?;
    match bytes {
        None => out.write_all(b"null"),
        Some(bytes) if is_text => match str::from_utf8(bytes) {
            Ok(text) => Ok(serde_json::to_writer(out, text)?),
            Err(_) => Ok(serde_json::to_writer(
                out,
                &*String::from_utf8_lossy(bytes),
            )?),
        },
        Some(bytes) => {
            out.write_all(b"\"")?;
            for piece in bytes.chunks(4096) {
                out.write_all(HEXLOWER_PERMISSIVE.encode(piece).as_bytes())?;
            }
            out.write_all(b"\"")
        }
    }
}

#[derive(Deserialize)]
struct Fields {
    topic: String,
    partition: u32,
    offset: i64,
    timestamp_ms: i64,
    mqtt_topic: Option<String>,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, Option<String>)>,
    key_encoding: Encoding,
    value_encoding: Encoding,
    headers_encoding: Encoding,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    Text,
    Hex,
}

impl Encoding {
    fn bytes(self, text: String) -> Result<Bytes, String> {
        match self {
            Encoding::Text => Ok(text.into()),
            Encoding::Hex => match HEXLOWER_PERMISSIVE.decode(text.as_bytes()) {
                Ok(bytes) => Ok(bytes.into()),
                Err(_) => Err("hex has other than pairs of digits".into()),
            },
        }
    }

    fn nullable(self, text: Option<String>) -> Result<Option<Bytes>, String> {
        text.map(|text| self.bytes(text)).transpose()
    }
}

/// Reads a line that [`write()`] has written.
pub(crate) fn read(line: &[u8]) -> Result<Line, String> {
    let fields: Fields = serde_json::from_slice(line).map_err(|error| error.to_string())?;
    let mut headers = Vec::with_capacity(fields.headers.len());
    for (name, value) in fields.headers {
        headers.push(Header {
            key: fields.headers_encoding.bytes(name)?,
            value: fields.headers_encoding.nullable(value)?,
        });
    }
    Ok(Line {
        topic: fields.topic,
        partition: fields.partition,
        offset: fields.offset,
        mqtt_topic: fields.mqtt_topic,
        record: Record {
            timestamp_ms: fields.timestamp_ms,
            key: fields.key_encoding.nullable(fields.key)?,
            value: fields.value_encoding.nullable(fields.value)?,
            headers,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line_of(record: &Record) -> Vec<u8> {
        let coordinates = Coordinates {
            site: None,
            topic: "mqtt",
            partition: 0,
            offset: 7,
            timestamp_ms: record.timestamp_ms,
            mqtt_topic: Some(b"a/b"),
        };
        let mut line = Vec::new();
        write(&mut line, coordinates, || record.parts()).unwrap();
        line
    }

    #[test]
    fn a_line_matches_the_example_in_the_manual() {
        let record = Record {
            timestamp_ms: 1_795_252_323_120,
            key: Some("a/b".into()),
            value: Some("-2.5".into()),
            headers: vec![Header {
                key: "mqtt.topic".into(),
                value: Some("a/b".into()),
            }],
        };
        let line = String::from_utf8(line_of(&record)).unwrap();
        let manual = include_str!("../../../docs/archive.md").replace(",\n ", ",");
        assert!(manual.contains(&line), "{line}");
    }

    #[test]
    fn any_bytes_round_trip_and_a_line_has_no_control_character() {
        let mut rng = fastrand::Rng::with_seed(1);
        let pieces = [
            "a", "\"", "\\", "\n", "\r", "\r\n", "\0", "\u{9b}", "ö", "00",
        ];
        let mut bytes = || -> Option<Bytes> {
            match rng.u8(..6) {
                0 => None,
                1 => Some(vec![rng.u8(..), rng.u8(..)].into()),
                count => {
                    let chosen = (2..count).map(|_| pieces[rng.usize(..pieces.len())]);
                    Some(chosen.collect::<String>().into())
                }
            }
        };
        for timestamp_ms in -1000..1000 {
            let header = Header {
                key: bytes().unwrap_or_default(),
                value: bytes(),
            };
            let record = Record {
                timestamp_ms,
                key: bytes(),
                value: bytes(),
                headers: vec![header; timestamp_ms.rem_euclid(3) as usize],
            };
            let line = line_of(&record);
            assert!(!str::from_utf8(&line).unwrap().contains(char::is_control));
            assert_eq!(read(&line).unwrap().record, record);
        }
    }
}
