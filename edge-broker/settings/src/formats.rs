//! Values as the file says them, for `#[serde(with = "…")]`: sizes with a unit, `"auto"`, names.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};

/// A value in the place of a number.
#[derive(Deserialize)]
#[serde(untagged)]
enum RawValue {
    Whole(u64),
    Number(f64),
    Text(String),
}

/// A number of the kind `N`. An `Option` leaves it to the program: the file then says `"auto"`.
pub trait OrAuto<N>: Copy {
    /// The number; none for `"auto"`.
    fn given(self) -> Option<N>;
    /// The value for a number or for `"auto"`; none where it cannot be that.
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

/// Bytes: `524288`, `"512KiB"`, `"2MB"`, or `"auto"`.
pub mod size {
    use super::*;
    use crate::units::{exact_bytes, parse_bytes};

    /// A text where a binary unit fits exactly.
    pub fn serialize<S: Serializer, T: OrAuto<u64>>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        match value.given() {
            None => to.serialize_str("auto"),
            Some(bytes) => match exact_bytes(bytes) {
                text if text.ends_with('B') => to.serialize_str(&text),
                _ => to.serialize_u64(bytes),
            },
        }
    }

    /// Numbers and texts.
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

    /// A whole number without a point.
    pub fn serialize<S: Serializer, T: OrAuto<f64>>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        match value.given() {
            None => to.serialize_str("auto"),
            Some(number) if number.fract() == 0.0 => to.serialize_i64(number as i64),
            Some(number) => to.serialize_f64(number),
        }
    }

    /// Numbers and `"auto"`.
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

/// A value by its name.
pub mod text {
    use std::fmt::Display;
    use std::str::FromStr;

    use super::*;

    /// By `Display`.
    pub fn serialize<S: Serializer, T: Display>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    /// By `FromStr`.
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

    /// By `Display`.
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

    /// By `FromStr`.
    pub fn deserialize<'de, D, T>(from: D) -> Result<Option<T>, D::Error>
    where
        D: Deserializer<'de>,
        T: FromStr<Err: Display>,
    {
        text::deserialize(from).map(Some)
    }
}
