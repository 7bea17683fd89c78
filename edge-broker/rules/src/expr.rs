//! The expressions of rules, and their evaluation against one message or one window.
//!
//! There is one number type, and there are no loops. A missing field evaluates to NULL, and so does
//! an operation on values of the wrong type, such as comparing a string with a number. Both are
//! recorded as faults, unless the expression handles the case, for example with `coalesce`.

// Without the SQL parser, most kinds of expression are never constructed.
#![cfg_attr(not(feature = "sql"), allow(dead_code))]

mod binder;
mod faults;
mod latest;
mod path;
#[cfg(feature = "sql")]
mod sql;
mod time;
mod topics;
mod value;

use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;

use jiff::tz::TimeZone;
use serde_json::Value as Json;

pub use self::binder::{Binder, Needs};
pub use self::faults::{Faults, Fields};
pub use self::latest::{Affixes, LastValue, LastValues, Lookups};
use self::path::Part;
pub use self::path::Path;
#[cfg(not(feature = "sql"))]
pub use self::select as bare;
#[cfg(feature = "sql")]
pub use self::sql::{bare, condition, conditions_before_else, conjuncts, select};
pub use self::topics::{TopicPattern, Topics};
pub use self::value::Value;

/// A longer result of `replace` is NULL.
const REPLACED_BYTES_MAX: usize = 256 << 10;

/// An error in an expression. The text is worded to follow the name of the setting, as in "is
/// nested too deeply".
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

#[cfg(not(feature = "sql"))]
pub fn conjuncts(_: &str) -> Vec<Fragment> {
    Vec::new()
}

#[cfg(not(feature = "sql"))]
pub use self::conjuncts as conditions_before_else;

/// A part of an expression, with its text as the user wrote it.
pub struct Fragment {
    pub text: String,
    pub expr: Expr,
}

/// The fields of an output.
#[derive(Debug, Default)]
pub struct Select {
    pub fields: Vec<(String, Expr)>,
    /// The aggregates of a window, each with its argument.
    pub aggregates: Vec<(Aggregate, Expr)>,
    /// The output is the value of its only field, without JSON around it.
    pub is_bare: bool,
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
    /// The growth of a counter. The window turns each value into a difference, and sums those.
    Increase,
}

#[derive(Debug, Clone)]
pub enum Expr {
    Literal(Value<'static>),
    /// A JSON field, and the bit that represents it in the [`Fields`] of its rule.
    Field(Path, u64),
    Column(Column),
    /// The value of the aggregate at this index of `Select::aggregates`.
    Aggregate(usize),
    Call(Function, Vec<Expr>),
    /// The arguments of `latest`, and the path into its value.
    Latest(Vec<Expr>, Vec<Part>),
    /// The hidden last argument of a function of local time. [`Binder`] sets the site's zone.
    Zone(TimeZone),
}

/// A built-in value that does not come from the payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Column {
    Topic,
    Key,
    Client,
    Timestamp,
    WindowStart,
    WindowEnd,
    Silent,
    /// The name of the site. [`Binder::bind`] replaces it with a literal.
    Site,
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
    /// The arguments are pairs of a condition and its result, followed by the `ELSE` result.
    Case,
    /// Marks the condition of a `WHEN` in a rule that decodes Sparkplug, and has its value.
    OnMetrics,
    Coalesce,
    /// Like `Coalesce` with two arguments, but a missing first argument is never a fault.
    FieldOr,
    Concat,
    Lower,
    Upper,
    Length,
    ToNumber,
    ToText,
    SplitPart,
    Bit,
    BitAnd,
    Replace,
    Hour,
    Weekday,
    /// The state of an alarm. The arguments are its `alarm`, and its `clear` if it has one.
    Alarm,
}

