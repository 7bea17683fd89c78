//! Expressions, and their values for one message or one window.
//!
//! There is one kind of number, and there are no loops. A missing field is NULL, and so is every
//! operation on values that do not suit it, such as a text compared with a number.

// Without a parser, nothing makes an expression.
#![cfg_attr(not(feature = "sql"), allow(dead_code))]

mod path;
#[cfg(feature = "sql")]
mod sql;
mod value;

use std::borrow::Cow;
use std::cmp::Ordering;

use serde_json::Value as Json;

pub use self::path::Path;
#[cfg(feature = "sql")]
pub use self::sql::{condition, select};
pub use self::value::Value;

/// A mistake in an expression, as a sentence that continues its key.
#[derive(Debug)]
pub struct Mistake(pub String);

#[cfg(not(feature = "sql"))]
pub fn condition(_: &str) -> Result<Expr, Mistake> {
    let why = "needs the feature sql, without which this program was built: remove the key";
    Err(Mistake(why.into()))
}

#[cfg(not(feature = "sql"))]
pub fn select(text: &str, _: bool) -> Result<Select, Mistake> {
    condition(text).map(|_| Select::default())
}

/// The fields of an output.
#[derive(Debug, Default)]
pub struct Select {
    pub fields: Vec<(String, Expr)>,
    /// The aggregates of a window, each with its argument.
    pub aggregates: Vec<(Aggregate, Expr)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aggregate {
    Count,
    Sum,
    Avg,
    Min,
    Max,
    First,
    Last,
}

#[derive(Debug)]
pub enum Expr {
    Literal(Value<'static>),
    Field(Path),
    Column(Column),
    /// The value of the aggregate at this position.
    Aggregate(usize),
    Call(Function, Vec<Expr>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Column {
    Topic,
    Key,
    Client,
    Timestamp,
    WindowStart,
    WindowEnd,
}

/// Operators and functions. The parser has checked the number of arguments.
#[derive(Debug, Clone, Copy)]
pub enum Function {
    Not,
    And,
    Or,
    IsNull,
    Compare(fn(Ordering) -> bool),
    /// A missing second argument is 0.
    Arithmetic(fn(f64, f64) -> f64),
    Like,
    In,
    Between,
    /// Conditions and their results in turn, and then the result for all other cases.
    Case,
    Coalesce,
    Concat,
    Lower,
    Upper,
    Length,
    ToNumber,
}

/// The input of an expression: a message, or the key and the aggregates of a window.
#[derive(Debug, Default)]
pub struct Row<'a> {
    pub payload: Option<&'a Json>,
    pub topic: Option<&'a [u8]>,
    pub key: Option<&'a [u8]>,
    pub client: Option<&'a [u8]>,
    /// That of the message, or the start of the window.
    pub timestamp_ms: i64,
    pub window_ms: i64,
    pub aggregates: &'a [Value<'a>],
}

impl Select {
    /// The output as a JSON object.
    pub fn json(&self, row: &Row<'_>) -> Vec<u8> {
        let mut json = Vec::with_capacity(128);
        for (name, expr) in &self.fields {
            json.push(if json.is_empty() { b'{' } else { b',' });
            Value::Text(Cow::Borrowed(name)).write(&mut json);
            json.push(b':');
            expr.value(row).write(&mut json);
        }
        json.push(b'}');
        json
    }
}

impl Expr {
    /// Whether a condition, or one of its parts between AND, fails whatever the payload is.
    pub fn excludes_unread(&self, row: &Row<'_>) -> bool {
        match self {
            Expr::Call(Function::And, parts) => parts.iter().any(|it| it.excludes_unread(row)),
            _ => self.ignores_payload() && self.value(row).truth() != Some(true),
        }
    }

    fn ignores_payload(&self) -> bool {
        match self {
            Expr::Field(_) => false,
            Expr::Call(_, arguments) => arguments.iter().all(Expr::ignores_payload),
            _ => true,
        }
    }

