//! Splits the text of an expression into tokens.

use std::ops::Range;

/// The symbols of several characters, each before those that it begins with. Rules have no use for
/// the last row, but an error should quote such an operator of another dialect whole.
#[rustfmt::skip]
const LONG_SYMBOLS: [&str; 17] = [
    "<=>", "<=", ">=", "<>", "!=", "==", "||", "::",
    "->>", "->", "=>", "<<", ">>", "&&", "//", ":=", "!~",
];

/// Other dialects write these before a quote, for kinds of text that rules do not have.
const TEXT_PREFIXES: [&str; 6] = ["b", "e", "n", "nq", "q", "r"];

#[derive(Debug, PartialEq)]
pub enum Kind {
    /// Whitespace or a comment.
    Blank,
    /// A keyword, or a name without quotes.
    Word,
    /// A name in double quotes or backticks, with its value.
    QuotedName(String),
    /// A name such as `$id` or `?1`, which is an alias only after `AS`.
    Placeholder,
    /// A text in single quotes, with its value.
    Text(String),
    Number(f64),
    /// The digits of `0x1F` or `X'1F'`, which may be invalid. Backslashes among them are dropped.
    Hexadecimal(String),
    /// An operator, punctuation, or something that no expression can contain.
    Symbol,
}

#[derive(Debug)]
pub struct Token<'a> {
    pub kind: Kind,
    /// The token as it is written.
    pub text: &'a str,
    /// Where it begins in the expression, in bytes.
    pub offset: usize,
}

/// A quote or a comment that is never closed.
#[derive(Debug)]
pub struct Unclosed {
    pub offset: usize,
    /// The characters that would close it.
    pub missing: &'static str,
}

/// Returns all tokens of `text`, including whitespace and comments.
pub fn tokenize(text: &str) -> Result<Vec<Token<'_>>, Unclosed> {
    let mut tokens = Vec::new();
    split(text, 0..text.len(), &mut tokens)?;
    Ok(tokens)
}

/// Appends the tokens of a part of `all`.
fn split<'a>(
    all: &'a str,
    part: Range<usize>,
    tokens: &mut Vec<Token<'a>>,
) -> Result<(), Unclosed> {
    let mut offset = part.start;
    while offset < part.end {
        let rest = &all[offset..part.end];
        let follows_dot = tokens.last().is_some_and(|it| it.text == ".");
        let (kind, len) = match follows_dot && rest.starts_with(char::is_alphabetic) {
            // In `payload.x'left'`, the letter is a name, and no prefix of the text.
            true => (Kind::Word, run(rest, continues_word)),
            false => first_token(rest).map_err(|missing| Unclosed { offset, missing })?,
        };
        let text = &rest[..len];
        // As in MySQL, `/*!50110 a */` stands for what follows the digits. Within that, it is a
        // comment like any other.
        match text.strip_prefix("/*!").filter(|_| part.start == 0) {
            Some(inner) => {
                let start = offset + "/*!".len() + digits(inner);
                split(all, start..offset + len - "*/".len(), tokens)?;
            }
            None => tokens.push(Token { kind, text, offset }),
        }
        offset += len;
    }
    Ok(())
}

