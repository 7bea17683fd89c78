//! Turns SQL into expressions. `sqlparser` only parses; whatever is not named here is refused.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::iter::once;

use sqlparser::ast::{self, BinaryOperator as Op, Expr as Sql, Spanned, UnaryOperator};
use sqlparser::dialect::GenericDialect;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Token};

use super::path::Part;
use super::{Aggregate, Column, Expr, Function, Mistake, Path, Select, Value};

/// Together these bound the stack that an expression needs.
const TEXT_BYTES_MAX: usize = 4096;
const DEPTH_MAX: usize = 24;
const OPERATORS_IN_A_ROW_MAX: usize = 100;

const FUNCTIONS: &str = "abs, round, coalesce, lower, upper, length, split_part, topic_level, \
                         bit, count, sum, avg, min, max, first and last";

const ODD_NAME: &str =
    "; a name with a dash or a leading digit needs double quotes, as in payload.\"DS18B20-1\"";

/// Reads one expression about a message, such as the key `where`.
pub fn condition(text: &str) -> Result<Expr, Mistake> {
    Translator::default().expr(&parse(text, Parser::parse_expr)?)
}

/// Reads the key `select`.
pub fn select(text: &str, is_of_window: bool) -> Result<Select, Mistake> {
    let items = parse(text, |parser| {
        parser.parse_comma_separated(Parser::parse_select_item)
    })?;
    let (mut translator, mut fields) = (Translator::default(), Vec::new());
    translator.is_of_window = is_of_window;
    for item in &items {
        let (sql, alias) = match item {
            ast::SelectItem::UnnamedExpr(sql) => (sql, None),
            ast::SelectItem::ExprWithAlias { expr, alias } => (expr, Some(alias.value.clone())),
            _ => {
                return wrong(
                    item,
                    "name the fields, or leave select out for the whole message",
                );
            }
        };
        let expr = translator.expr(sql)?;
        let Some(name) = alias.or_else(|| own_name(sql, &expr)) else {
            return wrong(sql, format!("give it a name, as in {sql} AS value"));
        };
        if fields.iter().any(|(known, _)| *known == name) {
            return wrong(
                sql,
                format!("two fields are named {name}: rename one with AS"),
            );
        }
        fields.push((name, expr));
    }
    let aggregates = translator.aggregates;
    Ok(Select { fields, aggregates })
}

fn own_name(sql: &Sql, expr: &Expr) -> Option<String> {
    match (sql, expr) {
        (Sql::Identifier(name), _) => Some(name.value.to_lowercase()),
        (_, Expr::Field(path, _)) => match path.parts.last()? {
            Part::Name(name) => Some(name.clone()),
            Part::Index(_) => None,
        },
        _ => None,
    }
}

fn parse<T>(
    text: &str,
    whole: impl FnOnce(&mut Parser<'static>) -> Result<T, ParserError>,
) -> Result<T, Mistake> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Mistake(format!(
            "may have {TEXT_BYTES_MAX} bytes, and has {}",
            text.len()
        )));
    }
    let parser = Parser::new(&GenericDialect).with_recursion_limit(DEPTH_MAX);
    let parsed = parser.try_with_sql(text).and_then(|mut parser| {
        let parsed = whole(&mut parser)?;
        match parser.peek_token() {
            next if next.token == Token::EOF => Ok(parsed),
            next => parser.expected("an operator or the end", next),
        }
    });
    parsed.map_err(|error| match error {
        ParserError::TokenizerError(said) | ParserError::ParserError(said) => {
            of_parser(&said, text)
        }
        ParserError::RecursionLimitExceeded => Mistake("is nested too deeply: simplify it".into()),
    })
}

/// The parser ends its message with the place, unless that is the end of the text.
fn of_parser(said: &str, text: &str) -> Mistake {
    let placed = said.rsplit_once(" at Line: ").and_then(|(what, place)| {
        let (line, column) = place.split_once(", Column: ")?;
        Some((
            what,
            Location::new(line.parse().ok()?, column.parse().ok()?),
        ))
    });
    let last = text.lines().last().unwrap_or_default().chars().count();
    let end = Location::new(text.lines().count() as u64, last as u64 + 1);
    let (what, place) = placed.unwrap_or((said, end));
    let what = what
        .replace("Expected:", "expected")
        .replace("found: EOF", "found the end");
    // The parser has read a dot that belongs to a path as that of a number.
    let is_odd_name = (text.as_bytes().windows(2)).any(|two| match two {
        [b'.', next] => next.is_ascii_digit() && what.contains("found: ."),
        [before, b'.'] => before.is_ascii_digit() && text.contains('-'),
        _ => false,
    });
    let hint = if is_odd_name { ODD_NAME } else { "" };
    at(place, &(what.replace("found:", "found") + hint))
}

