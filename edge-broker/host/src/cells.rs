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

/// Where a spreadsheet that is set to another separator than the comma begins a new cell or row.
/// It ignores the quotes then, because they do not stand at the start of one of its cells.
const BREAKS: [char; 4] = [';', '\t', '\r', '\n'];

const SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Puts an apostrophe before text that looks like a formula, and before each such part of it that
/// follows a semicolon, a tab or a line break.
pub fn escape_formula(text: &str) -> Cow<'_, str> {
    let escaped = change_formula_parts(text, |part| format!("'{part}").into());
    if is_formula(text) {
        format!("'{escaped}").into()
    } else {
        escaped
    }
}

/// Removes the apostrophes that `escape_formula` added.
pub fn unescape_formula(cell: &str) -> Cow<'_, str> {
    let cell = change_formula_parts(cell, |part| part.strip_prefix('\'').unwrap_or(part).into());
    match cell.strip_prefix('\'') {
        Some(text) if is_formula(text) => text.to_owned().into(),
        _ => cell,
    }
}

/// Changes the parts that follow a break and look like a formula.
fn change_formula_parts(text: &str, change: fn(&str) -> Cow<'_, str>) -> Cow<'_, str> {
    let mut parts = text.split_inclusive(BREAKS);
    let first = parts.next().unwrap_or_default();
    if !parts.clone().any(is_formula_part) {
        return text.into();
    }
    let mut changed = first.to_owned();
    for part in parts {
        if is_formula_part(part) {
            changed.push_str(&change(part));
        } else {
            changed.push_str(part);
        }
    }
    changed.into()
}

/// Whether a spreadsheet may evaluate the text as a formula, ignoring leading apostrophes.
fn is_formula(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    text.starts_with(['\t', '\r', '\n'])
        || text.trim_start().starts_with(SIGNS) && !is_negative_number(text)
}

/// The same for a part of a cell, in which quotes may vanish and a number may have a comma.
fn is_formula_part(part: &str) -> bool {
    let part = part.trim_start_matches(|it: char| it.is_whitespace() || "'\"".contains(it));
    part.starts_with(SIGNS) && !is_negative_number(&part.replace([',', ';'], ""))
}

fn is_negative_number(text: &str) -> bool {
    text.strip_prefix('-').is_some_and(|rest| {
        let is_digit = |first: char| first.is_ascii_digit() || first == '.';
        rest.starts_with(is_digit) && rest.trim_end().parse::<f64>().is_ok()
    })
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
