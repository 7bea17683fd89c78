//! Splits JSON into tokens. Numbers and texts are only checked here, because most are never read.

use std::borrow::Cow;

use crate::scalar::{Scalar, short_number};

/// A value that is read may lie within this many objects and lists. One that is skipped has no
/// limit.
pub(crate) const DEPTH_MAX: usize = 127;

/// Why a payload gives no document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)] // A result with a smaller error is slow to move.
pub enum Unreadable {
    /// It is something else, or damaged.
    NotJson,
    /// A value that is read is nested more than 127 levels deep.
    TooDeep,
    /// A text that is read is not UTF-8.
    NotUtf8,
}

pub(crate) type Result<T> = std::result::Result<T, Unreadable>;

/// A scalar, or the beginning of an object or a list.
#[derive(Clone, Copy)]
pub(crate) enum Token<'p> {
    Object,
    List,
    Null,
    Bool(bool),
    /// A number or a failed reading.
    Digits(&'p [u8]),
    Text(Quoted<'p>),
}

impl<'p> Token<'p> {
    /// The value of a token that opens nothing. What is not UTF-8 in a text is replaced.
    #[inline(always)]
    pub fn scalar(self) -> Option<Scalar<'p>> {
        match self {
            Token::Object | Token::List => None,
            Token::Null => Some(Scalar::Null),
            Token::Bool(truth) => Some(Scalar::Bool(truth)),
            Token::Digits(word) => match short_number(word) {
                Some(number) => Some(Scalar::Number(number)),
                None => Scalar::of_digits(str::from_utf8(word).ok()?),
            },
            Token::Text(quoted) => Some(Scalar::Text(quoted.lossy())),
        }
    }
}

/// What stands between two quotes. Its escapes are well-formed.
#[derive(Clone, Copy)]
pub(crate) struct Quoted<'p> {
    pub raw: &'p [u8],
    has_escapes: bool,
}

impl<'p> Quoted<'p> {
    #[inline(always)]
    pub fn bytes(self) -> Cow<'p, [u8]> {
        if self.has_escapes {
            Cow::Owned(unescape(self.raw))
        } else {
            Cow::Borrowed(self.raw)
        }
    }

    #[inline(always)]
    pub fn exact(self) -> Result<String> {
        String::from_utf8(self.bytes().into_owned()).map_err(|_| Unreadable::NotUtf8)
    }

    pub fn lossy(self) -> Cow<'p, str> {
        match self.bytes() {
            Cow::Borrowed(bytes) => String::from_utf8_lossy(bytes),
            Cow::Owned(bytes) => String::from_utf8_lossy(&bytes).into_owned().into(),
        }
    }
}

/// Half of a surrogate pair becomes a byte that is not UTF-8.
fn unescape(mut rest: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(rest.len());
    while let Some((&first, after)) = rest.split_first() {
        if first != b'\\' {
            bytes.push(first);
            rest = after;
        } else if let Some(letter) = after.first().copied().and_then(escaped) {
            bytes.push(letter);
            rest = &after[1..];
        } else {
            let units = [Some(rest), rest.get(6..)].into_iter();
            let letter = char::decode_utf16(units.map_while(|it| code_unit(it?))).next();
            let letter = letter.and_then(|it| it.ok());
            match letter {
                Some(letter) => bytes.extend(letter.encode_utf8(&mut [0; 4]).as_bytes()),
                None => bytes.push(0xff),
            }
            rest = &rest[6 * letter.map_or(1, char::len_utf16)..];
        }
    }
    bytes
}

/// The byte that a backslash and this letter stand for.
fn escaped(letter: u8) -> Option<u8> {
    match letter {
        b'"' | b'\\' | b'/' => Some(letter),
        b'b' => Some(8),
        b'f' => Some(12),
        b'n' => Some(b'\n'),
        b'r' => Some(b'\r'),
        b't' => Some(b'\t'),
        _ => None,
    }
}

