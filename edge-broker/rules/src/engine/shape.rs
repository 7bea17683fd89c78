//! Finds the rows in a message, and the key and the MQTT topic of each.

use std::borrow::Cow;

use jiff::tz::TimeZone;
use routes::Implausible;
use serde_json::Value as Json;

use super::parse_payload;
use crate::expr::{Expr, Row, Topics, Value};

/// The longest key or MQTT topic that an expression may give.
const NAME_BYTES_MAX: usize = 1024;

/// The stateless settings of a rule, which apply before its deadband or window.
#[derive(Debug)]
pub struct Shape {
    /// Whether a payload that is not JSON is read as text (`plain_text`).
    pub reads_text: bool,
    /// The members of a payload that the rule reads, unless it needs the whole.
    pub members: Option<Vec<String>>,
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
    pub fn payload(&self, value: Option<&[u8]>) -> Option<Json> {
        parse_payload(value?, self.members.as_deref(), self.reads_text)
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
