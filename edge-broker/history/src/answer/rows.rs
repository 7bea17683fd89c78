//! Writes the rows of an answer as JSON or CSV. This module does no I/O.
//!
//! Each field has one type in all rows, because query engines infer it from the first ones.

use std::io::Write;

use base::{Syntax, escape, escape_as};
use data_encoding::HEXLOWER;
use host::cells::{escape_formula, printable, quoted};
use host::units::show_time;
use serde::Serialize;

use super::Format;
use super::intervals::Summary;

/// A chunk of intervals ends at this size.
const CHUNK_BYTES: usize = 64 << 10;

/// What a row has besides its time and its topic.
#[derive(Clone, Copy)]
pub(super) enum Columns {
    Payload,
    Value,
    Interval,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Fields<'a> {
    Payload {
        payload: &'a str,
        encoding: &'static str,
    },
    Value {
        value: f64,
    },
    Interval {
        mean: f64,
        min: f64,
        max: f64,
        count: u64,
    },
}

#[derive(Serialize)]
struct Row<'a> {
    time: &'a str,
    time_ms: i64,
    topic: &'a str,
    #[serde(flatten)]
    fields: Fields<'a>,
}

#[derive(Serialize)]
struct Note<'a> {
    note: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<&'a str>,
}

pub(super) struct Rows {
    format: Format,
    out: Vec<u8>,
    count: u64,
    has_element: bool,
}

impl Rows {
    pub fn new(format: Format, columns: Columns) -> Rows {
        let heading = match (format, columns) {
            (Format::Json, _) => "[",
            (Format::Lines, _) => "",
            (Format::Csv, Columns::Payload) => "time,topic,payload,encoding\r\n",
            (Format::Csv, Columns::Value) => "time,topic,value\r\n",
            (Format::Csv, Columns::Interval) => "time,topic,mean,min,max,count\r\n",
        };
        Rows {
            format,
            out: heading.into(),
            count: 0,
            has_element: false,
        }
    }

    /// The number of rows so far, without notes.
    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn is_full(&self) -> bool {
        self.out.len() >= CHUNK_BYTES
    }

    /// Takes what was written since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.out)
    }

    pub fn write_payload(&mut self, time_ms: i64, topic: &[u8], payload: &[u8]) {
        let hex;
        let (payload, encoding) = match printable(payload) {
            Some(text) => (text, "text"),
            None => {
                // The prefix keeps a spreadsheet from reading the digits as a number.
                let prefix = if self.format == Format::Csv { "0x" } else { "" };
                hex = format!("{prefix}{}", HEXLOWER.encode(payload));
                (hex.as_str(), "hex")
            }
        };
        self.write(time_ms, topic, Fields::Payload { payload, encoding });
    }

    pub fn write_value(&mut self, time_ms: i64, topic: &[u8], value: f64) {
        self.write(time_ms, topic, Fields::Value { value });
    }

    pub fn write_interval(&mut self, time_ms: i64, topic: &[u8], summary: &Summary) {
        let &Summary {
            min, max, count, ..
        } = summary;
        let mean = (summary.sum / count as f64).clamp(min, max);
        self.write(
            time_ms,
            topic,
            Fields::Interval {
                mean,
                min,
                max,
                count,
            },
        );
    }

    fn write(&mut self, time_ms: i64, topic: &[u8], fields: Fields<'_>) {
        self.count += 1;
        let (time, topic) = (&show_time(time_ms), &*String::from_utf8_lossy(topic));
        if self.format != Format::Csv {
            return self.write_json(&Row {
                time,
                time_ms,
                topic,
                fields,
            });
        }
        let topic = printable(topic.as_bytes()).map_or_else(|| escape(topic), Into::into);
        let (out, topic) = (&mut self.out, escape_formula(&topic));
        // Writing to a vector cannot fail.
        let _ = write!(out, "{time},{},", quoted(&topic));
        let _ = match fields {
            Fields::Payload { payload, encoding } => {
                write!(out, "{},{encoding}\r\n", quoted(&escape_formula(payload)))
            }
            Fields::Value { value } => write!(out, "{value:?}\r\n"),
            Fields::Interval {
                mean,
                min,
                max,
                count,
            } => {
                write!(out, "{mean:?},{min:?},{max:?},{count}\r\n")
            }
        };
    }

    /// Writes a remark about the answer, and the URL of its rest if it has one.
    pub fn write_note(&mut self, note: &str, next: Option<&str>) {
        if self.format != Format::Csv {
            return self.write_json(&Note { note, next });
        }
        let line = match next {
            Some(next) => format!("# {note}: go on with {next}\r\n"),
            None => format!("# {note}\r\n"),
        };
        self.out.extend_from_slice(line.as_bytes());
    }

    fn write_json(&mut self, element: &impl Serialize) {
        if self.format == Format::Json {
            let separator: &[u8] = if self.has_element { b",\n" } else { b"\n" };
            self.out.extend_from_slice(separator);
        }
        self.has_element = true;
        let json = serde_json::to_string(element).unwrap_or_default();
        self.out
            .extend_from_slice(escape_as(&json, Syntax::Json).as_bytes());
        if self.format == Format::Lines {
            self.out.push(b'\n');
        }
    }

    pub fn finish(&mut self) {
        if self.format == Format::Json {
            let end: &[u8] = if self.has_element { b"\n]\n" } else { b"]\n" };
            self.out.extend_from_slice(end);
        }
    }
}
