//! Parses a message from a line of JSON, with errors that name the invalid field. This module does
//! no I/O.
//!
//! The line may come from `export`, an archive, `kcat -J`, `mosquitto_sub -F %j` or a logger.

use std::borrow::Cow;

use admin::record::Blob;
use edge_site::{Header, Record};
use serde_json::error::Category;

use crate::row::{
    MESSAGE_BYTES_MAX, Mistake, Row, UNKNOWN_MAX, check_headers, parse_integer, utf8,
};
use crate::span::Span;
use crate::time::{TimeParser, TimeUnit};

const EXPECTED_BYTES: &str = r#"it takes a string, null, or pairs of digits as in {"hex":"00ff"}"#;
const EXPECTED_PAIRS: &str = r#"it takes a list of pairs, such as [["unit","bar"]]"#;

/// The maximum number of fields in a line.
const FIELDS_MAX: usize = 16_384;

/// The properties of MQTT 5 as mosquitto_sub names them, and the headers that store them.
const PROPERTIES: [(&str, &str); 5] = [
    ("content-type", "mqtt.content_type"),
    ("response-topic", "mqtt.response_topic"),
    ("correlation-data", "mqtt.correlation_data"),
    ("payload-format-indicator", "mqtt.payload_format"),
    ("message-expiry-interval", "mqtt.expiry_s"),
];

/// Parses a line. Returns its message and the names of up to `UNKNOWN_MAX` unrecognised fields.
pub fn read(line: &[u8], unit: Option<TimeUnit>) -> Result<(Row, Vec<String>), Mistake> {
    let mut fields = Fields::of(line)?;
    let has_offset = fields.take("offset").is_some();
    let times = TimeParser { unit, has_offset };
    // kcat and mosquitto_sub call the value `payload`.
    let is_foreign = fields.has("payload") && !fields.has("value");
    let row = if is_foreign && fields.has("tst") {
        parse_mosquitto_sub(&mut fields)?
    } else if is_foreign && has_offset && fields.has("ts") {
        parse_kcat(&mut fields, times)?
    } else {
        utf8(line)?;
        parse_export(&mut fields, times)?
    };
    let unknown = fields.0.iter().take(UNKNOWN_MAX);
    let name = |(name, _): &(Cow<'_, [u8]>, _)| String::from_utf8_lossy(name).into_owned();
    Ok((row, unknown.map(name).collect()))
}

/// The text of a line that is a note, such as an answer of history may end with.
pub fn note_in(line: &[u8]) -> Option<String> {
    let mut fields = Fields::of(line).ok()?;
    let note = fields.take("note")?;
    fields.ignore(&["next"]);
    fields.0.is_empty().then(|| note.text().into_owned())
}

/// Whether a line that begins with a bracket is the start of a JSON list, and no title.
pub fn begins_list(line: &[u8]) -> bool {
    line.trim_ascii_start().starts_with(b"[")
        && Span::parse(line).map_or_else(|error| error.is_eof(), |_| true)
}

/// The fields of a line that have not been read yet.
struct Fields<'t>(Vec<(Cow<'t, [u8]>, Span<'t>)>);

impl<'t> Fields<'t> {
    fn of(line: &'t [u8]) -> Result<Fields<'t>, Mistake> {
        if line.trim_ascii_start().starts_with(b"[") {
            return Err(no_object());
        }
        let object = Span::parse(line).map_err(|error| not_json(&error))?;
        let mut fields = Vec::with_capacity(8);
        for (name, value) in object.pairs().take(FIELDS_MAX + 1) {
            fields.push((name.bytes(), value));
        }
        match fields.len() {
            _ if !object.is_object() => Err(no_object()),
            ..=FIELDS_MAX => Ok(Fields(fields)),
            _ => Err(Mistake::new("end", "a line has at most 16,384 fields")),
        }
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|field| *field.0 == *name.as_bytes())
    }

    /// Returns `name`, unless the line has only its alias.
    fn name_or(&self, name: &'static str, alias: &'static str) -> &'static str {
        match self.has(alias) && !self.has(name) {
            true => alias,
            false => name,
        }
    }

    /// Removes a field and returns its value. If the name is repeated, the last value wins.
    fn take(&mut self, name: &str) -> Option<Span<'t>> {
        let mut value = None;
        while let Some(at) = self
            .0
            .iter()
            .rposition(|field| *field.0 == *name.as_bytes())
        {
            value = value.or(Some(self.0.remove(at).1));
        }
        value
    }

    fn or_null(&mut self, name: &str) -> Span<'t> {
        self.take(name).unwrap_or(Span::NULL)
    }

    fn required(&mut self, name: &str) -> Result<Span<'t>, Mistake> {
        let missing = || Mistake::new(name, "it is missing; every message needs this field");
        self.take(name).ok_or_else(missing)
    }

    /// Whether a field that names an encoding says `hex`.
    fn is_hex(&mut self, name: &str) -> Result<bool, Mistake> {
        let Some(value) = self.take(name) else {
            return Ok(false);
        };
        match &*value.text() {
            "hex" => Ok(true),
            "text" | "null" => Ok(false),
            _ => Err(wrong(name, "it takes text or hex", value)),
        }
    }

    /// Removes a field if it has this text, and returns whether it had.
    fn take_if(&mut self, name: &str, text: &str) -> bool {
        let mut fields = self.0.iter();
        let at = fields.position(|it| *it.0 == *name.as_bytes() && it.1.text() == text);
        at.map(|at| self.0.remove(at)).is_some()
    }

    fn ignore(&mut self, names: &[&str]) {
        for name in names {
            self.take(name);
        }
    }

    /// Adds the topic and the partition to a record.
    fn row(&mut self, record: Record) -> Result<Row, Mistake> {
        let name = |value: Span<'_>| {
            let bytes = value.string(u16::MAX.into());
            let name = bytes.and_then(|bytes| String::from_utf8(bytes.into_owned()).ok());
            name.ok_or_else(|| wrong("topic", "it takes a string of up to 65,535 bytes", value))
        };
        let number = |value: Span<'_>| {
            let text = "it takes a number from 0 on";
            parse_integer(&value.text()).ok_or_else(|| wrong("partition", text, value))
        };
        let mut non_null = |name| self.take(name).filter(|value| *value != Span::NULL);
        Ok(Row {
            topic: non_null("topic").map(name).transpose()?,
            partition: non_null("partition").map(number).transpose()?,
            record,
        })
    }
}

