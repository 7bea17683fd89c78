//! Builds the document of a JSON payload, or only some members of it.

use serde_json::{Map, Value as Json};

use crate::form::content;
use crate::json::{Cursor, DEPTH_MAX, Result, Token, Unreadable};
use crate::scalar::{Scalar, short_number};

/// Stands for a failed reading, which the document has no type for. U+FFFF is no character.
const FAILED: &str = "\u{ffff}nan";

/// A parsed payload. It can take thirty times the memory of its text.
#[derive(Debug)]
pub struct Tree {
    json: Json,
    has_failed: bool,
    is_standard: bool,
}

impl Tree {
    /// Parses a payload. An object keeps only the `members` that are named, if any are.
    #[inline]
    pub fn read(payload: &[u8], members: Option<&[String]>) -> Result<Tree> {
        // Many payloads are a bare number.
        match short_number(payload) {
            Some(number) => Ok(Tree {
                json: Json::Number(number),
                has_failed: false,
                is_standard: true,
            }),
            None => Tree::build(payload, members),
        }
    }

    fn build(payload: &[u8], members: Option<&[String]>) -> Result<Tree> {
        let mut builder = Builder {
            cursor: Cursor::new(content(payload)),
            has_failed: false,
        };
        let json = builder.value(members, 0)?;
        builder.cursor.end()?;
        Ok(Tree {
            json,
            has_failed: builder.has_failed,
            is_standard: builder.cursor.is_standard && !builder.has_failed,
        })
    }

    /// Whether the payload is JSON by its standard, which `0042` and `nan` are not.
    pub fn is_standard(&self) -> bool {
        self.is_standard
    }

    /// If the document has failed readings, returns it in a form in which
    /// [`is_failed`](Tree::is_failed) tells them from other values.
    pub fn with_failed(&self) -> Option<&Json> {
        self.has_failed.then_some(&self.json)
    }

    /// Whether a part of [`with_failed`](Tree::with_failed) is a failed reading.
    pub fn is_failed(value: &Json) -> bool {
        value.as_str() == Some(FAILED)
    }

    /// The document, in which a failed reading is `null`.
    #[inline]
    pub fn into_json(mut self) -> Json {
        if self.has_failed {
            clear_failed(&mut self.json);
        }
        self.json
    }
}

fn clear_failed(json: &mut Json) {
    match json {
        Json::Array(items) => items.iter_mut().for_each(clear_failed),
        Json::Object(members) => members.values_mut().for_each(clear_failed),
        _ if Tree::is_failed(json) => *json = Json::Null,
        _ => {}
    }
}

struct Builder<'p> {
    cursor: Cursor<'p>,
    has_failed: bool,
}

impl Builder<'_> {
    #[inline(always)]
    fn value(&mut self, members: Option<&[String]>, depth: usize) -> Result<Json> {
        Ok(match self.cursor.token()? {
            Token::Object | Token::List if depth == DEPTH_MAX => return Err(Unreadable::TooDeep),
            Token::Object => Json::Object(self.object(members, depth + 1)?),
            Token::List => Json::Array(self.list(depth + 1)?),
            Token::Null => Json::Null,
            Token::Bool(truth) => Json::Bool(truth),
            Token::Text(quoted) => Json::String(quoted.exact()?),
            digits @ Token::Digits(_) => match digits.scalar() {
                Some(Scalar::Number(number)) => Json::Number(number),
                _ => {
                    self.has_failed = true;
                    FAILED.into()
                }
            },
        })
    }

    fn list(&mut self, depth: usize) -> Result<Vec<Json>> {
        let mut items = Vec::new();
        while self.cursor.element(items.is_empty())? {
            items.push(self.value(None, depth)?);
        }
        Ok(items)
    }

    fn object(&mut self, wanted: Option<&[String]>, depth: usize) -> Result<Map<String, Json>> {
        let (mut members, mut is_first) = (Map::new(), true);
        while let Some(name) = self.cursor.member(is_first)? {
            is_first = false;
            let name = match wanted {
                None => Some(name.exact()?),
                Some(wanted) => {
                    let name = name.bytes();
                    wanted.iter().find(|it| it.as_bytes() == &*name).cloned()
                }
            };
            match name {
                Some(name) => _ = members.insert(name, self.value(None, depth)?),
                None => self.cursor.skip()?,
            }
        }
        Ok(members)
    }
}
