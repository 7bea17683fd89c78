//! A single value, and the one way to write a number.

use std::borrow::Cow;

use serde_json::Number;

/// A value that is neither an object nor a list.
#[derive(Clone, Debug, PartialEq)]
pub enum Scalar<'p> {
    /// JSON's `null`.
    Null,
    /// A boolean.
    Bool(bool),
    /// A finite number. A whole one of up to 64 bits keeps all its digits.
    Number(Number),
    /// A failed reading as it was written, such as `nan`, `-inf` or `1e999`.
    Failed(&'p str),
    /// A text.
    Text(Cow<'p, str>),
}

/// The number of a word such as `-21.5`: standard JSON with at most 15 digits and no exponent. Its
/// digits and its power of ten are then exact as floats, so one division rounds correctly.
#[inline(always)]
pub(crate) fn short_number(word: &[u8]) -> Option<Number> {
    const POWERS: [f64; 15] = [
        1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14,
    ];
    let digits = word.strip_prefix(b"-").unwrap_or(word);
    let is_odd = matches!(
        digits,
        [] | [b'.', ..] | [.., b'.'] | [b'0', b'0'..=b'9', ..]
    );
    if is_odd || digits.len() > POWERS.len() {
        return None;
    }
    let (mut whole, mut decimals) = (0_i64, None);
    for (at, byte) in digits.iter().enumerate() {
        match byte {
            b'0'..=b'9' => whole = whole * 10 + i64::from(byte - b'0'),
            b'.' if decimals.is_none() => decimals = Some(digits.len() - at - 1),
            _ => return None,
        }
    }
    let sign = if digits.len() < word.len() { -1 } else { 1 };
    match decimals {
        Some(decimals) => Number::from_f64(whole as f64 / POWERS[decimals] * sign as f64),
        None => (whole > 0 || sign > 0).then(|| (whole * sign).into()),
    }
}

impl<'p> Scalar<'p> {
    /// Reads a word that is a number or a failed reading.
    pub(crate) fn of_digits(word: &'p str) -> Option<Scalar<'p>> {
        let whole = match word.as_bytes() {
            digits if digits.contains(&b'.') => None,
            // Only a float has a negative zero.
            [b'-', ..] => (word.parse::<i64>().ok().filter(|it| *it != 0)).map(Number::from),
            _ => word.parse::<u64>().ok().map(Number::from),
        };
        let number = match whole {
            Some(whole) => Some(whole),
            None => Number::from_f64(word.parse().ok()?),
        };
        Some(number.map_or(Scalar::Failed(word), Scalar::Number))
    }

    /// The number that history and charts take this value for. A switch is 1 or 0, and a number may
    /// stand in quotes.
    pub fn reading(&self) -> Option<f64> {
        let is_any =
            |word: &str, all: [&str; 2]| all.iter().any(|it| word.eq_ignore_ascii_case(it));
        match self {
            Scalar::Null | Scalar::Failed(_) => None,
            Scalar::Bool(truth) => Some(u8::from(*truth).into()),
            Scalar::Number(number) => number.as_f64(),
            Scalar::Text(text) => match text.trim() {
                word if is_any(word, ["true", "on"]) => Some(1.0),
                word if is_any(word, ["false", "off"]) => Some(0.0),
                word => Scalar::of_digits(word)?.reading(),
            },
        }
    }
}
