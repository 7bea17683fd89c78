//! Parses TOML in which a section may stand twice. This module does no I/O.
//!
//! TOML forbids that, but people append the examples of the manual to their file. The parser
//! reports the second header, and then continues the first section, so that only its error has to
//! be excused. A key that stands twice remains an error.

use std::ops::Range;

use toml::Spanned;
use toml::de::{DeTable, DeValue, Error};

/// The parser's message for both a repeated header and a repeated key.
const DUPLICATE: &str = "duplicate key";

/// Why a text cannot be read.
pub enum Invalid {
    Syntax(Error),
    Repeat(Repeat),
}

/// A name that stands twice.
pub struct Repeat {
    /// The dotted name, such as `uplink[0].mqtt`.
    pub path: String,
    /// The byte offsets of both places.
    pub first: usize,
    pub second: usize,
    is_table: bool,
    is_list: bool,
    /// Whether the second place is a header.
    is_header: bool,
}

impl Repeat {
    /// What to do about it.
    pub fn remedy(&self) -> String {
        let names = self.path.split('.').filter_map(|it| it.split('[').next());
        let name = Vec::from_iter(names).join(".");
        if self.is_header && self.is_list {
            format!("write [[{name}]] both times: each entry of a list has double brackets")
        } else if self.is_header && self.is_table {
            format!(
                "write both alike: [[{name}]] for the entries of a list, [{name}] for a section"
            )
        } else {
            "keep one of them".to_owned()
        }
    }
}

/// Parses a text, and reads a section that stands twice as one.
pub fn parse(text: &str) -> Result<Spanned<DeTable<'_>>, Invalid> {
    let (document, errors) = DeTable::parse_recoverable(text);
    for error in errors {
        let Some(span) = error.span().filter(|_| error.message() == DUPLICATE) else {
            return Err(Invalid::Syntax(error));
        };
        let rest = text.get(span.end..).unwrap_or_default().trim_start();
        let is_section = rest.starts_with(']') && !rest.starts_with("]]");
        match find_repeat(text, &span, is_section) {
            Some(repeat) if is_section && repeat.is_table => {}
            Some(repeat) => return Err(Invalid::Repeat(repeat)),
            None => return Err(Invalid::Syntax(error)),
        }
    }
    Ok(document)
}

/// Finds what the name at `span` repeats, which the parser's error does not tell. With another name
/// in that place, the parser puts both into the same table.
fn find_repeat(text: &str, span: &Range<usize>, is_section: bool) -> Option<Repeat> {
    let alone = format!("{} = 0", text.get(span.clone())?);
    let alone = DeTable::parse(&alone).ok()?;
    let name = alone.get_ref().keys().next()?.get_ref();
    // A later header could replace the first value, so the text ends behind this one.
    let rest = if is_section { "]" } else { &text[span.end..] };
    let renamed = format!("{}'the second'{rest}", &text[..span.start]);
    let (document, _) = DeTable::parse_recoverable(&renamed);
    let repeat = search(document.get_ref(), "", name, span.start)?;
    let is_header = text[span.end..].trim_start().starts_with(']');
    Some(Repeat {
        is_header,
        ..repeat
    })
}

/// Looks for `name` in the table that has a key at the offset `second`.
fn search(table: &DeTable<'_>, prefix: &str, name: &str, second: usize) -> Option<Repeat> {
    if table.keys().any(|key| key.span().start == second) {
        let (key, value) = table.iter().find(|(key, _)| key.get_ref() == name)?;
        return Some(Repeat {
            path: format!("{prefix}{name}"),
            first: key.span().start,
            second,
            is_table: value.get_ref().is_table(),
            is_list: value.get_ref().is_array(),
            is_header: false,
        });
    }
    table.iter().find_map(|(key, value)| {
        let path = format!("{prefix}{}", key.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) => search(inner, &format!("{path}."), name, second),
            DeValue::Array(items) => items.iter().enumerate().find_map(|(position, item)| {
                let inner = item.get_ref().as_table()?;
                search(inner, &format!("{path}[{position}]."), name, second)
            }),
            _ => None,
        }
    })
}
