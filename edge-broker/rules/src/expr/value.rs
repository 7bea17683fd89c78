//! The values of expressions, and their form in JSON.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde_json::Value as Json;

/// Every whole number below this is exact as a float.
const EXACT_INT_MAX: f64 = 9_007_199_254_740_992.0;

#[derive(Debug, Clone, PartialEq)]
pub enum Value<'a> {
    Null,
    /// A boolean, which counts as 1 or 0 where a number is needed.
    Bool(bool),
    /// Always finite.
    Number(f64),
    Text(Cow<'a, str>),
    /// A part of the payload. It is output unconverted, so a long numeric id keeps all its digits.
    Json(&'a Json),
}

impl<'a> Value<'a> {
    pub fn borrowed(&self) -> Value<'_> {
        match self {
            Value::Text(text) => Value::Text(Cow::Borrowed(text)),
            other => other.clone(),
        }
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Value::Null | Value::Json(Json::Null))
    }

    pub fn number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            Value::Bool(truth) | Value::Json(Json::Bool(truth)) => Some(u8::from(*truth).into()),
            Value::Json(json) => json.as_f64(),
            Value::Null | Value::Text(_) => None,
        }
    }

    /// Whether the value is a number in the range in which `f64` represents every integer exactly.
    pub fn is_exact(&self) -> bool {
        self.number().is_some_and(|it| it.abs() < EXACT_INT_MAX)
    }

    pub fn text(&self) -> Option<&str> {
        match self {
            Value::Text(text) => Some(text),
            Value::Json(json) => json.as_str(),
            _ => None,
        }
    }

    /// Returns the value as a number, parsing it if it is a string.
    pub fn cast_to_number(&self) -> Option<f64> {
        let number = self.number().or_else(|| self.text()?.trim().parse().ok());
        number.filter(|it| it.is_finite())
    }

    /// Returns the bits of an integer, in two's complement. A JSON field keeps all 64 bits.
    pub fn bits(&self) -> Option<i64> {
        match self {
            Value::Json(json) if json.is_i64() => json.as_i64(),
            Value::Json(json) if json.is_u64() => json.as_u64().map(u64::cast_signed),
            _ => {
                let number = self.number()?;
                (number.fract() == 0.0 && self.is_exact()).then_some(number as i64)
            }
        }
    }

    /// Returns a string unchanged, `None` for NULL, and any other value as JSON.
    pub fn into_text(self) -> Option<Cow<'a, str>> {
        match self {
            Value::Text(text) => Some(text),
            Value::Json(Json::String(text)) => Some(Cow::Borrowed(text)),
            _ if self.is_null() => None,
            _ => String::from_utf8(self.json()).ok().map(Cow::Owned),
        }
    }

    pub fn json(&self) -> Vec<u8> {
        let mut json = Vec::new();
        self.write(&mut json);
        json
    }

    /// Returns the value as a condition. `None` is SQL's UNKNOWN.
    pub fn truth(&self) -> Option<bool> {
        self.number().map(|number| number != 0.0)
    }

    /// Compares two numbers or two strings. Returns `None` for any other combination.
    pub fn compare(&self, other: &Value<'_>) -> Option<Ordering> {
        match self.number() {
            Some(number) => number.partial_cmp(&other.number()?),
            None => Some(self.text()?.cmp(other.text()?)),
        }
    }

    /// Appends the value as JSON. A whole number is written without a decimal point.
    pub fn write(&self, out: &mut Vec<u8>) {
        // Writing to memory cannot fail.
        let _ = match self {
            Value::Null => serde_json::to_writer(out, &()),
            Value::Bool(truth) => serde_json::to_writer(out, truth),
            Value::Number(number) if number.fract() == 0.0 && number.abs() < EXACT_INT_MAX => {
                serde_json::to_writer(out, &(*number as i64))
            }
            Value::Number(number) => serde_json::to_writer(out, number),
            Value::Text(text) => serde_json::to_writer(out, text),
            Value::Json(json) => serde_json::to_writer(out, json),
        };
    }
}

impl From<Option<bool>> for Value<'_> {
    fn from(truth: Option<bool>) -> Self {
        truth.map_or(Value::Null, Value::Bool)
    }
}

/// A division by zero, and a result that is too large, are NULL.
impl From<Option<f64>> for Value<'_> {
    fn from(number: Option<f64>) -> Self {
        let number = number.filter(|number| number.is_finite());
        number.map_or(Value::Null, Value::Number)
    }
}

impl<'a> From<Option<Cow<'a, str>>> for Value<'a> {
    fn from(text: Option<Cow<'a, str>>) -> Self {
        text.map_or(Value::Null, Value::Text)
    }
}
