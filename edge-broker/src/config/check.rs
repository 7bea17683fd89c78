//! Parses the TOML of a configuration, validates each value and fills in the defaults.
//!
//! This module does no I/O. `schema` defines the keys, and `Config` converts the values to typed
//! settings.

mod repeats;
mod slips;

use std::collections::BTreeMap;
use std::fmt;

use base::escape;
use host::nearest::nearest;
use serde::{Deserialize, Serialize};
use settings::{Key, Kind};
use toml::de::{DeTable, DeValue, Deserializer, ValueDeserializer};
use toml::{Spanned, Table, Value};

use self::repeats::{Invalid, Repeat};
pub use self::slips::{decode, invisible_in_password};
use super::schema::{self, SECTIONS, Schema, Section, UPLINK, UPLINKS, key_named, keys_in};

/// An error in the configuration, with its location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// The location: `path:line`, an environment variable, a flag, or just the path of the file.
    pub place: String,
    /// The line number, or 0 if there is none. Problems are reported in line order.
    #[serde(skip)]
    pub line: usize,
    /// The dotted key, or an empty string if the text is not valid TOML.
    pub key: String,
    /// A key of another section that it conflicts with.
    #[serde(skip)]
    pub conflicts_with: Option<String>,
    /// It stops only its rule, and does not prevent a start.
    #[serde(skip)]
    pub is_tolerated: bool,
    /// A description of the error.
    pub message: String,
    /// The key that was probably meant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nearest: Option<String>,
    /// The allowed values, or a hint on how to fix the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed: Option<String>,
}

impl Problem {
    /// Creates a problem at a line of a file. Line 0 stands for the whole file.
    pub fn at(file: &str, line: usize, key: &str, message: String) -> Problem {
        Problem {
            place: match line {
                0 => file.to_owned(),
                _ => format!("{file}:{line}"),
            },
            line,
            key: key.to_owned(),
            message,
            conflicts_with: None,
            is_tolerated: false,
            nearest: None,
            allowed: None,
        }
    }

    /// Names the key of another section that it conflicts with.
    pub fn against(mut self, key: &str) -> Problem {
        self.conflicts_with = Some(key.to_owned());
        self
    }

    /// Whether the problem is about the command line.
    pub fn is_about_flag(&self) -> bool {
        self.place.starts_with("--")
    }

    /// Whether `other`, a conflict between keys, may only be a consequence of this problem. An
    /// invalid value is replaced by its default, which can then conflict with related keys.
    pub fn hides(&self, other: &Problem) -> bool {
        let section = |key: &str| key.split(['.', '[']).next().unwrap_or_default().to_owned();
        let (here, there) = (section(&self.key), section(&other.key));
        // The division of memory depends on keys in `[storage]`.
        here.is_empty() || here == there || (here == "storage" && there == "memory")
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", escape(&self.place), escape(&self.message))?;
        if let Some(nearest) = &self.nearest {
            write!(out, "\n  did you mean {nearest}?")?;
        }
        if let Some(allowed) = &self.allowed {
            write!(out, "\n  {allowed}")?;
        }
        Ok(())
    }
}

/// The result of parsing and validating a configuration text.
#[derive(Debug)]
pub struct Checked {
    /// The value of every key, with the defaults filled in.
    pub values: Table,
    /// Lines of the keys that were given: `storage.dir` → 3, `route[0].filter` → 17.
    pub lines: BTreeMap<String, usize>,
    /// All errors that were found.
    pub problems: Vec<Problem>,
}

/// Parses and validates `text`. `location` is the file name to use in problems.
#[cfg(test)]
pub fn check(text: &str, location: &str) -> Checked {
    check_with(text, location, None)
}

/// Parses and validates `text`. `location` is the file name to use in problems. `server` names a
/// server key that the first uplink may omit, because an environment variable sets it.
pub fn check_with(text: &str, location: &str, server: Option<&'static str>) -> Checked {
    let mut reader = Reader {
        text,
        location,
        server,
        schema: SECTIONS,
        lines: BTreeMap::new(),
        problems: Vec::new(),
    };
    let mut given = Table::new();
    match repeats::parse(text) {
        Ok(document) => reader.table("", "", document.get_ref(), &mut given),
        Err(Invalid::Syntax(error)) => reader.syntax_error(&error),
        Err(Invalid::Repeat(repeat)) => reader.repeat(&repeat),
    }
    Checked {
        values: with_defaults(SECTIONS, given),
        lines: reader.lines,
        problems: reader.problems,
    }
}

