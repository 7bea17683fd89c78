//! Encodes a record in InfluxDB's line protocol. This module does no I/O.
//!
//! ```text
//! plant/press7/state  {"motor":{"temp":71.5},"on":true,"mode":"auto"}
//! mqtt,machine=press7,site=gw7,topic=plant/press7/state motor_temp=71.5,on=1,mode_text="auto" …
//! ```
//! InfluxDB drops a whole point if one field changes its type. So numbers and booleans are written
//! as floats, and strings go to a separate field ending in `_text`. InfluxDB also keeps only the
//! last of two points with the same timestamp, so the record's offset fills the digits below the
//! millisecond.
//!
//! A payload that is line protocol itself keeps the fields, tags and time of each line.

mod times;

use std::io::Write;

use host::cells::printable;
use payload::{Form, Lines, Point, Scalar, Step, Visitor};
use serde::Serialize;

use self::times::Times;
use crate::line::Coordinates;
use crate::sort::sort;

const NAME_BYTES_MAX: usize = 256;
/// The lines of one payload end at this size. Each of them repeats the MQTT topic, and each field
/// the keys that lead to it.
const LINES_BYTES_MAX: usize = 4 << 20;
/// The tag for the measurement of a payload in line protocol.
const MEASUREMENT_TAG: &str = "measurement";
/// The tags that the uplink sets itself, and `time`, which InfluxDB reserves.
const RESERVED: [&str; 4] = ["site", "topic", "partition", "time"];

/// Tag names, each with the MQTT topic level (counted from 1) that supplies its value.
type Tags = [(String, usize)];

/// The settings that determine the format of a line.
pub(super) struct Layout {
    pub measurement: String,
    /// The configured `Tags`, sorted by name.
    pub tags: Vec<(String, usize)>,
}

/// How many of a payload's fields were written to its line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Written {
    Whole,
    Shortened,
    /// The payload has no fields to write, and so gets no line.
    Nothing,
}

/// What has become of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub written: Written,
    /// The lines of a payload in line protocol that could not be parsed.
    pub bad_lines: u64,
}

impl From<Written> for Outcome {
    fn from(written: Written) -> Outcome {
        let bad_lines = 0;
        Outcome { written, bad_lines }
    }
}

/// Validates the `measurement` setting. An error is worded to follow the setting's name.
pub(super) fn check_measurement(text: &str) -> Result<(), String> {
    let bare = text.replace("{topic}", "t").replace("{site}", "s");
    if bare.is_empty() || bare.starts_with(['#', '_']) {
        Err("must not be empty, or begin with # or _".into())
    } else if bare.contains(['{', '}', '\\']) || bare.contains(char::is_control) {
        Err(format!(
            "has a \\, or braces other than {{topic}} and {{site}}: {text:?}"
        ))
    } else {
        Ok(())
    }
}

/// Parses entries of the `tags` setting, such as `machine = 2`. An error is worded to follow the
/// setting's name.
pub(super) fn tags(texts: &[String]) -> Result<Vec<(String, usize)>, String> {
    let mut tags = Vec::new();
    for text in texts {
        let (name, level) = text.rsplit_once('=').unwrap_or_default();
        let (name, level) = (name.trim(), level.trim().parse().unwrap_or(0));
        let is_plain = |letter: char| letter.is_alphanumeric() || "_-.".contains(letter);
        if level == 0 || name.is_empty() || name.starts_with('_') || !name.chars().all(is_plain) {
            let example = "tags = { machine = 2 }";
            return Err(format!(
                "needs names and levels from 1 on, as in {example}: {text}"
            ));
        } else if RESERVED.contains(&name) || tags.iter().any(|(tag, _)| tag == name) {
            return Err(format!(
                "has {name}, which is in use already: choose another name"
            ));
        }
        tags.push((name.to_owned(), level));
    }
    sort(&mut tags);
    Ok(tags)
}