/// The input of an expression: a message, or the key and the aggregates of a window.
#[derive(Clone, Copy, Default)]
pub struct Row<'a> {
    pub payload: Option<&'a Json>,
    /// The element of the list that `each` names.
    pub item: Option<&'a Json>,
    /// Collects the faults of all expressions for one message.
    pub faults: Option<&'a Cell<Faults>>,
    pub topic: Option<&'a [u8]>,
    pub key: Option<&'a [u8]>,
    pub client: Option<&'a [u8]>,
    pub output_topic: Option<&'a [u8]>,
    /// The arrival of the message, or the start of the window.
    pub timestamp_ms: i64,
    /// The time at which the reading was taken, if it is known.
    pub own_time_ms: Option<i64>,
    /// Set until the rule's `timestamp` has been evaluated.
    pub awaits_own_time: bool,
    /// What `latest` has read. Without it, that function cannot be evaluated.
    pub lookups: Option<&'a Lookups<'a>>,
    /// Whether the alarm of the row's key is raised.
    pub is_raised: bool,
    pub window_ms: i64,
    /// Whether the row represents the timeout after the last message, rather than a message.
    pub is_silent: bool,
    pub aggregates: &'a [Value<'a>],
}

impl Row<'_> {
    /// The reading's own time, or else its arrival.
    pub fn time_ms(&self) -> i64 {
        self.own_time_ms.unwrap_or(self.timestamp_ms)
    }
}

impl Select {
    /// Builds the output payload. Returns `None` if the output is a bare value and that is NULL.
    pub fn payload(&self, row: &Row<'_>) -> Option<Vec<u8>> {
        match self.is_bare {
            true => Some(self.fields[0].1.value(row).into_text()?.as_bytes().to_vec()),
            false => Some(self.json(row)),
        }
    }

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
    /// Whether the condition rejects the row regardless of a payload or list element that could not
    /// be parsed. The operands of AND are checked separately.
    pub fn excludes_unread(&self, row: &Row<'_>) -> bool {
        match self {
            Expr::Call(Function::And, parts) => parts.iter().any(|it| it.excludes_unread(row)),
            _ => self.is_evaluable(row) && self.truth(row) != Some(true),
        }
    }

    /// Whether the expression can be evaluated, that is, whether the row has the payload and the
    /// list element if the expression refers to them.
    pub fn is_evaluable(&self, row: &Row<'_>) -> bool {
        match self {
            Expr::Field(path, _) => path.root(row).is_some(),
            Expr::Column(Column::Timestamp) => !row.awaits_own_time,
            Expr::Latest(..) if row.lookups.is_none() => false,
            _ => self.arguments().iter().all(|it| it.is_evaluable(row)),
        }
    }

    fn arguments(&self) -> &[Expr] {
        match self {
            Expr::Call(_, arguments) | Expr::Latest(arguments, _) => arguments,
            _ => &[],
        }
    }

    /// The expression and all expressions within it.
    pub fn parts(&self) -> Vec<&Expr> {
        let within = self.arguments().iter().flat_map(Expr::parts);
        std::iter::once(self).chain(within).collect()
    }

    /// The two sides of an expression of the form `a = b`.
    pub fn as_equation(&self) -> Option<(&Expr, &Expr)> {
        let Expr::Call(Function::Compare(holds), sides) = self else {
            return None;
        };
        let is_equation = !holds(Ordering::Less) && !holds(Ordering::Greater);
        is_equation.then(|| (&sides[0], &sides[1]))
    }