/// Parses `text` without validating its keys. Returns `None` if its syntax is wrong.
pub fn unchecked(text: &str) -> Option<Table> {
    Table::deserialize(Deserializer::from(repeats::parse(text).ok()?)).ok()
}

/// Fills in the missing keys of an uplink with the defaults for its kind.
pub fn fill_uplink(uplink: &mut Table) {
    let Some(schema) = schema::of_uplink(|key| uplink.contains_key(key)) else {
        return;
    };
    let root = Table::from_iter([(UPLINK.to_owned(), std::mem::take(uplink).into())]);
    if let Some(Value::Table(filled)) = with_defaults(schema, root).remove(UPLINK) {
        *uplink = filled;
    }
}

/// Adds the default of every key that is missing.
pub fn with_defaults(schema: Schema, mut given: Table) -> Table {
    for section in schema {
        let Some(table) = descend(&mut given, section.name, section.repeated) else {
            continue;
        };
        match table {
            Value::Array(items) => {
                if items.is_empty() && !section.optional {
                    items.push(Value::Table(Table::new()));
                }
                let items = items.iter_mut().filter_map(Value::as_table_mut);
                items.for_each(|item| section.fill(item));
            }
            Value::Table(table) => section.fill(table),
            _ => {}
        }
    }
    given
}

/// Returns the section with the dotted `name`, creating it if it is missing.
fn descend<'t>(root: &'t mut Table, name: &str, repeated: bool) -> Option<&'t mut Value> {
    let (table, last) = match name.rsplit_once('.') {
        Some((parents, last)) => (descend(root, parents, false)?.as_table_mut()?, last),
        None => (root, name),
    };
    let empty = if repeated {
        Value::Array(Vec::new())
    } else {
        Value::Table(Table::new())
    };
    Some(table.entry(last).or_insert(empty))
}

/// Walks a TOML document, validating it against the schema.
struct Reader<'a> {
    text: &'a str,
    location: &'a str,
    /// The server key, such as `kafka`, that an environment variable sets for the next uplink.
    server: Option<&'static str>,
    /// The sections that are valid in the part of the document being read.
    schema: Schema,
    lines: BTreeMap<String, usize>,
    problems: Vec<Problem>,
}

