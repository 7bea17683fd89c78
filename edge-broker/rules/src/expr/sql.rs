//! Parses SQL expressions by precedence climbing.

mod tokenizer;
mod tokens;

use std::borrow::Cow;
use std::cmp::Ordering;

use jiff::tz::TimeZone;

use self::tokenizer::{Kind, Token};
use self::tokens::Tokens;
use super::path::Part;
use super::{Affixes, Aggregate, Binder, Column, Expr, Fragment, Function};
use super::{Mistake, Path, Select, Value};

/// This limit and `OPERATORS_IN_A_ROW_MAX` together bound the stack that an expression needs.
const DEPTH_MAX: usize = 24;
const OPERATORS_IN_A_ROW_MAX: usize = 100;

const FUNCTIONS: &str = "abs, round, coalesce, lower, upper, length, replace, split_part, \
                         topic_level, bit, hour, weekday, latest, count, sum, avg, min, max, \
                         first, last, increase";

/// These words begin a clause in SQL, so they name a field only after `AS` or in quotes.
const RESERVED: &str = "analyze cluster distribute end except exclude explain fetch from group \
                        having intersect into lateral limit minus offset order returning select \
                        sort top union values view where with";

/// Operator precedence, from the loosest to the tightest binding.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Precedence {
    Lowest,
    Or,
    And,
    Not,
    Is,
    Like,
    Comparison,
    Bits,
    Sum,
    Product,
}

const BINARY: [(&str, Precedence, Function); 17] = [
    ("OR", Precedence::Or, Function::Or),
    ("AND", Precedence::And, Function::And),
    comparison("=", Ordering::is_eq),
    comparison("==", Ordering::is_eq),
    comparison("<>", Ordering::is_ne),
    comparison("!=", Ordering::is_ne),
    comparison("<", Ordering::is_lt),
    comparison("<=", Ordering::is_le),
    comparison(">", Ordering::is_gt),
    comparison(">=", Ordering::is_ge),
    ("&", Precedence::Bits, Function::BitAnd),
    ("+", Precedence::Sum, Function::Arithmetic(|a, b| a + b)),
    ("-", Precedence::Sum, Function::Arithmetic(|a, b| a - b)),
    ("*", Precedence::Product, Function::Arithmetic(|a, b| a * b)),
    ("/", Precedence::Product, Function::Arithmetic(|a, b| a / b)),
    ("%", Precedence::Product, Function::Arithmetic(|a, b| a % b)),
    ("||", Precedence::Product, Function::Concat),
];

const UNARY: [(&str, Precedence, Function); 3] = [
    ("NOT", Precedence::Not, Function::Not),
    ("-", Precedence::Product, Function::Arithmetic(|a, _| -a)),
    ("+", Precedence::Product, AS_NUMBER),
];

/// Passes a number through unchanged, and records any other value as a fault.
const AS_NUMBER: Function = Function::Arithmetic(|number, _| number);

const fn comparison(sign: &str, holds: fn(Ordering) -> bool) -> (&str, Precedence, Function) {
    (sign, Precedence::Comparison, Function::Compare(holds))
}

/// Parses a single expression over a message, such as the `where` setting.
pub fn condition(text: &str) -> Result<Expr, Mistake> {
    let mut parser = Parser::new(text, false)?;
    let expr = parser.expr(Precedence::Lowest)?;
    parser.tokens.require_end()?;
    Ok(expr)
}

/// Parses the `select` setting.
pub fn select(text: &str, in_window: bool) -> Result<Select, Mistake> {
    let mut parser = Parser::new(text, in_window)?;
    let mut fields = Vec::new();
    while fields.is_empty() || parser.tokens.take(",") {
        let start = parser.tokens.position();
        let (name, expr) = parser.field()?;
        if fields.iter().any(|(existing, _)| *existing == name) {
            return parser.error_at(
                start,
                &format!("two fields are named {name}: rename one with AS"),
            );
        }
        fields.push((name, expr));
    }
    parser.tokens.require_end()?;
    let aggregates = parser.aggregates;
    Ok(Select {
        fields,
        aggregates,
        is_bare: false,
    })
}

