//! Detects common mistakes in Mosquitto's files, caused by editors, copying from web pages, or
//! habits from other formats.

use super::{Mistake, first_word};

pub(super) const BYTE_ORDER_MARK: char = '\u{feff}';

pub(super) const NO_LINE_FEED: &str =
    "a carriage return alone ends no line; save the file with line feeds";
pub(super) const TRAILING_COMMENT: &str =
    "Mosquitto takes no remark behind a value; move it to a line of its own that begins with #";
const UTF_16: &str = "the file is in UTF-16 or is no text; save it as UTF-8";
const NO_UTF_8: &str = "it is not in UTF-8, which clients use; save the file as UTF-8";
const PLACEHOLDER_IN_TOPIC: &str =
    "%c and %u are plain letters in a `topic`; only `pattern` puts names in";
const TAB: &str = "the tab is a part of the topic; write a space after read or write";
const QUOTES: &str = "the quotation marks are a part of the name or topic; remove them";
const NO_TOPIC: &str = "no topic follows, so the last word is taken for the topic; add one";

/// Detects a file that is in UTF-16 or binary, so that none of its lines can be read.
pub(super) fn check_encoding(text: &str) -> Option<Mistake> {
    text.contains('\0').then(|| Mistake {
        line: 1,
        what: UTF_16.to_owned(),
    })
}

/// Whether a line has a trailing comment. A `#` at the very end is a wildcard instead.
pub(super) fn has_trailing_comment(line: &str) -> bool {
    let is_mark = |word: &str| word.starts_with('#') || [";", "//"].contains(&word);
    let mut words = line.split_ascii_whitespace().skip(2).peekable();
    while let Some(word) = words.next() {
        let is_filter = word == "#" && words.peek().is_none() || word.starts_with("#/");
        if is_mark(word) && !is_filter {
            return true;
        }
    }
    false
}

/// Returns a warning if a line contains invisible or wrongly encoded characters.
pub(super) fn check_characters(line: &str) -> Option<String> {
    if line.contains(char::REPLACEMENT_CHARACTER) {
        return Some(NO_UTF_8.to_owned());
    }
    let is_invisible = |letter: &char| {
        let has_no_width = matches!(*letter, '\u{200b}' | '\u{2060}' | BYTE_ORDER_MARK);
        has_no_width || letter.is_whitespace() && !letter.is_ascii()
    };
    let code = u32::from(line.chars().find(is_invisible)?);
    Some(format!(
        "it has the invisible character U+{code:04X}, which counts as a letter; remove it"
    ))
}

/// Returns a warning if a valid line of an access file may not do what it seems to.
pub(super) fn check_rule(line: &str) -> Option<String> {
    let (word, rest) = first_word(line);
    let (access, filter) = first_word(rest);
    let is_access = word != "user" && ["read", "write", "readwrite", "deny"].contains(&access);
    let value = if is_access { filter } else { rest };
    let what = match () {
        () if has_trailing_comment(line) => TRAILING_COMMENT,
        () if word == "topic" && (value.contains("%c") || value.contains("%u")) => {
            PLACEHOLDER_IN_TOPIC
        }
        () if is_access && value.is_empty() => NO_TOPIC,
        () if is_access && access != "deny" && rest[access.len()..].starts_with('\t') => TAB,
        () if value.starts_with(['"', '\'', '“', '„']) => QUOTES,
        () => return check_characters(line),
    };
    Some(what.to_owned())
}
