//! The token stream of an expression, and syntax errors with their position in it.

use sqlparser::dialect::GenericDialect;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};

use crate::expr::Mistake;

const TEXT_BYTES_MAX: usize = 4096;

const QUOTING_HINT: &str =
    "; a name with a dash or a leading digit needs double quotes, as in payload.\"DS18B20-1\"";

pub struct Tokens {
    /// All tokens, including whitespace and comments, so that an error can quote the source as
    /// written.
    all: Vec<TokenWithSpan>,
    /// The index of the next token that is not whitespace or a comment.
    next: usize,
}

impl Tokens {
    pub fn new(text: &str) -> Result<Tokens, Mistake> {
        if text.len() > TEXT_BYTES_MAX {
            let len = text.len();
            return Err(Mistake(format!(
                "may have {TEXT_BYTES_MAX} bytes, and has {len}"
            )));
        }
        let all = Tokenizer::new(&GenericDialect, text).tokenize_with_location();
        let all = all.map_err(|error| mistake_at(error.location, &error.message))?;
        let mut tokens = Tokens { all, next: 0 };
        tokens.seek(0);
        Ok(tokens)
    }

    pub fn position(&self) -> usize {
        self.next
    }

    pub fn seek(&mut self, position: usize) {
        self.next = position;
        while matches!(self.peek(), Some(Token::Whitespace(_))) {
            self.next += 1;
        }
    }

    pub fn peek(&self) -> Option<&Token> {
        self.all.get(self.next).map(|it| &it.token)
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
            let is_word = |it: &Token| it.to_string().eq_ignore_ascii_case(word).then_some(());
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
        self.take_if(|token| match token {
            Token::Word(word) => Some(word.value.clone()),
            Token::SingleQuotedString(name) | Token::Placeholder(name) => Some(name.clone()),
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

    /// The text between two positions.
    pub fn text(&self, start: usize, end: usize) -> String {
        let text: String = self.all[start..end]
            .iter()
            .map(|it| it.to_string())
            .collect();
        text.trim_end().to_owned()
    }

    pub fn text_since(&self, start: usize) -> String {
        self.text(start, self.next)
    }

    pub fn expected(&self, what: &str) -> Mistake {
        let found = self.peek().map_or("the end".to_owned(), Token::to_string);
        // Add a hint if the tokenizer has mistaken the dot of a path for a decimal point.
        let mut near = self.all.iter().skip(self.next.saturating_sub(1)).take(2);
        let is_odd_name = near.any(|it| match &it.token {
            Token::Number(digits, _) => digits.starts_with('.') || digits.ends_with('.'),
            _ => false,
        });
        let hint = if is_odd_name { QUOTING_HINT } else { "" };
        self.mistake(self.next, &format!("expected {what}, found {found}{hint}"))
    }

    pub fn mistake(&self, position: usize, what: &str) -> Mistake {
        let end = self.all.last().map_or(Location::empty(), |it| it.span.end);
        mistake_at(self.all.get(position).map_or(end, |it| it.span.start), what)
    }
}

fn mistake_at(location: Location, what: &str) -> Mistake {
    let line = Some(location.line).filter(|line| *line > 1);
    let line = line.map_or(String::new(), |line| format!("its line {line}, "));
    Mistake(format!(
        "has a mistake at {line}column {}: {what}",
        location.column.max(1)
    ))
}