impl Layout {
    /// Appends the lines of a record, which is given as its payload and the reading's own time.
    pub fn write(
        &self,
        out: &mut Vec<u8>,
        site: &str,
        coordinates: Coordinates<'_>,
        (payload, own_time_ms): (&[u8], Option<i64>),
    ) -> Outcome {
        let time_ms = own_time_ms.unwrap_or(coordinates.timestamp_ms);
        let ns = i128::from(time_ms) * 1_000_000 + i128::from(coordinates.offset % 1_000_000);
        let before = out.len();
        self.write_series(out, site, coordinates);
        let after_series = out.len();
        let mut fields = Fields::new(out, &self.tags);
        let written = match payload::walk(payload, &mut fields) {
            Form::Json => fields.written(),
            Form::Lines(lines) => {
                out.truncate(after_series);
                let series = out.split_off(before);
                let times = Times::new(coordinates.timestamp_ms, ns);
                return self.write_points(out, &series, &lines, times);
            }
            Form::Text(text) if printable(text.as_bytes()).is_some() => {
                out.truncate(after_series);
                Fields::new(out, &self.tags).add_text(text);
                Written::Whole
            }
            Form::Text(_) | Form::Opaque => Written::Nothing,
        };
        if written == Written::Nothing {
            out.truncate(before);
        } else {
            end_line(out, ns);
        }
        written.into()
    }

    /// Writes the good lines of a payload in line protocol, and counts the bad ones.
    fn write_points(
        &self,
        out: &mut Vec<u8>,
        series: &[u8],
        lines: &Lines<'_>,
        mut times: Times,
    ) -> Outcome {
        let (before, mut is_whole, mut bad_lines) = (out.len(), true, 0);
        for point in lines.points() {
            let Some(point) = point else {
                bad_lines += 1;
                continue;
            };
            if out.len() - before > LINES_BYTES_MAX {
                is_whole = false;
                break;
            }
            let start = out.len();
            out.extend(series);
            self.write_tags_of(out, &point);
            let mut fields = Fields::new(out, &self.tags);
            for (name, value, _) in &point.fields {
                name.as_ref().clone_into(&mut fields.name);
                fields.add(value);
            }
            let written = fields.written();
            is_whole &= written == Written::Whole;
            if written == Written::Nothing {
                out.truncate(start);
            } else {
                end_line(out, times.ns_of(&point));
            }
        }
        let written = match (out.len() > before, is_whole) {
            (false, _) => Written::Nothing,
            (true, true) => Written::Whole,
            (true, false) => Written::Shortened,
        };
        Outcome { written, bad_lines }
    }

    /// Writes the measurement and the tags of a line. None of them can pass for one of ours.
    fn write_tags_of(&self, out: &mut Vec<u8>, point: &Point<'_>) {
        let own = point.tags.iter().map(|(name, value)| {
            let is_taken = name == MEASUREMENT_TAG || is_taken(name, &self.tags);
            (&name[..], is_taken, value)
        });
        let is_ours = is_taken(MEASUREMENT_TAG, &self.tags);
        for (name, is_taken, value) in own.chain([(MEASUREMENT_TAG, is_ours, &point.measurement)]) {
            out.push(b',');
            write_name(out, name, b", =");
            out.extend(if is_taken { "_=" } else { "=" }.as_bytes());
            write_name(out, value, b", =");
        }
    }

    fn write_series(&self, out: &mut Vec<u8>, site: &str, coordinates: Coordinates<'_>) {
        match &*self.measurement {
            "{topic}" => out.extend(coordinates.topic.as_bytes()),
            other => {
                let name = other.replace("{topic}", coordinates.topic);
                write_name(out, &name.replace("{site}", site), b", ");
            }
        }
        let mqtt_topic = coordinates.mqtt_topic.map(String::from_utf8_lossy);
        let mut write_tag = |name: &str, value: &str| {
            // A tag cannot be empty.
            if !value.is_empty() {
                out.push(b',');
                out.extend(name.as_bytes());
                out.push(b'=');
                write_name(out, value, b", =");
            }
        };
        for (name, level) in &self.tags {
            let value = (mqtt_topic.as_ref()).and_then(|it| it.split('/').nth(level - 1));
            write_tag(name, value.unwrap_or_default());
        }
        // Two partitions can have the same offset in the same millisecond.
        if coordinates.partition > 0 {
            write_tag("partition", &coordinates.partition.to_string());
        }
        write_tag("site", site);
        write_tag("topic", mqtt_topic.as_deref().unwrap_or(coordinates.topic));
    }
}

/// Writes an escaped name. Backslashes, quotes and control characters become `_`, because the
/// protocol cannot escape a trailing backslash or a line break.
fn write_name(out: &mut Vec<u8>, name: &str, escaped: &[u8]) {
    for byte in name.bytes() {
        match byte {
            b'\\' | b'"' | ..0x20 | 0x7f => out.push(b'_'),
            b',' | b' ' | b'=' if escaped.contains(&byte) => out.extend([b'\\', byte]),
            _ => out.push(byte),
        }
    }
}

