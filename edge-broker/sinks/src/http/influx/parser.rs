//! Parses a payload that is in InfluxDB's line protocol. This module does no I/O.
//!
//! ```text
//! climate,room=hall temp=21.5,fan=2i,mode="auto" 1795252323120000000
//! ```

use serde_json::Number;

/// One line.
pub(super) struct Point {
    pub measurement: String,
    pub tags: Vec<(String, String)>,
    pub fields: Vec<(String, FieldValue)>,
    timestamp: Option<i64>,
}

pub(super) enum FieldValue {
    /// A boolean is 1 or 0.
    Number(Number),
    Text(String),
}

impl Point {
    /// The line's time, if it has a plausible one. The protocol does not name the unit, but a time
    /// is plausible in at most one of seconds, milliseconds, microseconds and nanoseconds.
    pub fn time_ns(&self, arrival_ms: i64) -> Option<i64> {
        let in_each_unit = [1, 1000, 1_000_000, 1_000_000_000].into_iter();
        in_each_unit
            .filter_map(|unit_ns| self.timestamp?.checked_mul(unit_ns))
            .find(|ns| routes::check_own_time(ns / 1_000_000, arrival_ms).is_ok())
    }
}

/// Whether a text has at least one point, and nothing else but comments and empty lines.
pub(super) fn is_line_protocol(text: &str) -> bool {
    points(text).next().is_some() && points(text).all(|point| point.is_some())
}

/// The points of a text. `None` stands for a line that is no point.
pub(super) fn points(text: &str) -> impl Iterator<Item = Option<Point>> {
    let mut rest = Rest(text);
    std::iter::from_fn(move || {
        rest.skip_comments();
        (!rest.0.is_empty()).then(|| rest.point().or_else(|| rest.give_up()))
    })
}

/// The text that is still to be parsed.
struct Rest<'t>(&'t str);

impl<'t> Rest<'t> {
    fn skip_comments(&mut self) {
        self.0 = self.0.trim_start();
        while self.0.starts_with('#') {
            self.0 = self.0.split_once('\n').map_or("", |it| it.1.trim_start());
        }
    }

    fn give_up(&mut self) -> Option<Point> {
        self.0 = "";
        None
    }

    fn point(&mut self) -> Option<Point> {
        let measurement = self.name()?;
        let (mut tags, mut fields) = (Vec::new(), Vec::new());
        while self.take(',') {
            tags.push((self.key()?, self.name()?));
        }
        self.take_spaces().then_some(())?;
        while fields.is_empty() || self.take(',') {
            fields.push((self.key()?, self.value()?));
        }
        self.take_spaces();
        let timestamp = match self.word() {
            "" => None,
            digits => Some(digits.parse().ok()?),
        };
        self.take_spaces();
        (self.0.is_empty() || self.0.starts_with(['\r', '\n'])).then_some(Point {
            measurement,
            tags,
            fields,
            timestamp,
        })
    }

    fn take(&mut self, letter: char) -> bool {
        let rest = self.0.strip_prefix(letter);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    fn take_spaces(&mut self) -> bool {
        let before = self.0.len();
        self.0 = self.0.trim_start_matches([' ', '\t']);
        self.0.len() < before
    }

    fn word(&mut self) -> &'t str {
        let word;
        let end = self.0.find([',', ' ', '\t', '\r', '\n']);
        (word, self.0) = self.0.split_at(end.unwrap_or(self.0.len()));
        word
    }

    /// Reads up to a letter that `ends` the text. A backslash escapes any of `escaped`.
    fn unescaped(&mut self, ends: impl Fn(char) -> bool, escaped: &[char]) -> String {
        let mut text = String::new();
        let mut letters = self.0.chars();
        while let Some(mut letter) = letters.next().filter(|letter| !ends(*letter)) {
            if letter == '\\' && letters.as_str().starts_with(escaped) {
                letter = letters.next().unwrap_or(letter);
            }
            text.push(letter);
            self.0 = letters.as_str();
        }
        text
    }

    fn name(&mut self) -> Option<String> {
        const SEPARATORS: [char; 3] = [',', '=', ' '];
        let ends = |letter: char| SEPARATORS.contains(&letter) || letter.is_control();
        Some(self.unescaped(ends, &SEPARATORS)).filter(|name| !name.is_empty())
    }

    fn key(&mut self) -> Option<String> {
        let name = self.name()?;
        self.take('=').then_some(name)
    }

    fn value(&mut self) -> Option<FieldValue> {
        if self.take('"') {
            let text = self.unescaped(|letter| letter == '"', &['"', '\\']);
            return self.take('"').then_some(FieldValue::Text(text));
        }
        let word = self.word();
        let number = match word {
            "t" | "T" | "true" | "True" | "TRUE" => 1.into(),
            "f" | "F" | "false" | "False" | "FALSE" => 0.into(),
            _ => match (word.parse(), word.strip_suffix('i'), word.strip_suffix('u')) {
                // A failed reading, such as `nan`, must not cost the other fields.
                (Ok(float), ..) => match Number::from_f64(float) {
                    Some(number) => number,
                    None => return Some(FieldValue::Text(word.to_owned())),
                },
                (_, Some(digits), _) => digits.parse::<i64>().ok()?.into(),
                (.., digits) => digits?.parse::<u64>().ok()?.into(),
            },
        };
        Some(FieldValue::Number(number))
    }
}