fn at(place: Location, what: &str) -> Mistake {
    let line = Some(place.line).filter(|line| *line > 1);
    let line = line.map_or(String::new(), |line| format!("its line {line}, "));
    Mistake(format!(
        "has a mistake at {line}column {}: {what}",
        place.column.max(1)
    ))
}

fn wrong<T>(node: &impl Spanned, what: impl AsRef<str>) -> Result<T, Mistake> {
    Err(at(node.span().start, what.as_ref()))
}

fn unsupported<T>(sql: &Sql) -> Result<T, Mistake> {
    wrong(sql, format!("rules do not support this: {sql}"))
}

fn not_if(is_negated: bool, expr: Expr) -> Expr {
    match is_negated {
        true => Expr::Call(Function::Not, vec![expr]),
        false => expr,
    }
}

#[derive(Default)]
struct Translator {
    /// It reads the fields of a window, outside of any aggregate.
    is_of_window: bool,
    aggregates: Vec<(Aggregate, Expr)>,
    depth: usize,
}

impl Translator {
    fn expr(&mut self, sql: &Sql) -> Result<Expr, Mistake> {
        self.depth += 1;
        if self.depth > OPERATORS_IN_A_ROW_MAX {
            return Err(Mistake(
                "has too many operators in a row: use IN (…)".into(),
            ));
        }
        let expr = match sql {
            Sql::Nested(inner) => self.expr(inner),
            Sql::Value(literal) => literal_of(&literal.value).map_or_else(|| unsupported(sql), Ok),
            Sql::Identifier(_) | Sql::CompoundIdentifier(_) | Sql::CompoundFieldAccess { .. } => {
                self.column(sql)
            }
            Sql::Function(function) => self.function(sql, function),
            Sql::Case { .. } => self.case(sql),
            _ => self.operator(sql),
        };
        self.depth -= 1;
        expr
    }

