//! Escapes text from a client or a file, so that it is safe to display.
//!
//! A control character can forge a line or control a terminal, and an invisible one can reorder a
//! line or make two names look the same. Both are written as escape sequences. Backslashes stay as
//! they are, so escaping twice gives the same result as escaping once.

use std::borrow::Cow;
use std::fmt::Write;

/// Whether MQTT clients may close their connection for this character (MQTT 5 §1.5.4).
pub fn is_refused_in_mqtt(letter: char) -> bool {
    let code = u32::from(letter);
    letter.is_control() || matches!(code, 0xfdd0..=0xfdef) || code & 0xfffe == 0xfffe
}

/// Escapes text for a single line of a terminal or the log, as in `a\nb\u{1b}[2J`.
pub fn escape(text: &str) -> Cow<'_, str> {
    escape_as(text, Syntax::Line)
}

/// The kind of output that a text is escaped for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// A single line of human-readable text.
    Line,
    /// Human-readable text whose line feeds are preserved.
    Page,
    /// A serialized JSON document without indentation. It parses to the same data afterwards.
    Json,
    /// The inside of a basic string of TOML, whose quotes and backslashes are escaped already.
    Toml,
}

/// Replaces every control character and every invisible character with an escape sequence.
pub fn escape_as(text: &str, syntax: Syntax) -> Cow<'_, str> {
    let is_escaped = |letter| is_hidden(letter) && (letter != '\n' || syntax != Syntax::Page);
    if is_printable_ascii(text.as_bytes()) || !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for letter in text.chars() {
        match is_escaped(letter) {
            true => push_sequence(&mut escaped, letter, syntax),
            false => escaped.push(letter),
        }
    }
    Cow::Owned(escaped)
}

/// A quick check without branches, which is enough for most texts.
pub fn is_printable_ascii(bytes: &[u8]) -> bool {
    (bytes.iter()).fold(true, |all, byte| all & (b' '..=b'~').contains(byte))
}

/// Formats text as a quoted TOML string.
pub fn toml_string(text: &str) -> String {
    let text = text.replace('\\', r"\\").replace('"', "\\\"");
    format!("\"{}\"", escape_as(&text, Syntax::Toml))
}

fn push_sequence(out: &mut String, letter: char, syntax: Syntax) {
    let code = u32::from(letter);
    // Writing to a String cannot fail.
    let _ = match syntax {
        Syntax::Line | Syntax::Page => write!(out, "{}", letter.escape_default()),
        Syntax::Toml if code > 0xffff => write!(out, "\\U{code:08x}"),
        Syntax::Toml | Syntax::Json => {
            let mut units = [0; 2];
            let mut units = letter.encode_utf16(&mut units).iter();
            units.try_for_each(|unit| write!(out, "\\u{unit:04x}"))
        }
    };
}

/// Whether a character acts on a terminal or cannot be seen there.
fn is_hidden(letter: char) -> bool {
    let code = u32::from(letter);
    let is_noncharacter = code & 0xfffe == 0xfffe;
    let mut candidates = HIDDEN.iter().take_while(|(first, _)| *first <= code);
    is_noncharacter || candidates.any(|(_, last)| code <= *last)
}

/// Unicode's categories Cc, Cf, Zl and Zp, its default ignorable code points and its block of
/// noncharacters, as ascending ranges. U+FE0E and U+FE0F belong to ordinary emoji and are shown.
const HIDDEN: &[(u32, u32)] = &[
    (0x00, 0x1f),
    (0x7f, 0x9f),
    (0xad, 0xad),
    (0x34f, 0x34f),
    (0x600, 0x605),
    (0x61c, 0x61c),
    (0x6dd, 0x6dd),
    (0x70f, 0x70f),
    (0x890, 0x891),
    (0x8e2, 0x8e2),
    (0x115f, 0x1160),
    (0x17b4, 0x17b5),
    (0x180b, 0x180f),
    (0x200b, 0x200f),
    (0x2028, 0x202e),
    (0x2060, 0x206f),
    (0x3164, 0x3164),
    (0xfdd0, 0xfdef),
    (0xfe00, 0xfe0d),
    (0xfeff, 0xfeff),
    (0xffa0, 0xffa0),
    (0xfff0, 0xfffb),
    (0x110bd, 0x110bd),
    (0x110cd, 0x110cd),
    (0x13430, 0x1343f),
    (0x1bca0, 0x1bca3),
    (0x1d173, 0x1d17a),
    (0xe0000, 0xe0fff),
];

#[cfg(test)]
mod tests;