/// The value of an escape such as `\u00b0` at the beginning of `bytes`.
fn code_unit(bytes: &[u8]) -> Option<u16> {
    let mut digits = bytes.strip_prefix(b"\\u")?.get(..4)?.iter();
    digits.try_fold(0, |unit, digit| {
        Some(unit << 4 | char::from(*digit).to_digit(16)? as u16)
    })
}

/// The number of bytes before the first quote, backslash or control character.
#[inline(always)]
fn plain_length(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    // The lowest byte that is below the limit is the lowest to get its top bit set.
    let below = |eight: u64, limit: u64| eight.wrapping_sub(ONES * limit) & !eight & (ONES << 7);
    let (mut rest, mut length) = (bytes, 0);
    while let Some((eight, after)) = rest.split_first_chunk() {
        let eight = u64::from_le_bytes(*eight);
        let equal = |byte: u8| below(eight ^ (ONES * u64::from(byte)), 1);
        let found = below(eight, 0x20) | equal(b'"') | equal(b'\\');
        if found != 0 {
            return length + found.trailing_zeros() as usize / 8;
        }
        length += 8;
        rest = after;
    }
    let is_plain = |byte: &&u8| !matches!(byte, b'"' | b'\\' | ..0x20);
    length + rest.iter().take_while(is_plain).count()
}

/// A place in a JSON text.
pub(crate) struct Cursor<'p> {
    /// What is still to be read.
    pub rest: &'p [u8],
    /// Whether all so far is JSON by its standard.
    pub is_standard: bool,
    /// For each level around a skipped value, whether it is an object. This saves allocations.
    levels: Vec<bool>,
}

impl<'p> Cursor<'p> {
    pub fn new(text: &'p [u8]) -> Cursor<'p> {
        Cursor {
            rest: text,
            is_standard: true,
            levels: Vec::new(),
        }
    }

    /// Moves past white space, and returns the byte that follows it.
    #[inline(always)]
    pub fn peek(&mut self) -> Option<u8> {
        while let [b' ' | b'\t' | b'\r' | b'\n', after @ ..] = self.rest {
            self.rest = after;
        }
        self.rest.first().copied()
    }

    /// Moves past the next byte, if it is one of these two.
    #[inline(always)]
    fn take(&mut self, one: u8, other: u8) -> Option<u8> {
        let (&first, after) = self.rest.split_first()?;
        if first != one && first != other {
            return None;
        }
        self.rest = after;
        Some(first)
    }

    #[inline(always)]
    fn expect(&mut self, byte: u8) -> Result<()> {
        self.peek();
        self.take(byte, byte).map(drop).ok_or(Unreadable::NotJson)
    }

    #[inline(always)]
    pub fn token(&mut self) -> Result<Token<'p>> {
        let token = match self.peek().ok_or(Unreadable::NotJson)? {
            b'"' => return self.quoted().map(Token::Text),
            b'{' => Token::Object,
            b'[' => Token::List,
            b'0'..=b'9' | b'-' | b'+' | b'.' => return self.digits(),
            _ => return self.word(self.rest),
        };
        self.rest = &self.rest[1..];
        Ok(token)
    }

    /// Moves on to the next element of a list. Returns false at its end.
    #[inline(always)]
    pub fn element(&mut self, is_first: bool) -> Result<bool> {
        self.has_more(is_first, b']')
    }

