//! Finds the number at a JSON pointer (RFC 6901) without building the document, which could take
//! eighty times as much memory as the text.

use crate::form::{Form, content};
use crate::json::{Cursor, DEPTH_MAX, Result, Token};
use crate::lines::Lines;
use crate::scalar::{Scalar, short_number};

/// The most steps that a pointer keeps. One with this many finds nothing.
const STEPS_MAX: usize = DEPTH_MAX + 1;

/// The names and indexes that lead to a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pointer(Vec<String>);

impl Pointer {
    /// Parses a pointer. Returns `None` unless `text` is empty or begins with a slash.
    pub fn parse(text: &str) -> Option<Pointer> {
        let mut steps = text.split('/');
        steps.next().filter(|first| first.is_empty())?;
        let unescaped = |step: &str| step.replace("~1", "/").replace("~0", "~");
        Some(Pointer(steps.take(STEPS_MAX).map(unescaped).collect()))
    }

    /// Parses a pointer, or else names with dots between them, such as `ENERGY.Power`.
    pub fn of_field(text: &str) -> Pointer {
        let by_dots = || Pointer(text.split('.').take(STEPS_MAX).map(String::from).collect());
        Pointer::parse(text).unwrap_or_else(by_dots)
    }

    /// The [reading](Scalar::reading) at this pointer. Of several with one name, the last counts.
    ///
    /// In line protocol, the pointer names a field. A step before that can name the line, by its
    /// measurement or by its [series](crate::Point::series).
    pub fn number_in(&self, payload: &[u8]) -> Option<f64> {
        if self.0.len() == STEPS_MAX {
            return None;
        } else if let Some(number) = short_number(payload) {
            return number.as_f64().filter(|_| self.0.is_empty());
        }
        let mut cursor = Cursor::new(content(payload));
        if let Ok(number) = find(&mut cursor, &self.0)
            && cursor.end().is_ok()
        {
            return number;
        }
        match Form::of_other(payload) {
            Form::Lines(lines) => self.number_in_lines(&lines),
            Form::Text(text) if self.0.is_empty() => Scalar::Text(text.into()).reading(),
            _ => None,
        }
    }

    fn number_in_lines(&self, lines: &Lines<'_>) -> Option<f64> {
        let (first, rest) = self.0.split_first()?;
        // The name of a field may have dots.
        let (alone, within_line) = (self.0.join("."), rest.join("."));
        let mut number = None;
        for point in lines.points().flatten() {
            let is_named = *first == point.measurement || first == point.series;
            for (name, value, _) in &point.fields {
                if *name == alone || is_named && *name == within_line {
                    number = value.reading();
                }
            }
        }
        number
    }
}

/// Moves past one value, and returns the number to which `steps` lead within it.
fn find(cursor: &mut Cursor<'_>, steps: &[String]) -> Result<Option<f64>> {
    let mut number = None;
    match (cursor.token()?, steps) {
        (Token::Object, [step, rest @ ..]) => {
            let mut is_first = true;
            while let Some(name) = cursor.member(is_first)? {
                is_first = false;
                if *name.bytes() == *step.as_bytes() {
                    number = find(cursor, rest)?;
                } else {
                    cursor.skip()?;
                }
            }
        }
        (Token::List, [step, rest @ ..]) => {
            let (wanted, mut index) = (step.parse().ok(), 0_usize);
            while cursor.element(index == 0)? {
                if Some(index) == wanted {
                    number = find(cursor, rest)?;
                } else {
                    cursor.skip()?;
                }
                index += 1;
            }
        }
        (token, _) => {
            cursor.finish(token)?;
            if steps.is_empty() {
                number = token.scalar().and_then(|it| it.reading());
            }
        }
    }
    Ok(number)
}
