//! Cells of CSV that a spreadsheet shows as text. This module does no I/O.

use std::borrow::Cow;

/// Returns the bytes as text if they are UTF-8 with no control characters other than tabs and line
/// breaks.
pub fn printable(bytes: &[u8]) -> Option<&str> {
    let is_control = |at: usize| match bytes[at..] {
        [b'\t' | b'\n', ..] | [b'\r', b'\n', ..] => false,
        [..0x20 | 0x7f, ..] | [0xc2, 0x80..=0x9f, ..] => true,
        _ => false,
    };
    let is_printable = base::is_printable_ascii(bytes) || !(0..bytes.len()).any(is_control);
    str::from_utf8(bytes).ok().filter(|_| is_printable)
}

/// Prefixes text that looks like a formula with an apostrophe.
pub fn escape_formula(text: &str) -> Cow<'_, str> {
    if is_formula(text) {
        format!("'{text}").into()
    } else {
        text.into()
    }
}

/// Removes the apostrophe that `escape_formula` added, if any.
pub fn unescape_formula(cell: &str) -> &str {
    let text = cell.strip_prefix('\'');
    text.filter(|text| is_formula(text)).unwrap_or(cell)
}

/// Whether a spreadsheet may evaluate the text as a formula, ignoring leading apostrophes.
fn is_formula(text: &str) -> bool {
    const SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
    let text = text.trim_start_matches('\'');
    let is_number = text.strip_prefix('-').is_some_and(|rest| {
        let is_digit = |first: char| first.is_ascii_digit() || first == '.';
        rest.starts_with(is_digit) && rest.trim_end().parse::<f64>().is_ok()
    });
    text.starts_with(['\t', '\r', '\n']) || text.trim_start().starts_with(SIGNS) && !is_number
}

/// Quotes a cell if it needs that.
pub fn quoted(cell: &str) -> Cow<'_, str> {
    let is_special = |byte| matches!(byte, b',' | b';' | b'"' | b'\t' | b'\r' | b'\n');
    if cell.bytes().any(is_special) {
        format!("\"{}\"", cell.replace('"', "\"\"")).into()
    } else {
        cell.into()
    }
}