    /// The condition of a `CASE` that has one `WHEN` and no `ELSE`.
    pub fn sole_condition(&self) -> Option<&Expr> {
        match self {
            Expr::Call(Function::Case, parts) => match &parts[..] {
                [condition, _, Expr::Literal(Value::Null)] => Some(condition),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether this `WHEN` reads a metric that has no value, or an aggregate that has got none.
    /// Like a NaN, that must not lead to a later branch, which may switch a machine on.
    fn reads_void_metric(&self, row: &Row<'_>) -> bool {
        let is_void = |part: &Expr| match part {
            // Of all that a metric has, only its value can be `null`.
            Expr::Field(path, _) => path.find(row).is_some_and(Json::is_null),
            Expr::Aggregate(_) => part.value(row).is_null(),
            _ => false,
        };
        matches!(self, Expr::Call(Function::OnMetrics, _)) && self.parts().into_iter().any(is_void)
    }

    pub fn value<'a>(&'a self, row: &Row<'a>) -> Value<'a> {
        let text = |bytes: Option<&'a [u8]>| bytes.map(String::from_utf8_lossy).into();
        match self {
            Expr::Literal(value) => value.borrowed(),
            Expr::Field(path, bit) => {
                let value = path.find(row).map_or(Value::Null, Value::Json);
                if value.is_null() {
                    row.note(|it| it.missing |= bit);
                }
                value
            }
            Expr::Column(Column::Topic) => text(row.topic),
            Expr::Column(Column::Key) => text(row.key),
            Expr::Column(Column::Client) => text(row.client),
            Expr::Column(Column::Timestamp | Column::WindowStart) => {
                Value::Number(row.time_ms() as f64)
            }
            Expr::Column(Column::WindowEnd) => {
                Value::Number(row.timestamp_ms as f64 + row.window_ms as f64)
            }
            Expr::Column(Column::Silent) => Value::Bool(row.is_silent),
            Expr::Column(Column::Site) | Expr::Zone(_) => Value::Null,
            Expr::Aggregate(at) => row.aggregates.get(*at).map_or(Value::Null, Value::borrowed),
            Expr::Call(function, arguments) => function.call(arguments, row),
            Expr::Latest(arguments, path) => {
                latest::value(arguments, path, row).map_or(Value::Null, Value::Json)
            }
        }
    }

    /// Evaluates the expression and converts the value. A value of the wrong type is recorded as a
    /// fault.
    pub fn typed<'a, T>(&'a self, row: &Row<'a>, convert: fn(Value<'a>) -> Option<T>) -> Option<T> {
        let typed = convert(Some(self.value(row)).filter(|it| !it.is_null())?);
        if typed.is_none() {
            row.note_mistyped(&[self]);
        }
        typed
    }

    /// Evaluates the expression as a condition. `None` is SQL's UNKNOWN.
    pub fn truth(&self, row: &Row<'_>) -> Option<bool> {
        self.typed(row, |it| it.truth())
    }

    /// Compares `value`, the already computed value of this expression, with the value of `other`.
    fn compare(&self, value: &Value<'_>, other: &Expr, row: &Row<'_>) -> Option<Ordering> {
        let other_value = other.value(row);
        let order = value.compare(&other_value);
        if order.is_none() && !value.is_null() && !other_value.is_null() {
            row.note_mistyped(&[self, other]);
        }
        order
    }
}

impl Function {
    /// Evaluates the function, and discards the faults of its arguments that did not affect the
    /// result.
    fn call<'a>(self, arguments: &'a [Expr], row: &Row<'a>) -> Value<'a> {
        let before = row.noted();
        let value = self.apply(arguments, row);
        match self {
            _ if value.is_null() => {}
            // The outcome does not depend on the parts that had a fault.
            Function::And | Function::Or | Function::In | Function::IsNull => {
                row.note(|it| *it = before);
            }
            Function::Coalesce => row.note(|it| it.missing = before.missing),
            _ => {}
        }
        value
    }

    fn apply<'a>(self, arguments: &'a [Expr], row: &Row<'a>) -> Value<'a> {
        let at = |at: usize| arguments[at].value(row);
        let order = |first: &Value<'_>, at: usize| arguments[0].compare(first, &arguments[at], row);
        let truths = arguments.iter().map(|it| it.truth(row));
        let not = |it: bool| !it;
        match self {
            Function::Not => arguments[0].truth(row).map(not).into(),
            Function::And => any(truths.map(|it| it.map(not))).map(not).into(),
            Function::Or => any(truths).into(),
            Function::IsNull => Value::Bool(at(0).is_null()),
            Function::Compare(holds) => order(&at(0), 1).map(holds).into(),
            Function::In => {
                let value = at(0);
                any((1..arguments.len()).map(|it| order(&value, it).map(Ordering::is_eq))).into()
            }
            Function::Between => {
                let value = at(0);
                let is_below = order(&value, 1).map(Ordering::is_lt);
                let is_above = order(&value, 2).map(Ordering::is_gt);
                any([is_below, is_above].into_iter()).map(not).into()
            }
            Function::Case => {
                for [condition, result] in arguments.as_chunks().0 {
                    match condition.truth(row) {
                        Some(true) => return result.value(row),
                        None if condition.reads_void_metric(row) => return Value::Null,
                        _ => {}
                    }
                }
                at(arguments.len() - 1)
            }
            Function::OnMetrics => at(0),
            Function::Coalesce => {
                let mut all = (0..arguments.len()).map(at);
                all.find(|it| !it.is_null()).unwrap_or(Value::Null)
            }
            Function::FieldOr => match arguments[0].value(&row.without_faults()) {
                Value::Null => at(1),
                field => field,
            },
            Function::ToText => at(0).into_text().into(),
            Function::Alarm => {
                let clear = || arguments.get(1).map(|it| it.truth(row));
                match arguments[0].truth(row) {
                    Some(true) => Value::Bool(true),
                    alarm => match clear() {
                        None => alarm.into(),
                        Some(Some(true)) => Value::Bool(false),
                        Some(_) => alarm.map(|_| row.is_raised).into(),
                    },
                }
            }
            _ => self.apply_typed(arguments, row).unwrap_or(Value::Null),
        }
    }