/// Parses the `payload` setting, whose value is output without a JSON object around it.
pub fn bare(text: &str, in_window: bool) -> Result<Select, Mistake> {
    let mut parser = Parser::new(text, in_window)?;
    let expr = parser.expr(Precedence::Lowest)?;
    parser.tokens.require_end()?;
    Ok(Select {
        fields: vec![(String::new(), expr)],
        aggregates: parser.aggregates,
        is_bare: true,
    })
}

/// Splits a valid condition at its outermost `AND`s.
pub fn conjuncts(text: &str) -> Vec<Fragment> {
    let split = || {
        let mut parser = Parser::new(text, false)?;
        let mut conjuncts = Vec::new();
        while conjuncts.is_empty() || parser.tokens.take("AND") {
            let start = parser.tokens.position();
            let expr = parser.expr(Precedence::And)?;
            let text = parser.tokens.text_since(start);
            conjuncts.push(Fragment { text, expr });
        }
        parser.tokens.require_end().map(|()| conjuncts)
    };
    // An outermost `OR` makes the whole condition one conjunct, which needs brackets beside others.
    let whole = |_| {
        let text = format!("({})", text.trim());
        condition(&text).map(|expr| vec![Fragment { text, expr }])
    };
    split().or_else(whole).unwrap_or_default()
}

/// Finds the conditions of each `CASE` with an `ELSE`, in a valid expression or `select`.
pub fn conditions_before_else(text: &str) -> Vec<Fragment> {
    let Ok(mut parser) = Parser::new(text, false) else {
        return Vec::new();
    };
    while parser.tokens.peek().is_some() {
        if parser.tokens.take("CASE") {
            drop(parser.case(0));
        } else {
            parser.tokens.take_if(|_| Some(()));
        }
    }
    let parse = |text: String| {
        let expr = condition(&text).ok()?;
        Some(Fragment { text, expr })
    };
    parser.before_else.into_iter().filter_map(parse).collect()
}