impl Reader<'_> {
    /// Reads one table. `name` is the name of its section, such as `route`, and `path` also
    /// includes list indices, as in `route[0]`.
    fn table(&mut self, name: &str, path: &str, table: &DeTable<'_>, into: &mut Table) {
        for (key, value) in table {
            let line = self.line(key.span().start);
            let full_name = join(name, key.get_ref());
            let full_path = join(path, key.get_ref());
            self.lines.insert(full_path.clone(), line);
            let section = self.schema.iter().find(|it| it.name == full_name);
            let known_key = keys_in(self.schema, name).find(|it| it.name == key.get_ref());
            if let Some(schema) = known_key {
                self.value(schema, &full_path, line, value, into);
            } else if full_name == UPLINK {
                self.uplinks(line, value.get_ref(), into);
            } else if let Some(section) = section {
                self.section(section, &full_path, line, value.get_ref(), into);
            } else {
                self.unknown(name, &full_path, key.get_ref(), line, value.get_ref());
            }
        }
    }

    fn uplinks(&mut self, line: usize, value: &DeValue<'_>, into: &mut Table) {
        let Some(items) = value.as_array() else {
            let problem = self.problem(line, UPLINK, "uplink is a list of sections".into());
            return problem.allowed = Some("write it as [[uplink]]".into());
        };
        let uplink = |(position, item)| self.uplink(&format!("{UPLINK}[{position}]"), item);
        let uplinks: Vec<Table> = items.iter().enumerate().map(uplink).collect();
        into.insert(UPLINK.into(), uplinks.into());
    }

    /// Reads one uplink using the schema for its kind. The result is empty if the kind cannot be
    /// determined.
    fn uplink(&mut self, path: &str, item: &Spanned<DeValue<'_>>) -> Table {
        let (line, mut inner) = (self.line(item.span().start), Table::new());
        self.lines.insert(path.to_owned(), line);
        let table = item.get_ref().as_table();
        let has_key = |key: &str| table.is_some_and(|table| table.contains_key(key));
        let has_server = UPLINKS.iter().any(|(key, _)| has_key(key));
        if let Some(server) = self.server.take().filter(|_| !has_server) {
            inner.insert(server.to_owned(), Value::Array(Vec::new()));
        }
        let schema = schema::of_uplink(|key| has_key(key) || inner.contains_key(key));
        if let Some((table, schema)) = table.zip(schema) {
            let outer = std::mem::replace(&mut self.schema, schema);
            self.table(UPLINK, path, table, &mut inner);
            self.schema = outer;
            fill_uplink(&mut inner);
        } else {
            let all = schema::server_keys();
            let message = match Vec::from_iter(all.into_iter().filter(|key| has_key(key))) {
                named if named.len() > 1 => format!("{path} has {}: keep one", named.join(" and ")),
                _ => format!("{path} needs one of {}", all.join(", ")),
            };
            let examples = schema::UPLINK_EXAMPLES;
            self.problem(line, path, message).allowed = Some(format!("write {examples}"));
        }
        inner
    }

    fn section(
        &mut self,
        section: &Section,
        path: &str,
        line: usize,
        value: &DeValue<'_>,
        into: &mut Table,
    ) {
        let last = section
            .name
            .rsplit('.')
            .next()
            .unwrap_or(section.name)
            .to_owned();
        match value {
            DeValue::Table(table) if !section.repeated => {
                let mut inner = Table::new();
                self.table(section.name, path, table, &mut inner);
                into.insert(last, Value::Table(inner));
            }
            DeValue::Array(items) if section.repeated => {
                let mut inner = Vec::new();
                for (position, item) in items.iter().enumerate() {
                    let item_path = format!("{path}[{position}]");
                    inner.push(self.item(section, &item_path, line, item));
                }
                into.insert(last, Value::Array(inner));
            }
            _ => self.wrong_shape(section, path, line),
        }
    }

    fn item(
        &mut self,
        section: &Section,
        path: &str,
        line: usize,
        item: &Spanned<DeValue<'_>>,
    ) -> Value {
        let mut inner = Table::new();
        let header = self.line(item.span().start);
        self.lines.insert(path.to_owned(), header);
        match item.get_ref() {
            DeValue::Table(table) => self.table(section.name, path, table, &mut inner),
            _ => self.wrong_shape(section, path, line),
        }
        Value::Table(inner)
    }

    fn value(
        &mut self,
        key: &Key,
        path: &str,
        line: usize,
        value: &Spanned<DeValue<'_>>,
        into: &mut Table,
    ) {
        let is_list = matches!(key.kind, Kind::Texts | Kind::Addresses) && path.starts_with(UPLINK);
        let plain = plain(value).map(|plain| match plain {
            Value::String(_) if is_list => Value::Array(vec![plain]),
            Value::Table(table) if matches!(key.name, "deadband" | "tags") => {
                super::rules::table_to_list(&table).into()
            }
            _ => schema::without_unit(key, plain),
        });
        let plain = plain.ok_or_else(|| format!("allowed: {}", schema::allowed(key.kind)));
        match plain.and_then(|plain| schema::check(key.kind, &plain).map(|()| plain)) {
            Ok(plain) => drop(into.insert(key.name.to_owned(), plain)),
            Err(allowed) => {
                let shown = self.text.get(value.span()).unwrap_or_default();
                let message = format!("{path} cannot be {}", shorten(shown));
                self.problem(line, path, message).allowed =
                    Some(allowed + hint(path, key.kind, shown));
            }
        }
    }

    fn unknown(&mut self, section: &str, path: &str, key: &str, line: usize, value: &DeValue<'_>) {
        let schema = self.schema;
        let problem = self.problem(line, path, format!("unknown key {path}"));
        if let Some(quoted) = dotted(schema, section, key, value) {
            problem.allowed = Some(format!("a name with dots needs quotes: \"{quoted}\""));
            return;
        }
        let known = names_in(schema, section);
        let near = nearest(key, known.iter().copied()).map(|near| join(section, near));
        problem.nearest = near.or_else(|| in_other_section(key));
        problem.allowed = Some(match section {
            "" => format!("sections: {}", known.join(", ")),
            _ => format!("in [{section}]: {}", known.join(", ")),
        });
    }

    fn wrong_shape(&mut self, section: &Section, path: &str, line: usize) {
        let (name, form) = (section.name, if section.repeated { "[[…]]" } else { "[…]" });
        let header = form.replace('…', name);
        let message = format!("{path} is not a value but a section");
        self.problem(line, path, message).allowed = Some(format!("write it as {header}"));
    }

    fn syntax_error(&mut self, error: &toml::de::Error) {
        let line = self.line(error.span().map_or(0, |span| span.start));
        let message = error.message().replace('\n', ", ");
        let remedy = self.text.lines().nth(line - 1).and_then(slips::remedy);
        let problem = self.problem(line, "", format!("not valid TOML: {message}"));
        problem.allowed = remedy;
    }

    fn repeat(&mut self, repeat: &Repeat) {
        let (first, second) = (self.line(repeat.first), self.line(repeat.second));
        let message = format!(
            "{} stands twice, in lines {first} and {second}",
            repeat.path
        );
        self.problem(second, "", message).allowed = Some(repeat.remedy());
    }

    fn problem(&mut self, line: usize, key: &str, message: String) -> &mut Problem {
        let (last, problem) = (
            self.problems.len(),
            Problem::at(self.location, line, key, message),
        );
        self.problems.push(problem);
        &mut self.problems[last]
    }

    fn line(&self, byte: usize) -> usize {
        let before = &self.text.as_bytes()[..byte.min(self.text.len())];
        before.iter().filter(|byte| **byte == b'\n').count() + 1
    }
}

