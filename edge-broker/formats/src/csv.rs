//! Converts messages to and from rows of CSV (RFC 4180). This module does no I/O.
//!
//! CSV holds only text, so separate columns state whether the key and the value are `text`, `hex`
//! or `null`. Text that a spreadsheet would evaluate as a formula is prefixed with an apostrophe. A
//! formula that already starts with apostrophes gets one more, so that the escaping is reversible.

use std::borrow::Cow;

use admin::messages::Message;
use admin::record::{Blob, hex};
use base::{Syntax, escape_as};
use edge_site::Record;
use host::cells::{escape_formula, printable, quoted, unescape_formula};
use host::units::show_time;
use routes::TOPIC_HEADER;

use crate::json;
use crate::row::{MESSAGE_BYTES_MAX, Mistake, Row, add_mqtt_topic, parse_integer};
use crate::time::{DATED_MS, TimeParser, TimeUnit};

/// The header row. The value is not the last column, so that a file truncated in the middle of a
/// value is detected.
pub const HEADING: &str =
    "time,topic,partition,offset,mqtt_topic,key,value,key_encoding,value_encoding,headers\r\n";

/// The column in which an answer of history says whether its payload is `text` or `hex`.
const ENCODING: &str = "encoding";

/// The byte order mark, which Excel needs to recognise a file as UTF-8.
pub const BOM: &[u8] = "\u{feff}".as_bytes();

/// Formats a message as a row, including the line ending.
pub fn row(message: &Message) -> String {
    let time = match message.timestamp_ms {
        ms if DATED_MS.contains(&ms) => show_time(ms),
        ms => ms.to_string(),
    };
    let mut headers = message.headers.iter();
    let topic_header = headers.rfind(|(name, _)| name.show().as_bytes() == TOPIC_HEADER);
    let explicit_topic = message.mqtt_topic.clone().map(Blob::Text);
    let topic = explicit_topic.as_ref().or_else(|| topic_header?.1.as_ref());
    let mqtt_topic = match topic.map(|topic| encoded(Some(topic))) {
        Some((topic, "text")) => topic,
        _ => Cow::Borrowed(""),
    };
    let (key, value) = (message.key.as_ref(), message.value.as_ref());
    let ((key, key_encoding), (value, value_encoding)) = (encoded(key), encoded(value));
    let mut headers = serde_json::to_string(&message.headers).unwrap_or_default();
    if escape_formula(&headers) != headers {
        // Unlike an apostrophe, this leaves the data of the JSON as it is.
        headers = headers.replace(';', r"\u003b");
    }
    let cells = [
        &*time,
        &escape_formula(&message.topic),
        &message.partition.to_string(),
        &message.offset.to_string(),
        &mqtt_topic,
        &key,
        &value,
        key_encoding,
        value_encoding,
        &escape_as(&headers, Syntax::Json),
    ]
    .map(quoted)
    .join(",");
    cells + "\r\n"
}

/// Returns the cell for a key or a value, and the name of its encoding. The `0x` prefix stops a
/// spreadsheet from reading hex digits as a number.
fn encoded(blob: Option<&Blob>) -> (Cow<'_, str>, &'static str) {
    match blob {
        None => ("".into(), "null"),
        Some(Blob::Text(text)) if printable(text.as_bytes()).is_some() => {
            (escape_formula(text), "text")
        }
        Some(Blob::Text(text)) => (format!("0x{}", hex(text.as_bytes())).into(), "hex"),
        Some(Blob::Hex { hex }) => (format!("0x{hex}").into(), "hex"),
    }
}

/// The names of the columns of a file, in their order, and whether each began with a space.
pub(super) struct Columns(Vec<String>, Vec<bool>);