/// Returns the kind and the length of the token that `text` begins with, or the characters that are
/// missing to close it.
fn first_token(text: &str) -> Result<(Kind, usize), &'static str> {
    Ok(match text.as_bytes() {
        [b'-', b'-', ..] => (Kind::Blank, run(text, |it| it != '\n')),
        [b'/', b'*', ..] => (Kind::Blank, comment_len(text).ok_or("*/")?),
        [b'\'', ..] => {
            let (value, len) = quoted(text, "'")?;
            (Kind::Text(value), len)
        }
        [quote @ (b'"' | b'`'), ..] => {
            let (value, len) = quoted(text, if *quote == b'"' { "\"" } else { "`" })?;
            (Kind::QuotedName(value), len)
        }
        [b'x' | b'X', b'\'', ..] => {
            let (value, len) = quoted(&text[1..], "'")?;
            (Kind::Hexadecimal(value.replace('\\', "")), 1 + len)
        }
        [b'0', b'x', ..] => {
            let len = 2 + run(&text[2..], |it| it.is_ascii_hexdigit());
            (Kind::Hexadecimal(text[2..len].to_owned()), len)
        }
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => number(text),
        [b'?', ..] => (Kind::Placeholder, 1 + run(&text[1..], char::is_numeric)),
        [b'$', ..] => {
            let len = run(text, |it| it.is_alphanumeric() || it == '_' || it == '$');
            // A second dollar sign makes it a text of PostgreSQL, as in `$$on$$`.
            match text[1..len].contains('$') {
                true => (Kind::Symbol, len),
                false => (Kind::Placeholder, len),
            }
        }
        [b'@', b'\'' | b'"' | b'`', ..] => (Kind::Symbol, 1),
        [b'@', b'@', ..] => marked_word(text, 2),
        [b'@' | b'#', ..] => marked_word(text, 1),
        _ if text.starts_with(|it: char| it.is_alphabetic() || it == '_') => word(text)?,
        _ if text.starts_with(char::is_whitespace) => (Kind::Blank, run(text, char::is_whitespace)),
        _ => {
            let long = LONG_SYMBOLS.iter().find(|it| text.starts_with(**it));
            let len = long.map_or(text.ceil_char_boundary(1), |it| it.len());
            (Kind::Symbol, len)
        }
    })
}

/// The length in bytes of the leading characters for which `belongs` holds.
fn run(text: &str, belongs: fn(char) -> bool) -> usize {
    text.find(|it| !belongs(it)).unwrap_or(text.len())
}

fn digits(text: &str) -> usize {
    run(text, |it| it.is_ascii_digit())
}

fn continues_word(letter: char) -> bool {
    letter.is_alphabetic() || matches!(letter, '0'..='9' | '_' | '$' | '@' | '#')
}

fn word(text: &str) -> Result<(Kind, usize), &'static str> {
    let len = run(text, continues_word);
    let (word, rest) = text.split_at(len);
    if rest.starts_with('\'') && TEXT_PREFIXES.iter().any(|it| it.eq_ignore_ascii_case(word)) {
        return Ok((Kind::Symbol, len + quoted(rest, "'")?.1));
    }
    Ok((Kind::Word, len))
}

/// Reads a name such as `@timestamp` or `#text`. Any character but a space may follow its mark.
fn marked_word(text: &str, mark_len: usize) -> (Kind, usize) {
    match text[mark_len..].chars().next() {
        Some(first) if first != ' ' => {
            let len = mark_len + first.len_utf8();
            (Kind::Word, len + run(&text[len..], continues_word))
        }
        _ => (Kind::Symbol, mark_len),
    }
}

/// Reads a decimal number. An `L` at its end changes nothing, because there is one kind of number.
fn number(text: &str) -> (Kind, usize) {
    let mut len = digits(text);
    if text[len..].starts_with('.') {
        len += 1 + digits(&text[len + 1..]);
    }
    len += match text.as_bytes()[len..] {
        [b'e' | b'E', b'0'..=b'9', ..] => 1 + digits(&text[len + 1..]),
        [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => 2 + digits(&text[len + 2..]),
        _ => 0,
    };
    let kind = text[..len].parse().map_or(Kind::Symbol, Kind::Number);
    (kind, len + usize::from(text[len..].starts_with('L')))
}

/// Returns what stands between two quotes, and the length with them. A doubled quote stands for
/// itself, and a backslash has no special meaning.
fn quoted(text: &str, quote: &'static str) -> Result<(String, usize), &'static str> {
    let mut value = String::new();
    let mut rest = &text[1..];
    loop {
        let (part, after) = rest.split_once(quote).ok_or(quote)?;
        value.push_str(part);
        let Some(after_second) = after.strip_prefix(quote) else {
            return Ok((value, text.len() - after.len()));
        };
        value.push_str(quote);
        rest = after_second;
    }
}

/// The length of a comment in `/*` and `*/`, which may contain others.
fn comment_len(text: &str) -> Option<usize> {
    let (mut len, mut depth) = (2, 1);
    while depth > 0 {
        match text.as_bytes().get(len..len + 2)? {
            b"/*" => (len, depth) = (len + 2, depth + 1),
            b"*/" => (len, depth) = (len + 2, depth - 1),
            _ => len += 1,
        }
    }
    Some(len)
}
