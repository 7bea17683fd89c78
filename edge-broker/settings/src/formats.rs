//! Adapters for `#[serde(with = "…")]` that handle the value formats of the configuration file:
//! sizes with a unit, `"auto"`, and named choices.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};

/// The forms that a numeric setting can take in the file.
#[derive(Deserialize)]
#[serde(untagged)]
enum RawValue {
    Whole(u64),
    Number(f64),
    Text(String),
}

/// The type of a setting that holds a number `N`. With an `Option`, `None` is written as `"auto"`
/// and lets the program choose.
pub trait OrAuto<N>: Copy {
    /// Returns the number, or `None` for `"auto"`.
    fn given(self) -> Option<N>;
    /// Converts a number, or `None` for `"auto"`. Returns `None` if the type cannot represent it.
    fn of(given: Option<N>) -> Option<Self>;
}

impl OrAuto<u64> for u64 {
    fn given(self) -> Option<u64> {
        Some(self)
    }
    fn of(given: Option<u64>) -> Option<u64> {
        given
    }
}

impl OrAuto<u64> for usize {
    fn given(self) -> Option<u64> {
        Some(self as u64)
    }
    fn of(given: Option<u64>) -> Option<usize> {
        given?.try_into().ok()
    }
}

impl OrAuto<f64> for f64 {
    fn given(self) -> Option<f64> {
        Some(self)
    }
    fn of(given: Option<f64>) -> Option<f64> {
        given
    }
}

impl<N: Copy> OrAuto<N> for Option<N> {
    fn given(self) -> Option<N> {
        self
    }
    fn of(given: Option<N>) -> Option<Option<N>> {
        Some(given)
    }
}

/// A size in bytes, written as `524288`, `"512KiB"`, `"2MB"` or `"auto"`.
pub mod size {
    use super::*;
    use crate::units::{exact_bytes, parse_bytes};

    /// Writes the size with a binary unit if one divides it exactly, otherwise as a number.
    pub fn serialize<S: Serializer, T: OrAuto<u64>>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        match value.given() {
            None => to.serialize_str("auto"),
            Some(bytes) => match exact_bytes(bytes) {
                text if text.ends_with('B') => to.serialize_str(&text),
                _ => to.serialize_u64(bytes),
            },
        }
    }

    /// Accepts an integer, a string with a unit, or `"auto"` if the type allows it.
    pub fn deserialize<'de, D, T>(from: D) -> Result<T, D::Error>
    where
        D: Deserializer<'de>,
        T: OrAuto<u64>,
    {
        let bytes = match RawValue::deserialize(from)? {
            RawValue::Whole(bytes) => T::of(Some(bytes)),
            RawValue::Text(text) if text == "auto" => T::of(None),
            RawValue::Text(text) => parse_bytes(&text).and_then(|bytes| T::of(Some(bytes))),
            RawValue::Number(_) => None,
        };
        bytes.ok_or_else(|| D::Error::custom("bytes are needed, as in 524288 or \"512KiB\""))
    }
}

/// A number that may have a fraction, or `"auto"`.
pub mod number {
    use super::*;

    /// Writes the number, without a decimal point if it is whole.
    pub fn serialize<S: Serializer, T: OrAuto<f64>>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        match value.given() {
            None => to.serialize_str("auto"),
            Some(number) if number.fract() == 0.0 => to.serialize_i64(number as i64),
            Some(number) => to.serialize_f64(number),
        }
    }

    /// Accepts a number, or `"auto"` if the type allows it.
    pub fn deserialize<'de, D, T>(from: D) -> Result<T, D::Error>
    where
        D: Deserializer<'de>,
        T: OrAuto<f64>,
    {
        let number = match RawValue::deserialize(from)? {
            RawValue::Whole(number) => T::of(Some(number as f64)),
            RawValue::Number(number) => T::of(Some(number)),
            RawValue::Text(text) if text == "auto" => T::of(None),
            RawValue::Text(_) => None,
        };
        number.ok_or_else(|| D::Error::custom("a number is needed"))
    }
}

/// Serializes and deserializes a value as text.
pub mod text {
    use std::fmt::Display;
    use std::str::FromStr;

    use super::*;

    /// Writes the value using `Display`.
    pub fn serialize<S: Serializer, T: Display>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    /// Parses the value using `FromStr`.
    pub fn deserialize<'de, D, T>(from: D) -> Result<T, D::Error>
    where
        D: Deserializer<'de>,
        T: FromStr<Err: Display>,
    {
        let text = String::deserialize(from)?;
        text.parse().map_err(D::Error::custom)
    }
}

/// Serializes and deserializes an optional value as text.
pub mod some_text {
    use std::fmt::Display;
    use std::str::FromStr;

    use super::*;

    /// Writes the value, if there is one, using `Display`.
    pub fn serialize<S, T>(value: &Option<T>, to: S) -> Result<S::Ok, S::Error>
    where
        S: Serializer,
        T: Display,
    {
        match value {
            Some(value) => to.collect_str(value),
            None => to.serialize_none(),
        }
    }

    /// Parses the value using `FromStr`.
    pub fn deserialize<'de, D, T>(from: D) -> Result<Option<T>, D::Error>
    where
        D: Deserializer<'de>,
        T: FromStr<Err: Display>,
    {
        text::deserialize(from).map(Some)
    }
}
