//! Parses a payload that is in InfluxDB's line protocol.
//!
//! ```text
//! climate,room=hall temp=21.5,fan=2i,mode="auto" 1795252323120000000
//! ```

use std::borrow::Cow;

use crate::scalar::Scalar;

/// A text in quotes may span lines, so a quote that is never closed swallows good ones. Those are
/// read again, but only this often in one payload, to keep the time linear.
const REWINDS_MAX: u32 = 16;

/// What a backslash can escape in a name.
const SEPARATORS: [char; 3] = [',', '=', ' '];

/// A payload with at least one line of line protocol.
pub struct Lines<'p>(Cow<'p, str>);

/// One good line.
pub struct Point<'t> {
    /// The measurement and the tags, as they are written.
    pub series: &'t str,
    /// The measurement.
    pub measurement: Cow<'t, str>,
    /// The name and the value of each tag.
    pub tags: Vec<(Cow<'t, str>, Cow<'t, str>)>,
    /// The name and the value of each field, and the value as it is written.
    pub fields: Vec<(Cow<'t, str>, Scalar<'t>, &'t str)>,
    /// The time, whose unit the protocol does not name.
    pub timestamp: Option<i64>,
}

impl Point<'_> {
    /// Whether this is a text such as `temp=21.5C hum=40` or `state=ON temp=21.5`. As a line, it
    /// would have a new measurement for each reading.
    fn is_pairs(&self) -> bool {
        let value = self.measurement.split_once('=').map(|it| it.1);
        self.timestamp.is_none() && value.is_some_and(is_value)
    }
}

/// Whether a word is what a sensor reports, which a part of a name is not. A number may have a
/// unit, and a sensor that has failed may send nothing.
fn is_value(word: &str) -> bool {
    let digits = word.trim_start_matches(['+', '-', '.']);
    matches!(word, "" | "null")
        || word.starts_with('"')
        || digits.starts_with(|first: char| first.is_ascii_digit())
        || Scalar::of_digits(word).is_some()
        || Scalar::Text(word.into()).reading().is_some()
}

impl<'p> Lines<'p> {
    pub(crate) fn of(content: &'p [u8]) -> Option<Lines<'p>> {
        // A name in Latin-1 costs no line, but no line is looked for within binary data.
        let is_binary = |byte: &u8| *byte < 0x20 && !byte.is_ascii_whitespace();
        let text = match str::from_utf8(content) {
            Ok(text) => Cow::Borrowed(text),
            Err(_) if content.iter().any(is_binary) => return None,
            Err(_) => String::from_utf8_lossy(content),
        };
        let lines = Lines(text);
        let has_point = lines.0.contains('=') && lines.points().any(|it| it.is_some());
        has_point.then_some(lines)
    }

    /// All lines but comments and empty ones. `None` stands for a bad line.
    pub fn points(&self) -> impl Iterator<Item = Option<Point<'_>>> {
        let (mut rest, mut rewinds) = (Rest(&self.0), 0);
        std::iter::from_fn(move || {
            rest.skip_comments();
            let start = Some(rest.0).filter(|it| !it.is_empty())?;
            let point = rest.point().filter(|it| !it.is_pairs());
            if point.is_none() {
                if rewinds < REWINDS_MAX && rest.since(start).contains('\n') {
                    rewinds += 1;
                    rest.0 = start;
                }
                rest.skip_line();
            }
            Some(point)
        })
    }
}

/// The text that is still to be parsed.
struct Rest<'t>(&'t str);

impl<'t> Rest<'t> {
    fn skip_comments(&mut self) {
        self.0 = self.0.trim_start();
        while self.0.starts_with('#') {
            self.skip_line();
            self.0 = self.0.trim_start();
        }
    }

    fn skip_line(&mut self) {
        self.0 = self.0.split_once('\n').map_or("", |it| it.1);
    }

    /// What was parsed since `start` was the rest.
    fn since(&self, start: &'t str) -> &'t str {
        &start[..start.len() - self.0.len()]
    }

    fn point(&mut self) -> Option<Point<'t>> {
        let start = self.0;
        let measurement = self.name(&[',', ' '])?;
        let (mut tags, mut fields) = (Vec::new(), Vec::new());
        while self.take(',') {
            tags.push((self.key()?, self.name(&SEPARATORS)?));
        }
        let series = self.since(start);
        self.take_spaces().then_some(())?;
        while fields.is_empty() || self.take(',') {
            let (name, start) = (self.key()?, self.0);
            fields.push((name, self.value()?, self.since(start)));
        }
        self.take_spaces();
        let timestamp = match self.word() {
            "" => None,
            digits => Some(digits.parse().ok()?),
        };
        self.take_spaces();
        (self.0.is_empty() || self.0.starts_with(['\r', '\n'])).then_some(Point {
            series,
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
        let end = self.0.find([',', ' ', '\t', '\r', '\n']);
        let (word, rest) = self.0.split_at(end.unwrap_or(self.0.len()));
        self.0 = rest;
        word
    }

    /// Reads up to a letter that `ends` the text. A backslash escapes any of `escaped`.
    fn unescaped(&mut self, ends: impl Fn(char) -> bool, escaped: &[char]) -> Cow<'t, str> {
        let (start, mut letters) = (self.0, self.0.chars());
        let mut changed: Option<String> = None;
        while let Some(mut letter) = letters.next().filter(|letter| !ends(*letter)) {
            if letter == '\\' && letters.as_str().starts_with(escaped) {
                changed.get_or_insert_with(|| self.since(start).to_owned());
                letter = letters.next().unwrap_or(letter);
            }
            if let Some(text) = &mut changed {
                text.push(letter);
            }
            self.0 = letters.as_str();
        }
        changed.map_or(Cow::Borrowed(self.since(start)), Cow::Owned)
    }

    fn name(&mut self, ends: &[char]) -> Option<Cow<'t, str>> {
        let ends = |letter: char| ends.contains(&letter) || letter.is_control();
        Some(self.unescaped(ends, &SEPARATORS)).filter(|name| !name.is_empty())
    }

    fn key(&mut self) -> Option<Cow<'t, str>> {
        let name = self.name(&SEPARATORS)?;
        self.take('=').then_some(name)
    }

    fn value(&mut self) -> Option<Scalar<'t>> {
        if self.take('"') {
            let text = self.unescaped(|letter| letter == '"', &['"', '\\']);
            return self.take('"').then_some(Scalar::Text(text));
        }
        let word = self.word();
        if let Some(digits) = word.strip_suffix('i') {
            return Some(Scalar::Number(digits.parse::<i64>().ok()?.into()));
        } else if let Some(digits) = word.strip_suffix('u') {
            return Some(Scalar::Number(digits.parse::<u64>().ok()?.into()));
        }
        match word {
            "t" | "T" | "true" | "True" | "TRUE" => Some(Scalar::Bool(true)),
            "f" | "F" | "false" | "False" | "FALSE" => Some(Scalar::Bool(false)),
            _ => Scalar::of_digits(word),
        }
    }
}