impl Columns {
    /// Parses a header row, or returns `None` if it lacks a time or a value column. Names are
    /// normalised, so `Value Encoding` counts as `value_encoding`.
    pub fn of(cells: &[String]) -> Option<Columns> {
        let name = |cell: &String| {
            let words: Vec<&str> = cell
                .split(['_', '-'])
                .flat_map(str::split_whitespace)
                .collect();
            words.join("_").to_lowercase()
        };
        let padded = cells.iter().map(|cell| cell.starts_with(' ')).collect();
        let mut columns = Columns(cells.iter().map(name).collect(), padded);
        for (alias, canonical) in [("timestamp", "time"), ("payload", "value")] {
            if !columns.0.iter().any(|it| it == canonical) {
                columns
                    .0
                    .iter_mut()
                    .filter(|it| *it == alias)
                    .for_each(|it| canonical.clone_into(it));
            }
        }
        let has = |name: &str| columns.0.iter().any(|it| it == name);
        (has("value") && (has("time") || has("timestamp_ms"))).then_some(columns)
    }

    /// Whether a space at the start of the second cell may be data.
    pub fn second_is_data(&self) -> bool {
        self.0.get(1).is_none_or(|name| name != "topic")
    }

    /// Returns the unrecognised column names. Fails if a known name appears twice.
    pub fn unknown(&self) -> Result<Vec<String>, Mistake> {
        let is_known = |name: &str| {
            ["timestamp_ms", ENCODING].contains(&name)
                || HEADING.trim_end().split(',').any(|known| known == name)
        };
        let mut names = self.0.iter().enumerate();
        match names.find(|(at, name)| is_known(name) && self.0[..*at].contains(name)) {
            Some((_, name)) => Err(Mistake::new(name, "there are two such columns; remove one")),
            None => Ok(self.0.iter().filter(|it| !is_known(it)).cloned().collect()),
        }
    }

    /// Parses a row that is no message as the heading of a further table, as concatenated files
    /// and those of InfluxDB have them. A row with a number or a date is a faulty message instead.
    pub fn of_further_table(cells: &[String]) -> Option<Columns> {
        let is_name = |cell: &String| {
            cell.len() < 1000
                && !cell
                    .trim_start()
                    .starts_with(|it: char| it.is_ascii_digit())
        };
        cells.iter().all(is_name).then(|| Columns::of(cells))?
    }

    /// The name of a column whose cell in this row means nothing to the import.
    pub fn unknown_in(&self, cells: &[String]) -> Option<String> {
        let cell = cells.get(self.0.iter().position(|it| it == ENCODING)?)?;
        (!["", "text", "hex"].contains(&cell.trim())).then(|| ENCODING.to_owned())
    }

