//! Tells what a payload is.

use crate::lines::Lines;

/// What a payload has turned out to be.
pub enum Form<'p> {
    /// JSON, which may be a single number.
    Json,
    /// Line protocol, with at least one good line.
    Lines(Lines<'p>),
    /// Any other text, as [`text`] gives it.
    Text(&'p str),
    /// It is empty or binary.
    Opaque,
}

impl Form<'_> {
    /// The form of a payload that is not JSON.
    pub(crate) fn of_other(payload: &[u8]) -> Form<'_> {
        match Lines::of(content(payload)) {
            Some(lines) => Form::Lines(lines),
            None => text(payload).map_or(Form::Opaque, Form::Text),
        }
    }
}

/// A payload without a byte order mark, and without the zero byte that ends a string in C.
#[inline]
pub(crate) fn content(payload: &[u8]) -> &[u8] {
    let mut content = payload;
    while let [0xef, 0xbb, 0xbf, after @ ..] = content {
        content = after;
    }
    while let [before @ .., 0 | b' ' | b'\t' | b'\r' | b'\n'] = content {
        content = before;
    }
    content
}

/// A whole payload as a text, without the white space around it. `None` if nothing is left, or if
/// it is not UTF-8.
pub fn text(payload: &[u8]) -> Option<&str> {
    let text = str::from_utf8(content(payload)).ok()?.trim();
    (!text.is_empty()).then_some(text)
}