    fn call<'s>(
        &mut self,
        function: Function,
        arguments: impl IntoIterator<Item = &'s Sql>,
    ) -> Result<Expr, Mistake> {
        let arguments = arguments.into_iter().map(|it| self.expr(it));
        Ok(Expr::Call(function, arguments.collect::<Result<_, _>>()?))
    }

    fn operator(&mut self, sql: &Sql) -> Result<Expr, Mistake> {
        if let Sql::BinaryOp {
            left,
            op: op @ (Op::Eq | Op::NotEq),
            right,
        } = sql
            && matches!(&**right, Sql::Value(it) if it.value == ast::Value::Null)
        {
            let not = if *op == Op::Eq { "" } else { "NOT " };
            return wrong(
                sql,
                format!("this is never true: write {left} IS {not}NULL"),
            );
        }
        let Some((function, operands, is_negated)) = operator_of(sql) else {
            return unsupported(sql);
        };
        Ok(not_if(is_negated, self.call(function, operands)?))
    }

    fn case(&mut self, sql: &Sql) -> Result<Expr, Mistake> {
        let Sql::Case {
            operand: None,
            conditions,
            else_result,
            ..
        } = sql
        else {
            return wrong(sql, "write CASE WHEN a = b THEN … END");
        };
        let null = Sql::value(ast::Value::Null);
        let cases = conditions.iter().flat_map(|it| [&it.condition, &it.result]);
        self.call(
            Function::Case,
            cases.chain([else_result.as_deref().unwrap_or(&null)]),
        )
    }

    fn column(&self, sql: &Sql) -> Result<Expr, Mistake> {
        let mut parts = Vec::new();
        collect_parts(sql, &mut parts).map_or_else(|| unsupported(sql), Ok)?;
        let Some((Part::Name(first), rest)) = parts.split_first() else {
            return unsupported(sql);
        };
        let expr = match (first.to_lowercase().as_str(), rest, self.is_of_window) {
            ("topic", [], _) => Expr::Column(Column::Topic),
            ("key", [], _) => Expr::Column(Column::Key),
            ("client", [], false) => Expr::Column(Column::Client),
            ("timestamp", [], false) => Expr::Column(Column::Timestamp),
            ("window_start", [], true) => Expr::Column(Column::WindowStart),
            ("window_end", [], true) => Expr::Column(Column::WindowEnd),
            (root @ ("payload" | "item"), _, false) => {
                let is_of_item = root == "item";
                let parts = rest.to_vec();
                Expr::Field(Path { is_of_item, parts }, 0)
            }
            ("payload" | "item" | "client" | "timestamp", _, true) => {
                let remedy = format!("write avg({sql}) or the like");
                return wrong(sql, format!("a window has many messages: {remedy}"));
            }
            ("window_start" | "window_end", [], false) => {
                let why = format!("only the select of a rule with window_s has {sql}");
                return wrong(sql, why);
            }
            _ => {
                let remedy = format!("write payload.{sql} for a field, or '{first}' for a text");
                return wrong(sql, format!("{sql} is unknown: {remedy}"));
            }
        };
        Ok(expr)
    }

    fn function(&mut self, sql: &Sql, call: &ast::Function) -> Result<Expr, Mistake> {
        let name = call.name.to_string().to_lowercase();
        let one = Sql::value(ast::Value::Boolean(true));
        let Some(arguments) = arguments_of(call, (name == "count").then_some(&one)) else {
            return unsupported(sql);
        };
        let function = match (name.as_str(), &arguments[..]) {
            ("count", [it]) => return self.aggregate(sql, Aggregate::Count, it),
            ("sum", [it]) => return self.aggregate(sql, Aggregate::Sum, it),
            ("avg", [it]) => return self.aggregate(sql, Aggregate::Avg, it),
            ("min", [it]) => return self.aggregate(sql, Aggregate::Min, it),
            ("max", [it]) => return self.aggregate(sql, Aggregate::Max, it),
            ("first", [it]) => return self.aggregate(sql, Aggregate::First, it),
            ("last", [it]) => return self.aggregate(sql, Aggregate::Last, it),
            ("abs", [_]) => Function::Arithmetic(|number, _| number.abs()),
            ("round", [_] | [_, _]) => Function::Arithmetic(round),
            ("coalesce", [_, ..]) => Function::Coalesce,
            ("lower", [_]) => Function::Lower,
            ("upper", [_]) => Function::Upper,
            ("length", [_]) => Function::Length,
            ("split_part", [_, _, _]) => Function::SplitPart,
            ("topic_level", [level]) => return self.topic_level(level),
            ("bit", [_, _]) => Function::Bit,
            _ => {
                let what = format!("{name} with {} arguments", arguments.len());
                return wrong(
                    sql,
                    format!("there is no {what}; the functions are {FUNCTIONS}"),
                );
            }
        };
        self.call(function, arguments)
    }

    fn topic_level(&mut self, sql: &Sql) -> Result<Expr, Mistake> {
        let level = self.expr(sql)?;
        if matches!(level, Expr::Literal(Value::Number(0.0))) {
            return wrong(sql, "there is no level 0: write 1 for the first level");
        }
        let slash = Expr::Literal(Value::Text(Cow::Borrowed("/")));
        let arguments = vec![Expr::Column(Column::Topic), slash, level];
        Ok(Expr::Call(Function::SplitPart, arguments))
    }

    fn aggregate(&mut self, sql: &Sql, kind: Aggregate, argument: &Sql) -> Result<Expr, Mistake> {
        if !std::mem::take(&mut self.is_of_window) {
            let place = "in the select of a rule with window_s, and not in another aggregate";
            return wrong(sql, format!("{sql} can only stand {place}"));
        }
        let argument = match kind {
            // The call notes a value that is no number as a fault.
            Aggregate::Sum | Aggregate::Avg | Aggregate::Min | Aggregate::Max => {
                self.call(Function::Arithmetic(|number, _| number), vec![argument])?
            }
            _ => self.expr(argument)?,
        };
        self.is_of_window = true;
        self.aggregates.push((kind, argument));
        Ok(Expr::Aggregate(self.aggregates.len() - 1))
    }
}

fn round(number: f64, digits: f64) -> f64 {
    let scale = 10_f64.powi(digits.clamp(0.0, 15.0) as i32);
    (number * scale).round() / scale
}

fn literal_of(literal: &ast::Value) -> Option<Expr> {
    Some(Expr::Literal(match literal {
        ast::Value::Number(digits, _) => Some(digits.parse::<f64>().ok()?).into(),
        ast::Value::HexStringLiteral(digits) => {
            let number = Value::Number(u64::from_str_radix(digits, 16).ok()? as f64);
            Some(number).filter(Value::is_exact)?
        }
        ast::Value::SingleQuotedString(text) => Value::Text(Cow::Owned(text.clone())),
        ast::Value::Boolean(truth) => Value::Bool(*truth),
        ast::Value::Null => Value::Null,
        _ => return None,
    }))
}

