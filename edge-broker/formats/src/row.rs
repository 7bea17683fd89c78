//! A message as a file has it, and the mistakes that it can have.

use edge_site::{Header, MESSAGE_BYTES, Record};
use host::failure::Failure;
use routes::TOPIC_HEADER;

/// The largest message size that a topic can be configured to accept.
pub const MESSAGE_BYTES_MAX: usize = *MESSAGE_BYTES.end() as usize;

/// The maximum number of headers. The log's readers reject a record with more.
const HEADERS_MAX: usize = 10_000;

/// The maximum number of unknown names that are reported.
pub const UNKNOWN_MAX: usize = 10;

/// The maximum number of characters of an invalid value that an error quotes.
const SHOWN_MAX: usize = 60;

/// A message as read from a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub topic: Option<String>,
    pub partition: Option<u32>,
    pub record: Record,
}

impl Row {
    /// Reinterprets the row's topic as an MQTT topic. If the record has no key, the MQTT topic also
    /// becomes its key, as with the default route.
    pub fn take_mqtt_topic(&mut self) -> Result<(), Mistake> {
        if let Some(topic) = self.topic.take() {
            add_mqtt_topic(&mut self.record, "topic", &topic)?;
            self.record.key.get_or_insert_with(|| topic.into());
        }
        Ok(())
    }
}

/// Adds the MQTT topic header to a record. If it has any already, the last must match `topic`.
pub fn add_mqtt_topic(record: &mut Record, field: &str, topic: &str) -> Result<(), Mistake> {
    match record.headers.iter().rfind(|it| it.key == TOPIC_HEADER) {
        Some(header) if header.value.as_deref() == Some(topic.as_bytes()) => Ok(()),
        Some(_) => {
            let text = "it differs from mqtt.topic in the column headers; change both";
            Err(Mistake::of(field, text, topic))
        }
        None => {
            let (key, value) = (TOPIC_HEADER.into(), Some(topic.to_owned().into()));
            record.headers.insert(0, Header { key, value });
            check_headers(&record.headers)
        }
    }
}

/// Refuses more headers than a record can have.
pub fn check_headers(headers: &[Header]) -> Result<(), Mistake> {
    match headers.len() {
        ..=HEADERS_MAX => Ok(()),
        _ => Err(Mistake::new("headers", "a message has at most 10,000")),
    }
}

/// Validates a line as UTF-8.
pub fn utf8(line: &[u8]) -> Result<&str, Mistake> {
    str::from_utf8(line).map_err(|error| {
        let text = "this is not UTF-8; save the file as UTF-8, in Excel as \"CSV UTF-8\"";
        Mistake::new(&format!("byte {}", error.valid_up_to() + 1), text)
    })
}

/// A mistake in a row: the field, and what it should be.
#[derive(Debug)]
pub struct Mistake(String);

impl Mistake {
    pub fn new(field: &str, text: &str) -> Mistake {
        Mistake(format!("{field}: {text}"))
    }

    /// Creates a mistake that includes the value that was found.
    pub fn of(field: &str, text: &str, value: &str) -> Mistake {
        match value.char_indices().nth(SHOWN_MAX) {
            _ if value.is_empty() => Mistake(format!("{field}: {text}, and is empty")),
            Some((end, _)) => Mistake(format!("{field}: {text}: {}…", &value[..end])),
            None => Mistake(format!("{field}: {text}: {value}")),
        }
    }

    /// Creates the mistake for a field that makes its message too large for any topic.
    pub fn too_large(field: &str) -> Mistake {
        Mistake::new(field, "a message has at most 8 MiB")
    }

    /// Converts the mistake into a command failure that includes the line number.
    pub fn at(self, line: u64) -> Failure {
        Failure::refused(format!("line {line}, {}", self.0))
    }
}

/// Parses an integer. Also accepts `3.0`, which pandas writes if the column has missing values.
pub fn parse_integer<T: std::str::FromStr>(text: &str) -> Option<T> {
    let (number, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_whole = fraction.bytes().all(|digit| digit == b'0');
    number.parse().ok().filter(|_| is_whole)
}
