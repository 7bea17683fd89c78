//! Represents a JSON value as a borrowed span of the input line. This module does no I/O.
//!
//! A parsed tree can need eighty times as much memory as its text, whereas a span allocates
//! nothing. A span also preserves repeated names and strings that are not UTF-8, which kcat and
//! mosquitto_sub both write.

use std::borrow::Cow;
use std::fmt;

use serde::Deserializer as _;
use serde::de::{IgnoredAny, Visitor};
use serde_json::Deserializer;

/// The maximum number of bytes of a value that [`Span::text`] returns.
const TEXT_BYTES_MAX: usize = 300;

/// The text of one valid value, without space around it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Span<'t>(&'t [u8]);

impl<'t> Span<'t> {
    pub const NULL: Span<'static> = Span(b"null");

    /// Checks the syntax of a whole text.
    pub fn parse(text: &'t [u8]) -> serde_json::Result<Span<'t>> {
        serde_json::from_slice::<IgnoredAny>(text).map(|_| Span(text.trim_ascii()))
    }

    pub fn is_object(self) -> bool {
        self.0.starts_with(b"{")
    }

    pub fn is_list(self) -> bool {
        self.0.starts_with(b"[")
    }

    pub fn is_string(self) -> bool {
        self.0.starts_with(b"\"")
    }

    pub fn as_written(self) -> &'t [u8] {
        self.0
    }

    /// Returns the items of a list, or the alternating names and values of an object.
    pub fn items(self) -> impl Iterator<Item = Span<'t>> {
        let mut rest = match self.0 {
            [b'[' | b'{', inner @ .., _] => inner,
            _ => &[],
        };
        std::iter::from_fn(move || {
            while let [b',' | b':' | b' ' | b'\t' | b'\r' | b'\n', next @ ..] = rest {
                rest = next;
            }
            let value = rest.split_off(..length_of_first(rest))?;
            (!value.is_empty()).then_some(Span(value))
        })
    }

    /// Returns the contained values two at a time.
    pub fn pairs(self) -> impl Iterator<Item = (Span<'t>, Span<'t>)> {
        let mut items = self.items();
        std::iter::from_fn(move || items.next().zip(items.next()))
    }

    /// Returns the unescaped bytes of a string, or `None` if the value is not a string or is longer
    /// than `bytes_max`.
    pub fn string(self, bytes_max: usize) -> Option<Cow<'t, [u8]>> {
        let inner = self.0.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
        if inner.len() > bytes_max && decoded_bytes_min(inner) > bytes_max {
            return None;
        }
        if memchr::memchr(b'\\', inner).is_none() {
            return Some(inner.into());
        }
        let bytes = Deserializer::from_slice(self.0).deserialize_bytes(Unescaped);
        bytes
            .ok()
            .filter(|it| it.len() <= bytes_max)
            .map(Cow::Owned)
    }

    /// The content of a short string, or else the beginning of the value as it was written.
    pub fn bytes(self) -> Cow<'t, [u8]> {
        let beginning = || self.0[..self.0.len().min(TEXT_BYTES_MAX)].into();
        self.string(TEXT_BYTES_MAX).unwrap_or_else(beginning)
    }

    /// The same as text.
    pub fn text(self) -> Cow<'t, str> {
        match self.bytes() {
            Cow::Borrowed(bytes) => String::from_utf8_lossy(bytes),
            Cow::Owned(bytes) => String::from_utf8_lossy(&bytes).into_owned().into(),
        }
    }
}

/// The length of the valid value at the start of a text.
fn length_of_first(text: &[u8]) -> usize {
    let (mut at, mut depth) = (0, 0_usize);
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' => at = end_of_string(text, at + 1),
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            b',' | b':' | b' ' | b'\t' | b'\r' | b'\n' if depth == 0 => break,
            _ => {}
        }
        at += 1;
    }
    at.min(text.len())
}

/// The place of the quote that closes a string.
fn end_of_string(text: &[u8], mut at: usize) -> usize {
    loop {
        match text.get(at) {
            Some(b'"') | None => return at,
            Some(b'\\') => at += 2,
            Some(_) => at += 1,
        }
    }
}

/// Returns a lower bound for the unescaped length of a string, counting each escape as one byte.
fn decoded_bytes_min(mut rest: &[u8]) -> usize {
    let mut count = 0;
    while let [b'\\', b'u', _, _, _, _, next @ ..] | [b'\\', _, next @ ..] | [_, next @ ..] = rest {
        rest = next;
        count += 1;
    }
    count
}

struct Unescaped;

impl Visitor<'_> for Unescaped {
    type Value = Vec<u8>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
        Ok(bytes.to_vec())
    }
}