struct Parser<'a> {
    tokens: Tokens<'a>,
    /// Whether the parser is in the output of a window rule, and outside any aggregate.
    in_window: bool,
    aggregates: Vec<(Aggregate, Expr)>,
    /// The text of each condition in a `CASE` whose `ELSE` has a value.
    before_else: Vec<String>,
    depth: usize,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, in_window: bool) -> Result<Self, Mistake> {
        Ok(Parser {
            tokens: Tokens::new(text)?,
            in_window,
            aggregates: Vec::new(),
            before_else: Vec::new(),
            depth: 0,
        })
    }

    fn error_at<T>(&self, start: usize, what: &str) -> Result<T, Mistake> {
        Err(self.tokens.mistake(start, what))
    }

    fn unsupported<T>(&self, start: usize) -> Result<T, Mistake> {
        let sql = self.tokens.text_since(start);
        self.error_at(start, &format!("rules do not support this: {sql}"))
    }

    /// Parses one field of `select`, and returns its name and expression.
    fn field(&mut self) -> Result<(String, Expr), Mistake> {
        let start = self.tokens.position();
        if self.tokens.take_any(&["*", "payload . *"]) {
            return self.error_at(
                start,
                "name the fields, or leave select out for the whole message",
            );
        }
        let first_word = self.tokens.take_name().map(|it| it.to_lowercase());
        self.tokens.seek(start);
        let expr = self.expr(Precedence::Lowest)?;
        let has_alias = self.tokens.take("AS")
            || match self.tokens.peek().map(|it| (&it.kind, it.text)) {
                Some((Kind::Word, word)) => !is_reserved(word),
                Some((Kind::QuotedName(_) | Kind::Text(_), _)) => true,
                Some((_, ",")) | None => false,
                Some(_) => return Err(self.tokens.expected("an operator or the end")),
            };
        let name = match &expr {
            _ if has_alias => {
                let alias = self.tokens.take_name();
                Some(alias.ok_or_else(|| self.tokens.expected("a name"))?)
            }
            Expr::Column(_) => first_word,
            Expr::Latest(_, parts) if let Some(Part::Name(name)) = parts.last() => {
                Some(name.clone())
            }
            Expr::Field(path, _) => match path.parts.last() {
                Some(Part::Name(name)) => Some(name.clone()),
                Some(Part::Index(_)) => None,
                None => first_word,
            },
            _ => None,
        };
        let Some(name) = name else {
            let sql = self.tokens.text_since(start);
            return self.error_at(start, &format!("give it a name, as in {sql} AS value"));
        };
        Ok((name, expr))
    }

    /// Parses an operand and all following operators that bind more tightly than `outer`.
    fn expr(&mut self, outer: Precedence) -> Result<Expr, Mistake> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Mistake("is nested too deeply: simplify it".into()));
        }
        let start = self.tokens.position();
        let mut expr = self.operand()?;
        loop {
            let before = self.tokens.position();
            expr = self.operator(start, expr, outer)?;
            if self.tokens.position() == before {
                break;
            }
            if height(&expr) > OPERATORS_IN_A_ROW_MAX {
                return Err(Mistake(
                    "has too many operators in a row: use IN (…)".into(),
                ));
            }
        }
        self.depth -= 1;
        Ok(expr)
    }

    /// Applies the next operator, if there is one that binds more tightly than `outer`.
    fn operator(&mut self, start: usize, left: Expr, outer: Precedence) -> Result<Expr, Mistake> {
        let before = self.tokens.position();
        let binary = BINARY
            .iter()
            .find(|it| it.1 > outer && self.tokens.take(it.0));
        if let Some(&(sign, precedence, function)) = binary {
            let is_word = self.tokens.peek().is_some_and(|it| it.kind == Kind::Word);
            let right = self.expr(precedence)?;
            if is_word
                && matches!(
                    (sign, &right),
                    ("=" | "==" | "<>" | "!=", Expr::Literal(Value::Null))
                )
            {
                let left = self.tokens.text(start, before);
                let not = if sign.starts_with('=') { "" } else { "NOT " };
                return self.error_at(
                    start,
                    &format!("this is never true: write {left} IS {not}NULL"),
                );
            }
            return Ok(Expr::Call(function, vec![left, right]));
        }
        if self.tokens.take("::") {
            return Ok(Expr::Call(self.data_type()?, vec![left]));
        }
        if Precedence::Is > outer && self.tokens.take_any(&["IS NOT NULL", "NOT NULL"]) {
            return Ok(not(Expr::Call(Function::IsNull, vec![left])));
        }
        if Precedence::Is > outer && self.tokens.take("IS") {
            self.tokens.require("NULL")?;
            return Ok(Expr::Call(Function::IsNull, vec![left]));
        }
        let is_negated = self.tokens.take("NOT");
        let test = if Precedence::Like > outer && self.tokens.take("LIKE") {
            // A pattern from a message could make a match take very long.
            let pattern @ Expr::Literal(_) = self.expr(Precedence::Like)? else {
                return self.unsupported(start);
            };
            Expr::Call(Function::Like, vec![left, pattern])
        } else if Precedence::Comparison > outer && self.tokens.take("BETWEEN") {
            let low = self.expr(Precedence::And)?;
            self.tokens.require("AND")?;
            let high = self.expr(Precedence::Comparison)?;
            Expr::Call(Function::Between, vec![left, low, high])
        } else if Precedence::Comparison > outer && self.tokens.take("IN") {
            self.tokens.require("(")?;
            Expr::Call(Function::In, self.list(vec![left])?)
        } else {
            self.tokens.seek(before);
            return Ok(left);
        };
        Ok(if is_negated { not(test) } else { test })
    }

    /// Appends comma-separated expressions to `all`, and consumes the closing bracket.
    fn list(&mut self, mut all: Vec<Expr>) -> Result<Vec<Expr>, Mistake> {
        loop {
            all.push(self.expr(Precedence::Lowest)?);
            if !self.tokens.take(",") {
                return self.tokens.require(")").map(|()| all);
            }
        }
    }

    fn operand(&mut self) -> Result<Expr, Mistake> {
        let start = self.tokens.position();
        if let Some(&(_, precedence, function)) = UNARY.iter().find(|it| self.tokens.take(it.0)) {
            return Ok(Expr::Call(function, vec![self.expr(precedence)?]));
        }
        if let Some(value) = self.tokens.take_if(literal) {
            return Ok(Expr::Literal(value));
        }
        if self.tokens.take("(") {
            let inner = self.expr(Precedence::Lowest)?;
            return self.tokens.require(")").map(|()| inner);
        }
        if self.tokens.take("CASE") {
            return self.case(start);
        }
        if self
            .tokens
            .take_any(&["CAST (", "TRY_CAST (", "SAFE_CAST ("])
        {
            let inner = self.expr(Precedence::Lowest)?;
            self.tokens.require("AS")?;
            let cast = Expr::Call(self.data_type()?, vec![inner]);
            return self.tokens.require(")").map(|()| cast);
        }
        if self.tokens.take_any(&["SELECT", "DISTINCT"]) {
            return self.unsupported(start);
        }
        match self.tokens.take_name() {
            Some(name) if self.tokens.take("(") => self.function(start, &name.to_lowercase()),
            Some(name) => self.column(start, &name),
            None => Err(self.tokens.expected("an expression")),
        }
    }

    /// Reads the name of a type, and returns the function that casts to it.
    fn data_type(&mut self) -> Result<Function, Mistake> {
        if self.tokens.take_any(&["TEXT", "VARCHAR", "STRING"]) {
            return Ok(Function::ToText);
        }
        if !self
            .tokens
            .take_any(&["REAL", "FLOAT", "DOUBLE PRECISION", "DOUBLE"])
        {
            return Err(self.tokens.expected("REAL or TEXT"));
        }
        // There is one kind of number, so a precision changes nothing.
        if self.tokens.take("(") {
            self.list(Vec::new())?;
        }
        Ok(Function::ToNumber)
    }

    fn case(&mut self, start: usize) -> Result<Expr, Mistake> {
        let mut parts = Vec::new();
        let mut conditions = Vec::new();
        while self.tokens.take("WHEN") {
            let condition_start = self.tokens.position();
            parts.push(self.expr(Precedence::Lowest)?);
            conditions.push(self.tokens.text_since(condition_start));
            self.tokens.require("THEN")?;
            parts.push(self.expr(Precedence::Lowest)?);
        }
        if parts.is_empty() {
            return self.error_at(start, "write CASE WHEN a = b THEN … END");
        }
        parts.push(match self.tokens.take("ELSE") {
            true => self.expr(Precedence::Lowest)?,
            false => Expr::Literal(Value::Null),
        });
        self.tokens.require("END")?;
        if !matches!(parts.last(), Some(Expr::Literal(Value::Null))) {
            self.before_else.append(&mut conditions);
        }
        Ok(Expr::Call(Function::Case, parts))
    }

    /// Parses the names and indices that follow the first word of a path.
    fn parts(&mut self) -> Result<Vec<Part>, Mistake> {
        let mut parts = Vec::new();
        loop {
            if self.tokens.take(".") {
                let name = self.tokens.take_name().map(Part::Name);
                parts.push(name.ok_or_else(|| self.tokens.expected("a name"))?);
            } else if self.tokens.take("[") {
                let part = self.tokens.take_if(|token| match &token.kind {
                    Kind::Text(name) => Some(Part::Name(name.clone())),
                    _ => token.text.parse().ok().map(Part::Index),
                });
                parts.push(part.ok_or_else(|| self.tokens.expected("an index or a 'name'"))?);
                self.tokens.require("]")?;
            } else {
                return Ok(parts);
            }
        }
    }

    fn column(&mut self, start: usize, first: &str) -> Result<Expr, Mistake> {
        let parts = self.parts()?;
        let sql = self.tokens.text_since(start);
        let expr = match (&*first.to_lowercase(), &parts[..], self.in_window) {
            ("topic", [], _) => Expr::Column(Column::Topic),
            ("key", [], _) => Expr::Column(Column::Key),
            ("site", [], _) => Expr::Column(Column::Site),
            ("client", [], false) => Expr::Column(Column::Client),
            ("silent", [], false) => Expr::Column(Column::Silent),
            ("timestamp", [], false) => Expr::Column(Column::Timestamp),
            ("window_start", [], true) => Expr::Column(Column::WindowStart),
            ("window_end", [], true) => Expr::Column(Column::WindowEnd),
            (root @ ("payload" | "item"), _, false) => {
                let starts_at_item = root == "item";
                Expr::Field(
                    Path {
                        starts_at_item,
                        parts,
                    },
                    0,
                )
            }
            ("payload" | "item" | "client" | "timestamp", _, true) => {
                let remedy = format!("write avg({sql}) or the like");
                return self.error_at(start, &format!("a window has many messages: {remedy}"));
            }
            ("window_start" | "window_end", [], false) => {
                let why = format!("only the select of a rule with window_s has {sql}");
                return self.error_at(start, &why);
            }
            _ => {
                let remedy = format!("write payload.{sql} for a field, or '{first}' for a text");
                return self.error_at(start, &format!("{sql} is unknown: {remedy}"));
            }
        };
        Ok(expr)
    }

    /// Parses a function call whose opening bracket has already been consumed.
    fn function(&mut self, start: usize, name: &str) -> Result<Expr, Mistake> {
        let is_known = FUNCTIONS.split(", ").any(|it| it == name);
        let aggregate = aggregate_named(name);
        // An unknown function may be a misspelt aggregate. Parse its arguments like those of an
        // aggregate, so that the error is about the function's name.
        let was_in_window = self.in_window;
        self.in_window &= is_known && aggregate.is_none();
        let mut arguments = if name == "count" && self.tokens.take("* )") {
            vec![Expr::Literal(Value::Bool(true))]
        } else if self.tokens.take(")") {
            Vec::new()
        } else {
            self.list(Vec::new())?
        };
        self.in_window = was_in_window;
        if let (Some(kind), 1) = (aggregate, arguments.len()) {
            return self.aggregate(start, kind, arguments.remove(0));
        }
        let function = match (name, &arguments[..]) {
            ("abs", [_]) => Function::Arithmetic(|number, _| number.abs()),
            ("round", [_] | [_, _]) => Function::Arithmetic(round),
            ("coalesce", [_, ..]) => Function::Coalesce,
            ("lower", [_]) => Function::Lower,
            ("upper", [_]) => Function::Upper,
            ("length", [_]) => Function::Length,
            ("split_part", [_, _, _]) => Function::SplitPart,
            ("topic_level", [Expr::Literal(Value::Number(0.0))]) => {
                return self.error_at(start, "there is no level 0: write 1 for the first level");
            }
            ("topic_level", [_]) => {
                let slash = Expr::Literal(Value::Text(Cow::Borrowed("/")));
                arguments = vec![Expr::Column(Column::Topic), slash, arguments.remove(0)];
                Function::SplitPart
            }
            ("bit", [_, _]) => Function::Bit,
            ("replace", [_, _, _]) => Function::Replace,
            ("hour", [_]) => return Ok(in_local_time(Function::Hour, arguments)),
            ("weekday", [_]) => return Ok(in_local_time(Function::Weekday, arguments)),
            ("latest", [_] | [_, _]) => return self.latest(start, arguments),
            _ => {
                let what = format!("there is no {name} with {} arguments", arguments.len());
                return self.error_at(start, &format!("{what}; the functions are {FUNCTIONS}"));
            }
        };
        Ok(Expr::Call(function, arguments))
    }

    /// Checks the arguments of `latest`, and parses the path that follows them.
    fn latest(&mut self, start: usize, arguments: Vec<Expr>) -> Result<Expr, Mistake> {
        let sql = self.tokens.text_since(start);
        if self.in_window {
            let remedy = format!("write last({sql}) or the like");
            return self.error_at(start, &format!("a window has many messages: {remedy}"));
        }
        let mut topic = arguments[0].clone();
        Binder::new("site", &TimeZone::UTC).bind(&mut topic);
        if !Affixes::of(&topic).is_anchored() {
            let needed =
                "needs a topic that begins with a fixed level, without +, # or a leading $";
            let example = "latest('zone/' || topic_level(2) || '/setpoint')";
            return self.error_at(start, &format!("{sql} {needed}, as in {example}"));
        }
        Ok(Expr::Latest(arguments, self.parts()?))
    }

    fn aggregate(&mut self, start: usize, kind: Aggregate, input: Expr) -> Result<Expr, Mistake> {
        if !self.in_window {
            let sql = self.tokens.text_since(start);
            let context = "in the select of a rule with window_s, and not in another aggregate";
            return self.error_at(start, &format!("{sql} can only stand {context}"));
        }
        let argument = match kind {
            Aggregate::Count | Aggregate::First | Aggregate::Last => input,
            _ => Expr::Call(AS_NUMBER, vec![input]),
        };
        self.aggregates.push((kind, argument));
        Ok(Expr::Aggregate(self.aggregates.len() - 1))
    }
}

