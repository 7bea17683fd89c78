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

mod parser;

use std::fmt;
use std::io::Write;

use host::cells::printable;
use serde::Serialize;
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};

use self::parser::{FieldValue, Point};
use crate::line::Coordinates;
use crate::sort::sort;

const FIELDS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 256;
/// The lines of one payload end at this size. Each of them repeats the MQTT topic.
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
    ) -> Written {
        let Ok(text) = str::from_utf8(payload) else {
            return Written::Nothing;
        };
        // C programs often send the terminating NUL of their string.
        let text = text.trim_start_matches('\u{feff}').trim_end_matches('\0');
        let time_ms = own_time_ms.unwrap_or(coordinates.timestamp_ms);
        let ns = i128::from(time_ms) * 1_000_000 + i128::from(coordinates.offset % 1_000_000);
        let before = out.len();
        self.write_series(out, site, coordinates);
        let as_json = write_json(out, &self.tags, text)
            .or_else(|| write_json(out, &self.tags, &quote_non_finite(text)?));
        let written = match as_json {
            Some(written) => written,
            None if parser::is_line_protocol(text) => {
                let series = out.split_off(before);
                return self.write_points(out, &series, text, (coordinates.timestamp_ms, ns));
            }
            None => write_plain(out, &self.tags, text),
        };
        if written == Written::Nothing {
            out.truncate(before);
        } else {
            end_line(out, ns);
        }
        written
    }

    /// Writes a payload in line protocol. A line without a plausible time gets `default_ns`.
    fn write_points(
        &self,
        out: &mut Vec<u8>,
        series: &[u8],
        text: &str,
        (arrival_ms, default_ns): (i64, i128),
    ) -> Written {
        let (before, mut is_whole) = (out.len(), true);
        for point in parser::points(text).flatten() {
            if out.len() - before > LINES_BYTES_MAX {
                return Written::Shortened;
            }
            let start = out.len();
            out.extend(series);
            self.write_tags_of(out, &point);
            let mut fields = Fields::new(out, &self.tags);
            for (name, value) in &point.fields {
                fields.name.clone_from(name);
                match value {
                    FieldValue::Number(number) => fields.add_number(number),
                    FieldValue::Text(text) => fields.add_text(text),
                }
            }
            let written = fields.written();
            is_whole &= written == Written::Whole;
            if written == Written::Nothing {
                out.truncate(start);
            } else {
                end_line(
                    out,
                    point.time_ns(arrival_ms).map_or(default_ns, i128::from),
                );
            }
        }
        match (out.len() > before, is_whole) {
            (false, _) => Written::Nothing,
            (true, true) => Written::Whole,
            (true, false) => Written::Shortened,
        }
    }

    /// Writes the measurement and the tags of a line. None of them can pass for one of ours.
    fn write_tags_of(&self, out: &mut Vec<u8>, point: &Point) {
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

/// Writes a payload as a single number or string.
fn write_plain(out: &mut Vec<u8>, tags: &Tags, text: &str) -> Written {
    let mut fields = Fields::new(out, tags);
    match text.trim().parse::<f64>() {
        Ok(number) if number.is_finite() => fields.add_number(number),
        _ if text.trim().is_empty() || printable(text.as_bytes()).is_none() => {}
        _ => fields.add_text(text.trim()),
    }
    fields.written()
}

/// Writes the fields of a JSON document. Writes nothing and returns `None` if the text is not JSON.
fn write_json(out: &mut Vec<u8>, tags: &Tags, text: &str) -> Option<Written> {
    let before = out.len();
    let mut fields = Fields::new(out, tags);
    let mut json = serde_json::Deserializer::from_str(text);
    if (&mut fields).deserialize(&mut json).is_ok() && json.end().is_ok() {
        return Some(fields.written());
    }
    out.truncate(before);
    None
}

/// Quotes any `NaN` or `inf` in the text, or returns `None` if there is none. Python and `printf`
/// write a failed reading that way, but it is not valid JSON.
fn quote_non_finite(text: &str) -> Option<String> {
    let ends_word = |letter: char| !letter.is_ascii_alphanumeric() && !"+-.".contains(letter);
    let mut quoted = String::with_capacity(text.len());
    let (mut is_in_string, mut is_escaped) = (false, false);
    for piece in text.split_inclusive(ends_word) {
        let (word, end) = piece.split_at(piece.trim_end_matches(ends_word).len());
        if !is_in_string && word.parse().is_ok_and(|number: f64| !number.is_finite()) {
            quoted.extend(["\"", word, "\"", end]);
        } else {
            quoted.push_str(piece);
        }
        let is_end_escaped = is_escaped && word.is_empty();
        is_in_string ^= end == "\"" && !is_end_escaped;
        is_escaped = end == "\\" && !is_end_escaped;
    }
    (quoted.len() > text.len()).then_some(quoted)
}

/// Writes the values of a JSON document as they are parsed.
struct Fields<'o> {
    out: &'o mut Vec<u8>,
    tags: &'o Tags,
    /// The keys that lead to the present value, joined by `_`.
    name: String,
    count: usize,
    has_left_out: bool,
}

impl<'o> Fields<'o> {
    fn new(out: &'o mut Vec<u8>, tags: &'o Tags) -> Fields<'o> {
        Fields {
            out,
            tags,
            name: String::with_capacity(64),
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
        if self.count == FIELDS_MAX || self.name.len() > NAME_BYTES_MAX {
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

    fn enter(&mut self, key: &str) {
        if !self.name.is_empty() {
            self.name.push('_');
        }
        self.name.push_str(key);
    }
}

impl<'de> DeserializeSeed<'de> for &mut Fields<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Fields<'_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.visit_i64(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        self.add_number(value);
        Ok(())
    }

    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        self.add_number(value);
        Ok(())
    }

    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        self.add_number(value);
        Ok(())
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        self.add_text(value);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let outer = self.name.len();
        for index in 0_u64.. {
            if outer == 0 {
                self.enter("value");
            }
            self.enter(&index.to_string());
            let item = items.next_element_seed(&mut *self)?;
            self.name.truncate(outer);
            if item.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let outer = self.name.len();
        while entries.next_key_seed(Key(&mut *self))?.is_some() {
            entries.next_value_seed(&mut *self)?;
            self.name.truncate(outer);
        }
        Ok(())
    }
}

/// Deserializes the key of a JSON object by appending it to the current field name.
struct Key<'f, 'o>(&'f mut Fields<'o>);

impl<'de> DeserializeSeed<'de> for Key<'_, '_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_str(self)
    }
}

impl Visitor<'_> for Key<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a key")
    }

    fn visit_str<E>(self, key: &str) -> Result<(), E> {
        self.0.enter(key);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
