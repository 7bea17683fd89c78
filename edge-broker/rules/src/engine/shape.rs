//! Finds the rows in a message, and the key and the MQTT topic of each.

use std::borrow::Cow;

use serde_json::Value as Json;

use crate::expr::{Expr, Row, Value};

/// The largest payload that is parsed, because parsed JSON can take thirty times the memory. A
/// larger one counts as unreadable.
const PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// The longest key or MQTT topic that an expression may give.
const NAME_BYTES_MAX: usize = 1024;

/// The stateless settings of a rule, which apply before its deadband or window.
#[derive(Debug)]
pub struct Shape {
    /// Whether a payload that is not JSON is read as text (`plain_text`).
    pub reads_text: bool,
    pub each: Option<Expr>,
    pub filter: Option<Expr>,
    pub key: Option<Expr>,
    pub mqtt_topic: Option<Expr>,
}

impl Shape {
    pub fn payload(&self, value: Option<&[u8]>) -> Option<Json> {
        let bytes = value.filter(|it| it.len() <= PAYLOAD_BYTES_MAX)?;
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        match serde_json::from_slice(bytes) {
            Ok(json) => Some(json),
            Err(_) if self.reads_text => plain_text(bytes).map(Json::from),
            Err(_) => None,
        }
    }

    pub fn list<'a>(&'a self, message: &Row<'a>) -> Option<&'a Vec<Json>> {
        if_evaluable(self.each.as_ref(), message)?.typed(message, |value| match value {
            Value::Json(json) => json.as_array(),
            _ => None,
        })
    }

    pub fn excludes(&self, row: &Row<'_>) -> bool {
        self.filter
            .as_ref()
            .is_some_and(|it| it.truth(row) != Some(true))
    }

    /// Whether the filter excludes a message whose payload cannot be read. Conditions on the topic
    /// or the key still apply to it.
    pub fn excludes_unread(&self, message: &Row<'_>) -> bool {
        self.filter
            .as_ref()
            .is_some_and(|it| it.excludes_unread(message))
    }

    /// Whether `where` could be decided for a row that it has not excluded.
    pub fn is_decided(&self, row: &Row<'_>) -> bool {
        let is_decided = |it: &Expr| it.is_evaluable(row) || it.truth_by_topic(row) == Some(true);
        self.filter.as_ref().is_none_or(is_decided)
    }

    pub fn key<'a>(&'a self, row: &Row<'a>) -> Option<Cow<'a, str>> {
        if_evaluable(self.key.as_ref(), row)?.typed(row, name)
    }

    pub fn mqtt_topic<'a>(&'a self, row: &Row<'a>) -> Option<Cow<'a, str>> {
        if_evaluable(self.mqtt_topic.as_ref(), row)?.typed(row, |value| {
            name(value).filter(|it| routes::is_output_topic(it.as_bytes()))
        })
    }
}

fn if_evaluable<'e>(expr: Option<&'e Expr>, row: &Row<'_>) -> Option<&'e Expr> {
    expr.filter(|it| it.is_evaluable(row))
}

fn name(value: Value<'_>) -> Option<Cow<'_, str>> {
    value.into_text().filter(|it| it.len() <= NAME_BYTES_MAX)
}

/// Reads a payload as text. This excludes an empty payload, which clears a retained message, and
/// one that begins with a brace, which is damaged JSON.
fn plain_text(bytes: &[u8]) -> Option<&str> {
    let text = str::from_utf8(bytes).ok()?.trim();
    (!text.is_empty() && !text.starts_with('{')).then_some(text)
}
