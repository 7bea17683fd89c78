//! Finds the rows in a message, and the key and the MQTT topic of each.

use std::borrow::Cow;

use jiff::tz::TimeZone;
use payload::Tree;
use routes::Implausible;
use serde_json::Value as Json;

use super::causes::Cause;
use super::parsing::{Parsed, parse, plain_text};
use crate::expr::{Expr, Path, Row, Topics, Value};

/// The longest key or MQTT topic that an expression may give.
const NAME_BYTES_MAX: usize = 1024;

/// The stateless settings of a rule, which apply before its deadband or window.
#[derive(Debug)]
pub struct Shape {
    /// Whether a payload that is not JSON is read as text (`plain_text`).
    pub reads_text: bool,
    /// The members of a payload that the rule reads, unless it needs the whole.
    pub members: Option<Vec<String>>,
    /// All fields that the rule reads.
    pub paths: Vec<Path>,
    pub decodes_sparkplug: bool,
    /// Messages on other MQTT topics are of no concern to the rule.
    pub topics: Option<Topics>,
    pub each: Option<Expr>,
    /// The settings that decide which list a payload has.
    pub list_identity: String,
    pub filter: Option<Expr>,
    pub key: Option<Expr>,
    pub mqtt_topic: Option<Expr>,
    pub timestamp: Option<Expr>,
    /// The zone of a `timestamp` that has no offset.
    pub zone: TimeZone,
}

/// Why a rule does not use the value of its `timestamp`.
#[derive(Clone, Copy)]
pub enum TimeFault {
    Unreadable,
    Implausible(Implausible),
}

impl Shape {
    /// Parses a payload. A failed reading that the rule reads makes it unreadable, because as NULL
    /// it would lead to an `ELSE`. Within an element of `each`, it costs only that element.
    pub fn payload(&self, bytes: &[u8], unread: &Row<'_>) -> Result<Parsed, Cause> {
        let parsed = parse(bytes, self.members.as_deref());
        if self.reads_text
            && let Some(text) = plain_text(bytes, &parsed)
        {
            return Ok(Json::from(text).into());
        }
        let tree = parsed?;
        let failed_items = match tree.with_failed() {
            None => Vec::new(),
            Some(json) if self.reads_failed(json, false) => return Err(Cause::NotFinite),
            payload => self.failed_items(&Row { payload, ..*unread }),
        };
        let json = tree.into_json();
        Ok(Parsed { json, failed_items })
    }

    fn reads_failed(&self, root: &Json, is_item: bool) -> bool {
        let mut paths = self.paths.iter().filter(|it| it.starts_at_item == is_item);
        paths.any(|path| path.meets_failed(root))
    }

    fn failed_items(&self, message: &Row<'_>) -> Vec<usize> {
        let items = self.list(message).into_iter().flatten().enumerate();
        let failed = items.filter(|(_, it)| Tree::is_failed(it) || self.reads_failed(it, true));
        failed.map(|(position, _)| position).collect()
    }

    /// The time at which a row's reading was taken, if that is known.
    pub fn own_time_ms(&self, row: &Row<'_>) -> Result<Option<i64>, TimeFault> {
        let Some(timestamp) = &self.timestamp else {
            return Ok(row.own_time_ms);
        };
        let value = timestamp.value(&row.without_faults());
        let time_ms = value.time_ms(&self.zone, row.timestamp_ms);
        match time_ms.ok_or(TimeFault::Unreadable)? {
            // That is the arrival, which may yet be corrected.
            time_ms if time_ms == row.timestamp_ms && row.own_time_ms.is_none() => Ok(None),
            time_ms => match routes::check_own_time(time_ms, row.timestamp_ms) {
                Ok(time_ms) => Ok(Some(time_ms)),
                Err(why) => Err(TimeFault::Implausible(why)),
            },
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
            let topic = name(value).filter(|it| !it.is_empty());
            topic.map(routes::as_output_topic)
        })
    }
}

fn if_evaluable<'e>(expr: Option<&'e Expr>, row: &Row<'_>) -> Option<&'e Expr> {
    expr.filter(|it| it.is_evaluable(row))
}

fn name(value: Value<'_>) -> Option<Cow<'_, str>> {
    value.into_text().filter(|it| it.len() <= NAME_BYTES_MAX)
}