fn is_reserved(word: &str) -> bool {
    RESERVED.split(' ').any(|it| it.eq_ignore_ascii_case(word))
}

fn aggregate_named(name: &str) -> Option<Aggregate> {
    Some(match name {
        "count" => Aggregate::Count,
        "sum" => Aggregate::Sum,
        "avg" => Aggregate::Avg,
        "min" => Aggregate::Min,
        "max" => Aggregate::Max,
        "first" => Aggregate::First,
        "last" => Aggregate::Last,
        "increase" => Aggregate::Increase,
        _ => return None,
    })
}

fn in_local_time(function: Function, mut arguments: Vec<Expr>) -> Expr {
    arguments.push(Expr::Zone(TimeZone::UTC));
    Expr::Call(function, arguments)
}

fn not(expr: Expr) -> Expr {
    Expr::Call(Function::Not, vec![expr])
}

fn height(expr: &Expr) -> usize {
    let heights = expr.arguments().iter().map(|it| 1 + height(it));
    heights.max().unwrap_or(0)
}

fn round(number: f64, digits: f64) -> f64 {
    let scale = 10_f64.powi(digits.clamp(0.0, 15.0) as i32);
    (number * scale).round() / scale
}

fn literal(token: &Token) -> Option<Value<'static>> {
    Some(match &token.kind {
        Kind::Number(number) => Some(*number).into(),
        Kind::Hexadecimal(digits) => {
            let number = Value::Number(u64::from_str_radix(digits, 16).ok()? as f64);
            Some(number).filter(Value::is_exact)?
        }
        Kind::Text(text) => Value::Text(Cow::Owned(text.clone())),
        _ => match &*token.text.to_ascii_uppercase() {
            "TRUE" => Value::Bool(true),
            "FALSE" => Value::Bool(false),
            "NULL" => Value::Null,
            _ => return None,
        },
    })
}