fn parse_export(fields: &mut Fields<'_>, times: TimeParser) -> Result<Row, Mistake> {
    // An export includes this field if it derived the MQTT topic from a route. The field is not
    // part of the stored record.
    if times.has_offset {
        fields.ignore(&["mqtt_topic"]);
    }
    let time = fields.name_or("time", "timestamp");
    let value = fields.name_or("value", "payload");
    let timestamp_ms = match fields.has(time) && !fields.has("timestamp_ms") {
        true => times.of_date(time, &fields.required(time)?.text())?,
        false => times.of_number("timestamp_ms", &fields.required("timestamp_ms")?.text())?,
    };
    // An answer of history has its time twice, and a shorter name for the encoding.
    if fields.has("time_ms") {
        fields.take_if("time_ms", &timestamp_ms.to_string());
    }
    fields.take_if("encoding", "text");
    let is_hex = fields.is_hex("value_encoding")? || fields.take_if("encoding", "hex");
    let record = Record {
        timestamp_ms,
        key: any_value("key", fields.or_null("key"), fields.is_hex("key_encoding")?)?
            .map(Into::into),
        value: any_value(value, fields.required(value)?, is_hex)?.map(Into::into),
        headers: headers(
            fields.or_null("headers"),
            fields.is_hex("headers_encoding")?,
        )?,
    };
    fields.row(record)
}

/// Like [`decode`], but takes a number, a boolean, a list or another object as it is written.
fn any_value(field: &str, value: Span<'_>, is_hex: bool) -> Result<Option<Vec<u8>>, Mistake> {
    if is_hex || value.is_string() || value == Span::NULL || hex_digits(value).is_some() {
        return decode(field, value, is_hex);
    }
    match value.as_written() {
        text if text.len() > MESSAGE_BYTES_MAX => Err(Mistake::too_large(field)),
        text => Ok(Some(text.to_vec())),
    }
}

/// Decodes a key, value or header. `is_hex` means that the line's encoding field declares the
/// string to be bare hex digits.
fn decode(field: &str, value: Span<'_>, is_hex: bool) -> Result<Option<Vec<u8>>, Mistake> {
    match is_hex && value != Span::NULL {
        true => decode_hex(field, value, value).map(Some),
        false => text_or_hex(field, value),
    }
}

/// Parses a line of `kcat -J`, which lists headers as alternating names and values.
fn parse_kcat(fields: &mut Fields<'_>, times: TimeParser) -> Result<Row, Mistake> {
    fields.ignore(&["tstype", "broker"]);
    let mut headers = Headers::default();
    headers.add_pairs("headers", fields.or_null("headers"))?;
    let record = Record {
        timestamp_ms: times.of_number("ts", &fields.required("ts")?.text())?,
        key: bytes("key", fields.or_null("key"))?.map(Into::into),
        value: bytes("payload", fields.or_null("payload"))?.map(Into::into),
        headers: headers.list,
    };
    fields.row(record)
}