/// Returns extra advice to append to the allowed values in an error message.
fn hint(path: &str, kind: Kind, shown: &str) -> &'static str {
    let bare = shown.trim_matches(['"', '\'']).parse::<Value>();
    match bare.is_ok_and(|bare| schema::check(kind, &bare).is_ok()) {
        true => "; write it without quotation marks",
        false if path == "storage.bytes_max" => "; below 64MiB, lower storage.slice_bytes, too",
        false => "",
    }
}

/// Detects a key with a dot that was written without quotes, and returns its full name. TOML parses
/// an unquoted `retention.ms` as a table named `retention`.
fn dotted(schema: Schema, section: &str, key: &str, value: &DeValue<'_>) -> Option<String> {
    let inner = value.as_table()?;
    let last = inner.keys().next()?.get_ref();
    let name = format!("{key}.{last}");
    keys_in(schema, section)
        .any(|key| key.name == name)
        .then_some(name)
}

/// Keys and sections one level below a section.
fn names_in(schema: Schema, section: &str) -> Vec<&'static str> {
    let below = schema.iter().filter_map(|other| match section {
        "" => (!other.name.contains('.')).then_some(other.name),
        _ => other.name.strip_prefix(section)?.strip_prefix('.'),
    });
    let keys = keys_in(schema, section).map(|key| key.name);
    let uplink = section.is_empty().then_some(UPLINK);
    keys.chain(below).chain(uplink).collect()
}

/// Looks for a key of the same name in another section.
fn in_other_section(key: &str) -> Option<String> {
    let section = SECTIONS.iter().find(|section| section.key(key).is_some())?;
    Some(join(section.name, key))
}

/// Converts a value to one without source spans. Returns `None` for a number that is too large.
fn plain(value: &Spanned<DeValue<'_>>) -> Option<Value> {
    Value::deserialize(ValueDeserializer::from(value.clone())).ok()
}

fn join(section: &str, key: &str) -> String {
    if section.is_empty() {
        key.to_owned()
    } else {
        format!("{section}.{key}")
    }
}

/// Truncates a value for use in an error message.
pub fn shorten(text: &str) -> String {
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Sets one key from a command-line flag. If the value is invalid, returns a problem with the flag
/// as its location.
pub fn set(values: &mut Table, path: &str, value: Value, flag: &str) -> Option<Problem> {
    let problem = |allowed: String| Problem {
        allowed: Some(allowed),
        ..Problem::at(flag, 0, path, format!("{path} cannot be {value}"))
    };
    let Some(key) = key_named(path) else {
        return Some(problem("no such key".into()));
    };
    if let Err(allowed) = schema::check(key.kind, &value) {
        return Some(problem(allowed));
    }
    let section = &path[..path.len() - key.name.len() - 1];
    match descend(values, section, false) {
        Some(Value::Table(table)) => {
            table.insert(key.name.to_owned(), value);
        }
        Some(Value::Array(items)) => {
            for item in items.iter_mut().filter_map(Value::as_table_mut) {
                item.insert(key.name.to_owned(), value.clone());
            }
        }
        _ => {}
    }
    None
}