    pub fn value<'a>(&'a self, row: &Row<'a>) -> Value<'a> {
        let text = |bytes: Option<&'a [u8]>| bytes.map(String::from_utf8_lossy).into();
        match self {
            Expr::Literal(value) => value.borrowed(),
            Expr::Field(path) => path.value(row.payload),
            Expr::Column(Column::Topic) => text(row.topic),
            Expr::Column(Column::Key) => text(row.key),
            Expr::Column(Column::Client) => text(row.client),
            Expr::Column(Column::Timestamp | Column::WindowStart) => {
                Value::Number(row.timestamp_ms as f64)
            }
            Expr::Column(Column::WindowEnd) => {
                Value::Number(row.timestamp_ms as f64 + row.window_ms as f64)
            }
            Expr::Aggregate(at) => row.aggregates.get(*at).map_or(Value::Null, Value::borrowed),
            Expr::Call(function, arguments) => function.call(arguments, row),
        }
    }
}

impl Function {
    fn call<'a>(self, arguments: &'a [Expr], row: &Row<'a>) -> Value<'a> {
        let value = |it: &'a Expr| it.value(row);
        let at = |at: usize| arguments.get(at).map_or(Value::Number(0.0), value);
        let (mut all, not) = (arguments.iter().map(value), |it: bool| !it);
        match self {
            Function::Not => at(0).truth().map(not).into(),
            Function::And => any(all.map(|it| it.truth().map(not))).map(not).into(),
            Function::Or => any(all.map(|it| it.truth())).into(),
            Function::IsNull => Value::Bool(at(0).is_null()),
            Function::Compare(holds) => at(0).compare(&at(1)).map(holds).into(),
            Function::Arithmetic(operation) => calculate(operation, &at(0), &at(1)).into(),
            Function::In => {
                let value = all.next().unwrap_or(Value::Null);
                any(all.map(|it| value.compare(&it).map(Ordering::is_eq))).into()
            }
            Function::Between => {
                let value = at(0);
                let orders = [at(1).compare(&value), value.compare(&at(2))];
                let is_outside = any(orders.into_iter().map(|it| it.map(Ordering::is_gt)));
                is_outside.map(not).into()
            }
            Function::Case => {
                let mut conditions = (0..arguments.len() - 1).step_by(2);
                let met = conditions.find(|it| at(*it).truth() == Some(true));
                at(met.map_or(arguments.len() - 1, |condition| condition + 1))
            }
            Function::Coalesce => all.find(|it| !it.is_null()).unwrap_or(Value::Null),
            _ => self.call_on_text(&at(0), &at(1)).unwrap_or(Value::Null),
        }
    }

    fn call_on_text(self, first: &Value<'_>, second: &Value<'_>) -> Option<Value<'static>> {
        let owned = |text: String| Value::Text(Cow::Owned(text));
        Some(match self {
            Function::Like => Value::Bool(is_like(first.text()?, second.text()?)),
            Function::Concat => owned([first.text()?, second.text()?].concat()),
            Function::Lower => owned(first.text()?.to_lowercase()),
            Function::Upper => owned(first.text()?.to_uppercase()),
            Function::Length => Value::Number(first.text()?.chars().count() as f64),
            _ => first
                .number()
                .or_else(|| first.text()?.trim().parse().ok())
                .into(),
        })
    }
}

fn calculate(operation: fn(f64, f64) -> f64, left: &Value<'_>, right: &Value<'_>) -> Option<f64> {
    Some(operation(left.number()?, right.number()?))
}

/// SQL's OR: true if one is, and else unknown if one is.
fn any(truths: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut outcome = Some(false);
    for truth in truths {
        match truth {
            Some(true) => return truth,
            Some(false) => {}
            None => outcome = None,
        }
    }
    outcome
}

/// `%` stands for any characters, and `_` for one. Only the last `%` is ever tried again.
fn is_like(text: &str, pattern: &str) -> bool {
    let (mut text, mut pattern) = (text.chars(), pattern.chars());
    let mut retry = None;
    loop {
        let wanted = pattern.next();
        if wanted == Some('%') {
            retry = Some((text.clone(), pattern.clone()));
            continue;
        }
        match (text.next(), wanted, &mut retry) {
            (None, wanted, _) => return wanted.is_none(),
            (Some(found), Some(wanted), _) if found == wanted || wanted == '_' => {}
            (.., None) => return false,
            (.., Some((skipped, rest))) => {
                skipped.next();
                (text, pattern) = (skipped.clone(), rest.clone());
            }
        }
    }
}

#[cfg(test)]
#[cfg(feature = "sql")]
mod tests;