fn parse_mosquitto_sub(fields: &mut Fields<'_>) -> Result<Row, Mistake> {
    fields.ignore(&["retain", "mid"]);
    // Version 1 prints seconds. Version 2.0.11 prints the local time, and a Z before its zone.
    let time = fields.required("tst")?.text();
    let time = time.replace("Z+", "+").replace("Z-", "-");
    let times = TimeParser {
        unit: Some(TimeUnit::S),
        has_offset: false,
    };
    let record = Record {
        timestamp_ms: times.of_date("tst", &time)?,
        key: None,
        value: Some(mqtt_payload(fields)?.into()),
        headers: mqtt_headers(fields)?,
    };
    let mut row = fields.row(record)?;
    row.take_mqtt_topic()?;
    Ok(row)
}

/// Reads the payload, and rejects one that mosquitto_sub may have altered: `%j` truncates a payload
/// at its first zero byte, and `%J` reformats JSON.
fn mqtt_payload(fields: &mut Fields<'_>) -> Result<Vec<u8>, Mistake> {
    let value = fields.or_null("payload");
    if !value.is_string() && value != Span::NULL && hex_digits(value).is_none() {
        let text = "it takes a string; record with -F %j, because %J changes the bytes";
        return Err(wrong("payload", text, value));
    }
    let payload = bytes("payload", value)?.unwrap_or_default();
    match fields.take("payloadlen").map(Span::text) {
        Some(sent) if parse_integer(&sent) != Some(payload.len()) => {
            let format = r#"{"tst":%U,"topic":"%t","payload":{"hex":"%x"}}"#;
            let text = format!(
                "it has {} bytes, but payloadlen is {sent}; record every byte with -F '{format}'",
                payload.len()
            );
            Err(Mistake::new("payload", &text))
        }
        _ => Ok(payload),
    }
}

fn mqtt_headers(fields: &mut Fields<'_>) -> Result<Vec<Header>, Mistake> {
    const FIELD: &str = "properties";
    let mut headers = Headers::default();
    let qos = fields.or_null("qos");
    match parse_integer::<u8>(&qos.text()) {
        Some(qos @ (0 | 2)) => headers.add("mqtt.qos".into(), Some(qos.to_string().into()))?,
        Some(1) => {}
        _ if qos == Span::NULL => {}
        _ => return Err(wrong("qos", "it takes 0, 1 or 2", qos)),
    }
    for (name, value) in fields.or_null(FIELD).pairs() {
        let name = name.text();
        if let Some(&(_, header)) = PROPERTIES.iter().find(|known| known.0 == name) {
            let value = match parse_integer::<u64>(&value.text()) {
                _ if value.is_string() => bytes(FIELD, value)?,
                Some(number) => Some(number.to_string().into()),
                // A table that is saved as JSON has null where a message lacks the property.
                None if value == Span::NULL => continue,
                None => Some(value.text().as_bytes().to_vec()),
            };
            headers.add(header.into(), value)?;
        } else if name == "user-properties" {
            let user_start = headers.list.len();
            match value.is_list() {
                true => value
                    .items()
                    .try_for_each(|it| headers.add_pairs(FIELD, it))?,
                false => headers.add_pairs(FIELD, value)?,
            }
            // A publisher must not choose the headers that describe its message.
            let user_headers = headers.list.split_off(user_start).into_iter();
            headers
                .list
                .extend(user_headers.filter(|it| !it.key.starts_with(b"mqtt.")));
        }
    }
    Ok(headers.list)
}

pub fn no_object() -> Mistake {
    let text = "each line has to be one JSON object; jq -c '.[]' makes such lines of a list";
    Mistake::new("start", text)
}

fn not_json(error: &serde_json::Error) -> Mistake {
    let column = format!("column {}", error.column());
    match error.classify() {
        Category::Eof => Mistake::new(
            "end",
            "the JSON object is not complete; the file is cut, or needs jq -c . to put each object \
             on one line",
        ),
        _ => Mistake::new(&column, "this is not JSON; correct or remove the line"),
    }
}

/// Collects the headers of one message, and fails as soon as they exceed a limit.
#[derive(Default)]
struct Headers {
    list: Vec<Header>,
    bytes: usize,
}

impl Headers {
    fn add(&mut self, name: Vec<u8>, value: Option<Vec<u8>>) -> Result<(), Mistake> {
        self.bytes += name.len() + value.as_ref().map_or(0, Vec::len);
        if self.bytes > MESSAGE_BYTES_MAX {
            return Err(Mistake::too_large("headers"));
        }
        self.list.push(Header {
            key: name.into(),
            value: value.map(Into::into),
        });
        check_headers(&self.list)
    }