/// The function of an operator, its operands, and whether its result is negated.
fn operator_of(sql: &Sql) -> Option<(Function, Vec<&Sql>, bool)> {
    Some(match sql {
        Sql::BinaryOp { left, op, right } => (binary(op)?, vec![left, right], false),
        Sql::UnaryOp { op, expr } => (unary(op)?, vec![expr], false),
        Sql::IsNull(expr) => (Function::IsNull, vec![expr], false),
        Sql::IsNotNull(expr) => (Function::IsNull, vec![expr], true),
        Sql::Between {
            expr,
            negated,
            low,
            high,
        } => (Function::Between, vec![expr, low, high], *negated),
        Sql::In {
            expr,
            target: ast::InTarget::List(list),
            negated,
            global: false,
        } => (Function::In, once(&**expr).chain(list).collect(), *negated),
        // A pattern from a message could make a match take very long.
        Sql::Like {
            negated,
            any: false,
            expr,
            pattern,
            escape_char: None,
        } if matches!(**pattern, Sql::Value(_)) => (Function::Like, vec![expr, pattern], *negated),
        Sql::Cast {
            expr, data_type, ..
        } => (cast(data_type)?, vec![expr], false),
        _ => return None,
    })
}

fn cast(kind: &ast::DataType) -> Option<Function> {
    use ast::DataType::{self, Double, DoublePrecision, Float, Real, Text, Varchar};
    match kind {
        Real | Double(_) | DoublePrecision | Float(_) => Some(Function::ToNumber),
        Text | Varchar(None) | DataType::String(None) => Some(Function::ToText),
        _ => None,
    }
}

fn unary(operator: &UnaryOperator) -> Option<Function> {
    Some(match operator {
        UnaryOperator::Not => Function::Not,
        UnaryOperator::Minus => Function::Arithmetic(|number, _| -number),
        UnaryOperator::Plus => Function::Arithmetic(|number, _| number),
        _ => return None,
    })
}

fn binary(operator: &Op) -> Option<Function> {
    Some(match operator {
        Op::And => Function::And,
        Op::Or => Function::Or,
        Op::Eq => Function::Compare(Ordering::is_eq),
        Op::NotEq => Function::Compare(Ordering::is_ne),
        Op::Lt => Function::Compare(Ordering::is_lt),
        Op::LtEq => Function::Compare(Ordering::is_le),
        Op::Gt => Function::Compare(Ordering::is_gt),
        Op::GtEq => Function::Compare(Ordering::is_ge),
        Op::Plus => Function::Arithmetic(|left, right| left + right),
        Op::Minus => Function::Arithmetic(|left, right| left - right),
        Op::Multiply => Function::Arithmetic(|left, right| left * right),
        Op::Divide => Function::Arithmetic(|left, right| left / right),
        Op::Modulo => Function::Arithmetic(|left, right| left % right),
        Op::BitwiseAnd => Function::BitAnd,
        Op::StringConcat => Function::Concat,
        _ => return None,
    })
}

/// The arguments of a call without any clause. `star` stands for `*`, where that is allowed.
fn arguments_of<'s>(call: &'s ast::Function, star: Option<&'s Sql>) -> Option<Vec<&'s Sql>> {
    let ast::FunctionArguments::List(list) = &call.args else {
        return None;
    };
    let has_clause = call.filter.is_some() || call.over.is_some() || call.null_treatment.is_some();
    let is_plain = list.duplicate_treatment.is_none() && list.clauses.is_empty();
    let argument = |argument: &'s ast::FunctionArg| match argument {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(sql)) => Some(sql),
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Wildcard) => star,
        _ => None,
    };
    (is_plain && !has_clause && call.within_group.is_empty()).then_some(())?;
    list.args.iter().map(argument).collect()
}

/// Adds the names and indices of a column or a field. None if it is anything else.
fn collect_parts(sql: &Sql, parts: &mut Vec<Part>) -> Option<()> {
    let name = |name: &ast::Ident| Part::Name(name.value.clone());
    match sql {
        Sql::Identifier(one) => parts.push(name(one)),
        Sql::CompoundIdentifier(names) => parts.extend(names.iter().map(name)),
        Sql::CompoundFieldAccess { root, access_chain } => {
            collect_parts(root, parts)?;
            for access in access_chain {
                match access {
                    ast::AccessExpr::Dot(field) => collect_parts(field, parts)?,
                    ast::AccessExpr::Subscript(ast::Subscript::Index {
                        index: Sql::Value(it),
                    }) => {
                        parts.push(match &it.value {
                            ast::Value::SingleQuotedString(name) => Part::Name(name.clone()),
                            other => Part::Index(other.to_string().parse().ok()?),
                        });
                    }
                    ast::AccessExpr::Subscript(_) => return None,
                }
            }
        }
        _ => return None,
    }
    Some(())
}
