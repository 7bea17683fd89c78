//! Parses a question from the parts of a URL, and writes the URL that continues its answer. This
//! module does no I/O.

use base::percent_encode;
use data_encoding::BASE64URL_NOPAD;
use host::nearest::nearest;
use host::units::{parse_duration_ms, show_time};
use payload::Pointer;

use super::subject::Subject;
use crate::bookmark::Bookmark;

/// The period, unless the question has a `since`.
const SINCE_MS: i64 = 3_600_000;

/// A number within a year of 0 is refused, because it is far more likely to be seconds or an age
/// than a day around 1970.
const YEAR_MS: u64 = 365 * 86_400_000;

const TIME: &str = "an age with its unit such as 1h, milliseconds (not seconds) since 1970, or a \
                    time such as 2026-11-21T09:12, which is UTC unless it has a zone; in a URL, \
                    write + as %2B";

impl Subject {
    fn names(self) -> &'static [&'static str] {
        match self {
            Subject::History => &[
                "since", "until", "field", "every", "format", "limit", "from",
            ],
            Subject::Last => &["field", "format", "limit", "after"],
        }
    }
}

/// The form of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// A list of objects.
    Json,
    /// One object on each line.
    Lines,
    /// A table with a heading.
    Csv,
}

impl Format {
    /// Its media type.
    pub fn content_type(self) -> &'static str {
        match self {
            Format::Json => "application/json",
            Format::Lines => "application/x-ndjson",
            Format::Csv => "text/csv; charset=utf-8",
        }
    }
}

/// Where the answer after a cut one begins.
pub(super) enum Continuation {
    From { since_ms: i64, bookmark: Bookmark },
    After(Vec<u8>),
}

/// A question for history or last values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub(super) subject: Subject,
    pub(super) filter: String,
    pub(super) since_ms: i64,
    pub(super) until_ms: Option<i64>,
    /// Where a payload has the number that is asked for, if one is.
    pub(super) field: Option<Pointer>,
    pub(super) every_ms: Option<i64>,
    pub(super) format: Format,
    pub(super) limit: Option<u64>,
    /// Whether it comes from a URL, and not from a command.
    pub(super) is_url: bool,
    pub(super) from: Option<Bookmark>,
    pub(super) after: String,
    /// The parameters that a continuation repeats as they are.
    repeated: Vec<(String, String)>,
}

/// Parses milliseconds since 1970, or any time that a command takes.
pub(crate) fn parse_time(text: &str, now_ms: i64) -> Option<i64> {
    match text.parse() {
        Ok(ms) => is_plain(ms).then_some(ms),
        Err(_) => host::times::parse(text, now_ms),
    }
}

/// Writes a time so that `parse_time` takes it.
fn write_time(ms: i64) -> String {
    if is_plain(ms) {
        ms.to_string()
    } else {
        show_time(ms)
    }
}

/// Whether a time may be written as a number.
fn is_plain(ms: i64) -> bool {
    ms == 0 || ms.unsigned_abs() >= YEAR_MS
}

impl Question {
    /// Asks for the last values of a valid filter, as lines and without a limit.
    pub fn for_all_last_values(filter: String) -> Question {
        Question {
            subject: Subject::Last,
            filter,
            since_ms: i64::MIN,
            until_ms: None,
            field: None,
            every_ms: None,
            format: Format::Lines,
            limit: None,
            is_url: false,
            from: None,
            after: String::new(),
            repeated: Vec::new(),
        }
    }

    /// Parses a filter and the parameters of a query. The error says what to write instead.
    pub fn parse(
        subject: Subject,
        filter: &str,
        parameters: &[(String, String)],
        now_ms: i64,
    ) -> Result<Question, String> {
        door::check_filter(filter).map_err(|error| format!("{error}; in a URL, write # as %23"))?;
        let mut question = Question {
            subject,
            since_ms: now_ms - SINCE_MS,
            format: Format::Json,
            is_url: true,
            ..Question::for_all_last_values(filter.to_owned())
        };
        for (name, value) in parameters {
            let names = subject.names();
            if !names.contains(&name.as_str()) {
                let hint = nearest(name, names.iter().copied());
                let hint = hint.map_or_else(|| names.join(", "), str::to_owned);
                return Err(format!("unknown parameter {name:.64?}: use {hint}"));
            }
            let set = question.set(name, value, now_ms);
            set.map_err(|takes| format!("{name} cannot be {value:.64?}: it takes {takes}"))?;
        }
        if question.until_ms.is_some_and(|ms| ms < question.since_ms) {
            return Err("until lies before since, which is one hour ago unless you set it".into());
        }
        if question.every_ms.is_some() {
            question.field.get_or_insert_default();
        }
        Ok(question)
    }

    /// Sets a parameter, or returns what it takes.
    fn set(&mut self, name: &str, value: &str, now_ms: i64) -> Result<(), &'static str> {
        match name {
            "since" => self.since_ms = parse_time(value, now_ms).ok_or(TIME)?,
            "until" => self.until_ms = Some(parse_time(value, now_ms).ok_or(TIME)?),
            "field" => self.field = Some(Pointer::of_field(value)),
            "every" => {
                let ms = value.parse().ok().or_else(|| parse_duration_ms(value));
                let ms = ms
                    .and_then(|ms| i64::try_from(ms).ok())
                    .filter(|ms| *ms > 0);
                self.every_ms = Some(ms.ok_or("a length such as 5m, or milliseconds")?);
            }
            "format" => {
                self.format = match value {
                    "json" => Format::Json,
                    "jsonl" => Format::Lines,
                    "csv" => Format::Csv,
                    _ => return Err("json, jsonl or csv"),
                }
            }
            "limit" => {
                let rows = value.parse().ok().filter(|rows| *rows > 0);
                self.limit = Some(rows.ok_or("a number of rows from 1 on")?);
            }
            "from" => {
                let bytes = BASE64URL_NOPAD.decode(value.as_bytes()).unwrap_or_default();
                let bookmark = postcard::from_bytes(&bytes).ok();
                self.from = Some(bookmark.ok_or("what the end of a cut answer gives")?);
            }
            _ => self.after = value.to_owned(),
        }
        if ["field", "every", "format", "limit"].contains(&name) {
            self.repeated.push((name.to_owned(), value.to_owned()));
        }
        Ok(())
    }

    /// The name of the right that the question needs.
    pub fn right(&self) -> String {
        format!("{}{}", self.subject.prefix(), self.filter)
    }

    /// The filter of the MQTT topics.
    pub fn filter(&self) -> &str {
        &self.filter
    }

    /// The form of the answer.
    pub fn format(&self) -> Format {
        self.format
    }

    /// The path and the query that ask for the rest.
    pub(super) fn continued(&self, cut: &Continuation) -> String {
        let mut parameters = match cut {
            Continuation::From { since_ms, bookmark } => {
                let bytes = postcard::to_vec(bookmark).unwrap_or_default();
                let (since, from) = (write_time(*since_ms), BASE64URL_NOPAD.encode(&bytes));
                vec![format!("since={since}&from={from}")]
            }
            Continuation::After(topic) => vec![format!("after={}", percent_encode(topic))],
        };
        parameters.extend(self.until_ms.map(|ms| format!("until={}", write_time(ms))));
        for (name, value) in &self.repeated {
            parameters.push(format!("{name}={}", percent_encode(value.as_bytes())));
        }
        let levels = self.filter.split('/').map(str::as_bytes);
        let filter = Vec::from_iter(levels.map(percent_encode)).join("/");
        format!("{}{filter}?{}", self.subject.path(), parameters.join("&"))
    }
}