    /// Adds the headers from an object, or from a list of alternating names and values.
    fn add_pairs(&mut self, field: &str, pairs: Span<'_>) -> Result<(), Mistake> {
        for (name, value) in pairs.pairs() {
            self.add(
                bytes(field, name)?.unwrap_or_default(),
                bytes(field, value)?,
            )?;
        }
        let is_even = pairs.is_list() && pairs.items().count().is_multiple_of(2);
        match is_even || pairs.is_object() || pairs == Span::NULL {
            true => Ok(()),
            false => Err(wrong(field, "it takes names and values in turn", pairs)),
        }
    }
}

/// Parses the JSON list of headers in a CSV cell.
pub fn headers_of_cell(cell: &str) -> Result<Vec<Header>, Mistake> {
    // The syntax check allocates a byte for each open bracket.
    let count_max = 2 * MESSAGE_BYTES_MAX;
    if cell.len() > count_max && cell.matches(['[', '{']).count() > count_max {
        return Err(Mistake::too_large("headers"));
    }
    let list =
        Span::parse(cell.as_bytes()).map_err(|_| Mistake::of("headers", EXPECTED_PAIRS, cell))?;
    headers(list, false)
}

fn headers(list: Span<'_>, is_hex: bool) -> Result<Vec<Header>, Mistake> {
    if !list.is_list() && list != Span::NULL {
        return Err(wrong("headers", EXPECTED_PAIRS, list));
    }
    let mut headers = Headers::default();
    for pair in list.items() {
        let found = only_pair(pair).filter(|(name, _)| pair.is_list() && *name != Span::NULL);
        let (name, value) = found.ok_or_else(|| wrong("headers", EXPECTED_PAIRS, pair))?;
        let name = decode("headers", name, is_hex)?.unwrap_or_default();
        headers.add(name, decode("headers", value, is_hex)?)?;
    }
    Ok(headers.list)
}

/// The content of a list with two items, or of an object with one field.
fn only_pair(value: Span<'_>) -> Option<(Span<'_>, Span<'_>)> {
    let mut items = value.items();
    let pair = items.next().zip(items.next());
    pair.filter(|_| items.next().is_none())
}

/// Like [`bytes`], but rejects an unpaired surrogate, which has no UTF-8 encoding.
fn text_or_hex(field: &str, value: Span<'_>) -> Result<Option<Vec<u8>>, Mistake> {
    match bytes(field, value)? {
        Some(text) if value.is_string() && str::from_utf8(&text).is_err() => {
            Err(wrong(field, EXPECTED_BYTES, value))
        }
        found => Ok(found),
    }
}

/// Decodes a string, null or `{"hex": …}`, and rejects anything else.
fn bytes(field: &str, value: Span<'_>) -> Result<Option<Vec<u8>>, Mistake> {
    match hex_digits(value) {
        Some(digits) => decode_hex(field, digits, value).map(Some),
        None if value == Span::NULL => Ok(None),
        None => content(field, value, value, MESSAGE_BYTES_MAX).map(Some),
    }
}

/// Returns the bytes of `string`, which is all or part of `value`. Errors quote `value`.
fn content(
    field: &str,
    string: Span<'_>,
    value: Span<'_>,
    bytes_max: usize,
) -> Result<Vec<u8>, Mistake> {
    match string.string(bytes_max) {
        Some(bytes) => Ok(bytes.into_owned()),
        None if string.is_string() => Err(Mistake::too_large(field)),
        None => Err(wrong(field, EXPECTED_BYTES, value)),
    }
}

fn decode_hex(field: &str, digits: Span<'_>, value: Span<'_>) -> Result<Vec<u8>, Mistake> {
    let hex = String::from_utf8(content(field, digits, value, 2 * MESSAGE_BYTES_MAX)?).ok();
    let bytes = hex.and_then(|hex| Blob::Hex { hex }.bytes());
    let text = match digits == value {
        true => "its encoding is hex, so it takes pairs of digits",
        false => EXPECTED_BYTES,
    };
    bytes.ok_or_else(|| wrong(field, text, value))
}

fn hex_digits(value: Span<'_>) -> Option<Span<'_>> {
    let (name, digits) = value.is_object().then(|| only_pair(value))??;
    (name.text() == "hex").then_some(digits)
}

fn wrong(field: &str, text: &str, value: Span<'_>) -> Mistake {
    Mistake::of(field, text, &value.text())
}