    /// The name of the field whose value is in a row of InfluxDB.
    pub fn field_in<'c>(&self, cells: &'c [String]) -> Option<&'c String> {
        let position = |name: &str| self.0.iter().position(|it| it == name);
        cells.get(position("table").and(position("field"))?)
    }

    /// The text of a row that is a note, such as an answer of history may end with.
    pub fn note_in(&self, cells: &[String]) -> Option<String> {
        let text = cells.first()?.strip_prefix("# ")?;
        (cells.len() < self.0.len()).then(|| text.to_owned())
    }

    /// Whether the file has all columns of an export, whose quotes are always right.
    pub fn are_of_export(&self) -> bool {
        let mut names = HEADING.trim_end().split(',');
        names.all(|name| self.0.iter().any(|it| it == name))
    }

    /// Parses a row into a message.
    pub fn read(&self, cells: &[String], unit: Option<TimeUnit>) -> Result<Row, Mistake> {
        self.check_count(cells)?;
        self.check_sizes(cells)?;
        let cell = |name: &str| {
            let at = self.0.iter().position(|it| it == name)?;
            // A spreadsheet treats a space after a comma as part of the cell. Strip it if the
            // column's name was padded in the same way.
            let unpadded = cells[at].strip_prefix(' ').filter(|_| self.1[at]);
            Some(unpadded.unwrap_or(&cells[at]))
        };
        let trimmed = |name: &str| cell(name).map(str::trim).filter(|text| !text.is_empty());
        let bytes = |name: &str, encoding| decoded(name, cell(name).unwrap_or_default(), encoding);
        let value_encoding =
            trimmed("value_encoding").or_else(|| trimmed(ENCODING).filter(|it| *it == "hex"));
        let has_offset = trimmed("offset").is_some();
        let times = TimeParser { unit, has_offset };
        let mut record = Record {
            timestamp_ms: match trimmed("timestamp_ms") {
                Some(ms) => times.of_number("timestamp_ms", ms)?,
                None => times.of_date("time", trimmed("time").unwrap_or_default())?,
            },
            key: bytes("key", trimmed("key_encoding"))?.map(Into::into),
            value: bytes("value", value_encoding)?.map(Into::into),
            headers: trimmed("headers").map_or(Ok(Vec::new()), json::headers_of_cell)?,
        };
        if let Some(topic) = cell("mqtt_topic").filter(|topic| !topic.is_empty()) {
            let topic = &*unescape_formula(topic);
            // The export may have derived the MQTT topic from the key, using a route. In that case
            // the row lists all of its headers, and none must be added.
            let is_from_key =
                trimmed("headers").is_some() && record.key.as_deref() == Some(topic.as_bytes());
            if !is_from_key || record.headers.iter().any(|it| it.key == TOPIC_HEADER) {
                add_mqtt_topic(&mut record, "mqtt_topic", topic)?;
            }
        }
        let number = |text: &str| {
            let wrong = || Mistake::of("partition", "it takes a number from 0 on", text);
            parse_integer(text).ok_or_else(wrong)
        };
        Ok(Row {
            topic: trimmed("topic").map(|topic| unescape_formula(topic).into_owned()),
            partition: trimmed("partition").map(number).transpose()?,
            record,
        })
    }

    /// Refuses a cell that is too long for its column, before anything copies it.
    fn check_sizes(&self, cells: &[String]) -> Result<(), Mistake> {
        let long = self
            .0
            .iter()
            .zip(cells)
            .filter(|it| it.1.len() > u16::MAX.into());
        for (name, cell) in long {
            match name.as_str() {
                "key" | "value" | "mqtt_topic" if cell.len() > 2 * MESSAGE_BYTES_MAX => {
                    return Err(Mistake::too_large(name));
                }
                "time" | "timestamp_ms" | "topic" | "key_encoding" | "value_encoding" => {
                    return Err(Mistake::of(name, "it has over 65,535 bytes", cell));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that a row has as many cells as the header row. Empty trailing columns are ignored,
    /// because spreadsheets add them.
    fn check_count(&self, cells: &[String]) -> Result<(), Mistake> {
        let count = self.0.iter().rposition(|name| !name.is_empty());
        let count = count.map_or(0, |last| last + 1);
        if let Some(name) = self.0[..count].get(cells.len()) {
            return Err(Mistake::new(
                name,
                "the row ends before this column; is the file cut?",
            ));
        }
        match cells[count..].iter().find(|cell| !cell.trim().is_empty()) {
            Some(cell) => {
                let text = "it has more cells than the heading; put quotes around a cell with the \
                            separator in it";
                Err(Mistake::of("row", text, cell))
            }
            None => Ok(()),
        }
    }
}

/// Decodes a key or value cell. Without an encoding, the cell is text and an empty key is null.
fn decoded(name: &str, cell: &str, encoding: Option<&str>) -> Result<Option<Vec<u8>>, Mistake> {
    let known = |text: &str| {
        ["text", "hex", "null"]
            .into_iter()
            .find(|it| it.eq_ignore_ascii_case(text))
    };
    match encoding.map(|text| known(text).unwrap_or(text)) {
        None if cell.is_empty() && name == "key" => Ok(None),
        None | Some("text") => Ok(Some(unescape_formula(cell).into_owned().into())),
        Some("null") if cell.trim().is_empty() => Ok(None),
        Some("null") => {
            let text = format!("{name}_encoding is null, so it has to be empty");
            Err(Mistake::of(name, &text, cell))
        }
        Some("hex") => {
            let digits = cell.trim();
            let digits = digits.strip_prefix("0x").or(digits.strip_prefix("0X"));
            let text = "its encoding is hex, so it takes 0x and pairs of digits";
            let bytes = digits.and_then(|hex| Blob::Hex { hex: hex.into() }.bytes());
            bytes.map(Some).ok_or_else(|| Mistake::of(name, text, cell))
        }
        Some(other) => {
            let column = format!("{name}_encoding");
            Err(Mistake::of(&column, "it takes text, hex or null", other))
        }
    }
}