    /// Moves on to the value of the next member of an object, and returns its name.
    #[inline(always)]
    pub fn member(&mut self, is_first: bool) -> Result<Option<Quoted<'p>>> {
        if !self.has_more(is_first, b'}')? {
            return Ok(None);
        }
        let name = self.quoted()?;
        self.expect(b':')?;
        Ok(Some(name))
    }

    #[inline(always)]
    fn has_more(&mut self, is_first: bool, end: u8) -> Result<bool> {
        if self.peek() == Some(end) {
            self.rest = &self.rest[1..];
            return Ok(false);
        }
        if !is_first {
            self.expect(b',')?;
        }
        Ok(true)
    }

    /// Moves past a whole value.
    #[inline(always)]
    pub fn skip(&mut self) -> Result<()> {
        let token = self.token()?;
        self.finish(token)
    }

    /// Moves past the rest of the value that begins with `token`.
    #[inline(always)]
    pub fn finish(&mut self, token: Token<'p>) -> Result<()> {
        match token {
            Token::Object => self.skip_contents(true),
            Token::List => self.skip_contents(false),
            _ => Ok(()),
        }
    }

    fn skip_contents(&mut self, mut is_object: bool) -> Result<()> {
        let mut is_first = true;
        loop {
            let has_value = if is_object {
                self.member(is_first)?.is_some()
            } else {
                self.element(is_first)?
            };
            is_first = false;
            if !has_value {
                let Some(outer) = self.levels.pop() else {
                    return Ok(());
                };
                is_object = outer;
            } else if let token @ (Token::Object | Token::List) = self.token()? {
                self.levels.push(is_object);
                is_object = matches!(token, Token::Object);
                is_first = true;
            }
        }
    }

    /// Checks that nothing follows.
    #[inline(always)]
    pub fn end(&mut self) -> Result<()> {
        self.peek().map_or(Ok(()), |_| Err(Unreadable::NotJson))
    }

    #[inline(always)]
    fn quoted(&mut self) -> Result<Quoted<'p>> {
        self.expect(b'"')?;
        let (mut length, mut has_escapes) = (0, false);
        loop {
            length += plain_length(&self.rest[length..]);
            let (raw, rest) = self.rest.split_at(length);
            length += match rest {
                [b'"', after @ ..] => {
                    self.rest = after;
                    return Ok(Quoted { raw, has_escapes });
                }
                [b'\\', letter, ..] if escaped(*letter).is_some() => 2,
                _ if code_unit(rest).is_some() => 6,
                _ => return Err(Unreadable::NotJson),
            };
            has_escapes = true;
        }
    }

    /// Moves past a run of digits, and returns their number.
    #[inline(always)]
    fn take_digits(&mut self) -> usize {
        let before = self.rest.len();
        while let [b'0'..=b'9', after @ ..] = self.rest {
            self.rest = after;
        }
        before - self.rest.len()
    }

    #[inline(always)]
    fn digits(&mut self) -> Result<Token<'p>> {
        let start = self.rest;
        let sign = self.take(b'-', b'+');
        let is_padded = matches!(self.rest, [b'0', b'0'..=b'9', ..]);
        let whole = self.take_digits();
        let fraction = self.take(b'.', b'.').map(|_| self.take_digits());
        if whole + fraction.unwrap_or(0) == 0 {
            return self.word(start);
        }
        if self.take(b'e', b'E').is_some() {
            self.take(b'-', b'+');
            if self.take_digits() == 0 {
                return Err(Unreadable::NotJson);
            }
        }
        self.is_standard &= sign != Some(b'+') && !is_padded && whole > 0 && fraction != Some(0);
        Ok(Token::Digits(&start[..start.len() - self.rest.len()]))
    }

    /// Reads the word at `start`, which may have a sign.
    fn word(&mut self, start: &'p [u8]) -> Result<Token<'p>> {
        let signs = usize::from(matches!(start, [b'-' | b'+', ..]));
        let letters = start[signs..].iter();
        let letters = letters.take_while(|it| it.is_ascii_alphabetic()).count();
        let (word, rest) = start.split_at(signs + letters);
        self.rest = rest;
        let is = |name: &str| word[signs..].eq_ignore_ascii_case(name.as_bytes());
        match word {
            b"null" => Ok(Token::Null),
            b"true" => Ok(Token::Bool(true)),
            b"false" => Ok(Token::Bool(false)),
            _ if is("nan") || is("inf") || is("infinity") => {
                self.is_standard = false;
                Ok(Token::Digits(word))
            }
            _ => Err(Unreadable::NotJson),
        }
    }
}