    /// Evaluates the functions that require a specific type for each argument.
    fn apply_typed(self, arguments: &[Expr], row: &Row<'_>) -> Option<Value<'static>> {
        let number = |expr: &Expr| expr.typed(row, |it| it.number());
        let bits = |at: usize| arguments[at].typed(row, |it| it.bits());
        let text = |at: usize| arguments[at].typed(row, only_text);
        let owned = |text: String| Value::Text(Cow::Owned(text));
        Some(match self {
            Function::Arithmetic(operation) => {
                let right = arguments.get(1).map_or(Some(0.0), number);
                Some(operation(number(&arguments[0])?, right?)).into()
            }
            Function::Bit => {
                let shifted = bits(0)?.checked_shr(bits(1)?.try_into().ok()?)?;
                Value::Bool(shifted & 1 == 1)
            }
            Function::BitAnd => Value::Number((bits(0)? & bits(1)?) as f64),
            Function::Like => Value::Bool(is_like(&text(0)?, &text(1)?)),
            Function::Concat => {
                let piece = |at: usize| arguments[at].typed(row, scalar_as_text);
                owned(piece(0)?.into_owned() + &piece(1)?)
            }
            Function::Lower => owned(text(0)?.to_lowercase()),
            Function::Upper => owned(text(0)?.to_uppercase()),
            Function::Length => Value::Number(text(0)?.chars().count() as f64),
            Function::SplitPart => owned(split_part(&text(0)?, &text(1)?, bits(2)?)?.to_owned()),
            Function::Replace => owned(replace(&text(0)?, &text(1)?, &text(2)?)?),
            Function::Hour => Value::Number(time::local(arguments, row)?.hour().into()),
            Function::Weekday => {
                let weekday = time::local(arguments, row)?.weekday();
                Value::Number(weekday.to_monday_one_offset().into())
            }
            _ => arguments[0].typed(row, |it| it.cast_to_number()).into(),
        })
    }
}

fn only_text(value: Value<'_>) -> Option<Cow<'_, str>> {
    value.text()?;
    value.into_text()
}

/// A number or a boolean is written as `CAST` writes it. An object or a list is a mistake.
fn scalar_as_text(value: Value<'_>) -> Option<Cow<'_, str>> {
    match value {
        Value::Json(Json::Object(_) | Json::Array(_)) => None,
        scalar => scalar.into_text(),
    }
}

fn replace(text: &str, old: &str, new: &str) -> Option<String> {
    if old.is_empty() {
        return Some(text.to_owned());
    }
    let count = text.matches(old).count();
    let bytes = (text.len() - count * old.len()).saturating_add(count.saturating_mul(new.len()));
    (bytes <= REPLACED_BYTES_MAX).then(|| text.replace(old, new))
}

/// Splits `text` and returns the part at `position`, where 1 is the first part and -1 the last.
fn split_part<'t>(text: &'t str, separator: &str, position: i64) -> Option<&'t str> {
    let before = match position {
        ..0 => text.split(separator).count() as i64 + position,
        _ => position - 1,
    };
    text.split(separator).nth(before.try_into().ok()?)
}

/// SQL's three-valued OR: true if any operand is true, otherwise UNKNOWN if any operand is UNKNOWN.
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

/// SQL's LIKE: `%` matches any number of characters, and `_` exactly one. The match backtracks only
/// to the most recent `%`.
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
