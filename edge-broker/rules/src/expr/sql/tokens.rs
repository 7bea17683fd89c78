//! The token stream of an expression, and syntax errors with their position in it.

use super::tokenizer::{Kind, Token, Unclosed, tokenize};
use crate::expr::Mistake;

const TEXT_BYTES_MAX: usize = 4096;

const QUOTING_HINT: &str =
    "; a name with a dash or a leading digit needs double quotes, as in payload.\"DS18B20-1\"";

pub struct Tokens<'a> {
    source: &'a str,
    /// All tokens, including whitespace and comments, so that an error can quote the source as
    /// written.
    all: Vec<Token<'a>>,
    /// The index of the next token that is not whitespace or a comment.
    next: usize,
}

impl<'a> Tokens<'a> {
    pub fn new(text: &'a str) -> Result<Self, Mistake> {
        if text.len() > TEXT_BYTES_MAX {
            let len = text.len();
            return Err(Mistake(format!(
                "may have {TEXT_BYTES_MAX} bytes, and has {len}"
            )));
        }
        let all = tokenize(text).map_err(|Unclosed { offset, missing }| {
            let what = format!("what begins here is never closed: add {missing} at its end");
            mistake_after(&text[..offset], &what)
        })?;
        let mut tokens = Tokens {
            source: text,
            all,
            next: 0,
        };
        tokens.seek(0);
        Ok(tokens)
    }

    pub fn position(&self) -> usize {
        self.next
    }

    pub fn seek(&mut self, position: usize) {
        self.next = position;
        while self.peek().is_some_and(|it| it.kind == Kind::Blank) {
            self.next += 1;
        }
    }

    pub fn peek(&self) -> Option<&Token<'a>> {
        self.all.get(self.next)
    }

    /// Consumes the next token if `read` returns a value for it.
    pub fn take_if<T>(&mut self, read: impl FnOnce(&Token) -> Option<T>) -> Option<T> {
        let value = read(self.peek()?)?;
        self.seek(self.next + 1);
        Some(value)
    }

    /// Consumes a space-separated sequence of symbols and keywords, but only if all of it comes
    /// next.
    pub fn take(&mut self, words: &str) -> bool {
        let start = self.next;
        let all_match = words.split(' ').all(|word| {
            let is_word = |it: &Token| it.text.eq_ignore_ascii_case(word).then_some(());
            self.take_if(is_word).is_some()
        });
        if !all_match {
            self.next = start;
        }
        all_match
    }

    pub fn take_any(&mut self, choices: &[&str]) -> bool {
        choices.iter().any(|words| self.take(words))
    }

    /// Consumes a name, which may be unquoted or in any kind of quotes.
    pub fn take_name(&mut self) -> Option<String> {
        self.take_if(|token| match &token.kind {
            Kind::Word | Kind::Placeholder => Some(token.text.to_owned()),
            Kind::QuotedName(name) | Kind::Text(name) => Some(name.clone()),
            _ => None,
        })
    }

    pub fn require(&mut self, words: &str) -> Result<(), Mistake> {
        self.take(words)
            .then_some(())
            .ok_or_else(|| self.expected(words))
    }

    pub fn require_end(&self) -> Result<(), Mistake> {
        self.peek()
            .map_or(Ok(()), |_| Err(self.expected("an operator or the end")))
    }

    /// The text between two positions, without whitespace and comments at its end.
    pub fn text(&self, start: usize, end: usize) -> String {
        let tokens = &self.all[start..end];
        let last = tokens.iter().rposition(|it| it.kind != Kind::Blank);
        let tokens = &tokens[..last.map_or(0, |it| it + 1)];
        tokens.iter().map(|it| it.text).collect()
    }

    pub fn text_since(&self, start: usize) -> String {
        self.text(start, self.next)
    }

    pub fn expected(&self, what: &str) -> Mistake {
        let found = self.peek().map_or("the end", |it| it.text);
        // Add a hint if the tokenizer has mistaken the dot of a path for a decimal point.
        let mut near = self.all.iter().skip(self.next.saturating_sub(1)).take(2);
        let is_odd_name = near.any(|it| {
            matches!(it.kind, Kind::Number(_))
                && (it.text.starts_with('.') || it.text.ends_with('.'))
        });
        let hint = if is_odd_name { QUOTING_HINT } else { "" };
        self.mistake(self.next, &format!("expected {what}, found {found}{hint}"))
    }

    pub fn mistake(&self, position: usize, what: &str) -> Mistake {
        let offset = self
            .all
            .get(position)
            .map_or(self.source.len(), |it| it.offset);
        mistake_after(&self.source[..offset], what)
    }
}

/// Describes a mistake that follows the text `before`.
fn mistake_after(before: &str, what: &str) -> Mistake {
    let column = 1 + before.chars().rev().take_while(|it| *it != '\n').count();
    let line = match before.matches('\n').count() {
        0 => String::new(),
        breaks => format!("its line {}, ", breaks + 1),
    };
    Mistake(format!("has a mistake at {line}column {column}: {what}"))
}
