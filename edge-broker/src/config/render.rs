//! Renders configuration values as commented TOML, for `configs/edge-broker.toml` and
//! `check-config --effective`.
//!
//! The comments come from `schema`, so they always agree with the validation. This module does no
//! I/O.

use std::fmt::Write;

use admin::api::SettingSource;
use base::{escape, toml_string};
use host::table::wrap;
use settings::{Key, Kind};
use toml::{Table, Value};

use super::check::with_defaults;
use super::schema::{self, SECTIONS, Schema, Section, UPLINK, UPLINKS};

/// The column at which comments are aligned.
const COMMENT_COLUMN: usize = 35;

/// The prefix that comments out the lines of an example section.
const COMMENT: &str = "# ";

/// The maximum line width.
const WIDTH: usize = 100;

/// The heading of the output if any value is annotated with its source.
const LEGEND: &str = "# A value without \"from\" is the default.\n\n";

/// Finds the source of a key by its path.
type Sources<'a> = &'a dyn Fn(&str) -> SettingSource;

/// Renders every key with its value, source and description. Optional keys that are unset are
/// commented out, so that parsing the result gives the same values.
pub fn render(values: &Table, sources: Sources<'_>) -> String {
    let mut page = Page {
        text: String::new(),
        sources,
        has_source: false,
    };
    for (schema, position, root) in roots(values) {
        page.sections(schema, &root, Some(position));
    }
    if !values.contains_key(UPLINK) {
        for (_, schema) in UPLINKS {
            page.sections(schema, &with_defaults(schema, Table::new()), None);
        }
    }
    let legend = if page.has_source { LEGEND } else { "" };
    format!("{legend}{}", page.text)
}

/// Splits the values by schema. The first entry covers everything but the uplinks, and is followed
/// by one entry per uplink, with its index.
pub fn roots(values: &Table) -> Vec<(Schema, usize, Table)> {
    let uplinks = values.get(UPLINK).and_then(Value::as_array);
    let uplinks = uplinks.into_iter().flatten().enumerate().map(|(at, one)| {
        let schema = schema::of_uplink(|key| one.get(key).is_some());
        let root = Table::from_iter([(UPLINK.to_owned(), one.clone())]);
        (schema.unwrap_or_default(), at, root)
    });
    let others = (SECTIONS, 0, values.clone());
    std::iter::once(others).chain(uplinks).collect()
}

/// The tables of a section with their paths, such as `uplink[1].out[0]`. `position` is that of the
/// uplink, if the section belongs to one.
pub fn tables<'t>(root: &'t Table, section: &str, position: usize) -> Vec<(String, &'t Table)> {
    let path = section.replacen(UPLINK, &format!("{UPLINK}[{position}]"), 1);
    match lookup(root, section) {
        Some(Value::Array(items)) => {
            let items = items.iter().filter_map(Value::as_table).enumerate();
            items
                .map(|(at, it)| (format!("{path}[{at}]"), it))
                .collect()
        }
        Some(Value::Table(table)) => vec![(path, table)],
        _ => Vec::new(),
    }
}

struct Page<'a> {
    text: String,
    sources: Sources<'a>,
    has_source: bool,
}

impl Page<'_> {
    /// Writes the tables of a schema. If `position` is `None`, they are commented out as an
    /// example.
    fn sections(&mut self, schema: Schema, root: &Table, position: Option<usize>) {
        for parts in schema.chunk_by(|a, b| a.name == b.name) {
            let tables = tables(root, parts[0].name, position.unwrap_or(0));
            if tables.is_empty() {
                let mut example = Table::new();
                parts[0].fill(&mut example);
                self.section(parts, &example, None);
            }
            for (path, table) in tables {
                self.section(parts, table, position.and(Some(&path)));
            }
        }
    }

    /// Writes one table. If `path` is `None`, it is commented out as an example.
    fn section(&mut self, parts: &[Section], table: &Table, path: Option<&str>) {
        let (section, prefix) = (&parts[0], path.map_or(COMMENT, |_| ""));
        if !self.text.is_empty() {
            self.text.push('\n');
        }
        let header = match section.repeated || section.name == UPLINK {
            true => format!("{prefix}[[{}]]", section.name),
            false => format!("{prefix}[{}]", section.name),
        };
        line(&mut self.text, &header, None, section.about);
        for key in parts.iter().flat_map(Section::keys) {
            let name = quoted(key.name);
            let text = match (table.get(key.name), key.unset) {
                (Some(value), _) => format!("{prefix}{name} = {}", format_value(key, value)),
                (None, Some(unset)) => format!("# {name} = {unset}"),
                (None, None) => continue,
            };
            let source = path.map(|path| (self.sources)(&format!("{path}.{}", key.name)));
            let source = source.filter(|source| *source != SettingSource::Default);
            self.has_source |= source.is_some();
            let about = match section.needs_restart(key.name) {
                true => format!("{} (restart)", key.about),
                false => key.about.to_owned(),
            };
            line(&mut self.text, &text, source.as_ref(), &about);
        }
    }
}

/// The value of a dotted name.
pub fn lookup<'t>(values: &'t Table, name: &str) -> Option<&'t Value> {
    let mut names = name.split('.');
    let first = values.get(names.next()?)?;
    names.try_fold(first, |value, name| value.get(name))
}

/// Writes `text` with a trailing comment that gives its source, if any, and then `about`. A long
/// comment wraps in the same column.
fn line(out: &mut String, text: &str, source: Option<&SettingSource>, about: &str) {
    let mut text = text;
    // Writing to a String cannot fail.
    if let Some(source) = source {
        let (text, width) = (std::mem::take(&mut text), COMMENT_COLUMN - 1);
        let _ = writeln!(out, "{text:<width$} # from {}", escape(&source.to_string()));
    }
    if text.len() >= COMMENT_COLUMN && !about.is_empty() {
        let _ = writeln!(out, "{}", std::mem::take(&mut text));
    }
    for part in wrap(about, WIDTH - COMMENT_COLUMN - 2) {
        let _ = writeln!(out, "{text:<COMMENT_COLUMN$}# {part}");
        text = "";
    }
    if about.is_empty() && source.is_none() {
        let _ = writeln!(out, "{text}");
    }
}

fn quoted(name: &str) -> String {
    if name.contains('.') {
        format!("\"{name}\"")
    } else {
        name.to_owned()
    }
}

/// Formats a value as TOML. Integers of 10,000 or more get `_` separators, as in the schema.
fn format_value(key: &Key, value: &Value) -> String {
    match (key.kind, value) {
        (_, Value::Integer(number)) if *number >= 10_000 => {
            host::units::show_count(*number as u64).replace(' ', "_")
        }
        (Kind::Number(..) | Kind::NumberAuto(..), Value::Float(number)) => number.to_string(),
        _ => on_one_line(value),
    }
}

/// A value as TOML, with every string escaped.
fn on_one_line(value: &Value) -> String {
    match value {
        Value::String(text) => toml_string(text),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(on_one_line).collect();
            format!("[{}]", items.join(", "))
        }
        Value::Table(table) => inline(table),
        _ => value.to_string(),
    }
}

fn inline(table: &Table) -> String {
    if table.is_empty() {
        return "{}".into();
    }
    let pairs: Vec<String> = table
        .iter()
        .map(|(key, value)| format!("{} = {}", toml_string(key), on_one_line(value)))
        .collect();
    format!("{{ {} }}", pairs.join(", "))
}