fn write_number(out: &mut Vec<u8>, number: impl Serialize) {
    // Writing to a `Vec` cannot fail.
    let _ = serde_json::to_writer(out, &number);
}

fn end_line(out: &mut Vec<u8>, ns: i128) {
    out.push(b' ');
    match i64::try_from(ns) {
        Ok(ns) => write_number(out, ns),
        // Send an out-of-range timestamp anyway, and let the server report the error.
        Err(_) => _ = write!(out, "{ns}"),
    }
    out.push(b'\n');
}

/// InfluxDB refuses some names, and a field hides a tag with the same name from queries.
fn is_taken(name: &str, tags: &Tags) -> bool {
    RESERVED.contains(&name)
        || matches!(name, "_field" | "_measurement")
        || tags.iter().any(|(tag, _)| tag == name)
}

/// Writes the values of a JSON document as they are parsed.
struct Fields<'o> {
    out: &'o mut Vec<u8>,
    tags: &'o Tags,
    /// The keys that lead to the present value, joined by `_`.
    name: String,
    /// The length of `name` before each of its keys.
    outer: Vec<usize>,
    count: usize,
    /// No field begins once `out` has this length.
    end: usize,
    has_left_out: bool,
}

impl<'o> Fields<'o> {
    fn new(out: &'o mut Vec<u8>, tags: &'o Tags) -> Fields<'o> {
        Fields {
            end: out.len() + LINES_BYTES_MAX,
            out,
            tags,
            name: String::with_capacity(64),
            outer: Vec::new(),
            count: 0,
            has_left_out: false,
        }
    }

    fn written(&self) -> Written {
        match self.count {
            0 => Written::Nothing,
            _ if self.has_left_out => Written::Shortened,
            _ => Written::Whole,
        }
    }

    /// Writes the name of the next field. Returns false if a limit forces the field to be omitted.
    fn begin(&mut self, suffix: &str) -> bool {
        if self.out.len() >= self.end || self.name.len() > NAME_BYTES_MAX {
            self.has_left_out = true;
            return false;
        }
        self.out.push(if self.count == 0 { b' ' } else { b',' });
        self.count += 1;
        let name = if self.name.is_empty() {
            "value"
        } else {
            &self.name
        };
        write_name(self.out, name, b", =");
        self.out.extend(suffix.as_bytes());
        if suffix.is_empty() && is_taken(name, self.tags) {
            self.out.push(b'_');
        }
        self.out.push(b'=');
        true
    }

    fn add(&mut self, value: &Scalar<'_>) {
        match value {
            Scalar::Null => {}
            Scalar::Bool(truth) => self.add_number(u8::from(*truth)),
            Scalar::Number(number) => self.add_number(number),
            Scalar::Failed(word) => self.add_text(word),
            Scalar::Text(text) => self.add_text(text),
        }
    }

    fn add_number(&mut self, number: impl Serialize) {
        if self.begin("") {
            write_number(self.out, number);
        }
    }

    fn add_text(&mut self, text: &str) {
        if self.begin("_text") {
            self.out.push(b'"');
            for byte in text.bytes() {
                match byte {
                    b'"' | b'\\' => self.out.extend([b'\\', byte]),
                    b'\t' => self.out.push(byte),
                    ..0x20 => self.out.push(b' '),
                    _ => self.out.push(byte),
                }
            }
            self.out.push(b'"');
        }
    }

    fn append(&mut self, key: &str) {
        if !self.name.is_empty() {
            self.name.push('_');
        }
        self.name.push_str(key);
    }
}

impl Visitor for Fields<'_> {
    fn enter(&mut self, step: Step<'_>) {
        self.outer.push(self.name.len());
        match step {
            Step::Name { name, .. } => self.append(name),
            Step::Index(index) => {
                if self.name.is_empty() {
                    self.append("value");
                }
                self.append(&index.to_string());
            }
        }
    }

    fn scalar(&mut self, value: &Scalar<'_>, _: &[u8]) {
        self.add(value);
    }

    fn leave(&mut self) {
        self.name.truncate(self.outer.pop().unwrap_or(0));
    }
}

#[cfg(test)]
mod tests;
