//! Paths to fields of a JSON payload, such as `payload.motors[0]."temp °C"`.

use std::fmt;

use payload::Tree;
use serde_json::Value as Json;

use super::Row;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Path {
    /// The path begins at `item`, which is an element of a list, and not at `payload`.
    pub starts_at_item: bool,
    pub parts: Vec<Part>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Part {
    Name(String),
    /// A zero-based array index.
    Index(usize),
}

impl Path {
    /// Parses a path without the SQL parser. A name needs quotes only if it contains `.` or `[`.
    pub fn parse(text: &str) -> Option<Path> {
        let starts_at_item = text.starts_with("item");
        let mut rest = text.strip_prefix(root_name(starts_at_item))?;
        let mut parts = Vec::new();
        while !rest.is_empty() {
            let (part, after) = if let Some(quoted) = rest.strip_prefix(".\"") {
                let (name, after) = quoted.split_once('"')?;
                (Part::Name(name.into()), after)
            } else if let Some(bare) = rest.strip_prefix('.') {
                let (name, after) = bare.split_at(bare.find(['.', '[']).unwrap_or(bare.len()));
                (
                    Part::Name(Some(name).filter(|it| !it.is_empty())?.into()),
                    after,
                )
            } else {
                let (index, after) = rest.strip_prefix('[')?.split_once(']')?;
                (Part::Index(index.parse().ok()?), after)
            };
            parts.push(part);
            rest = after;
        }
        Some(Path {
            starts_at_item,
            parts,
        })
    }

    /// Returns the payload or list element at which the path starts, if the row has it.
    pub fn root<'a>(&self, row: &Row<'a>) -> Option<&'a Json> {
        if self.starts_at_item {
            row.item
        } else {
            row.payload
        }
    }

    pub fn find<'a>(&self, row: &Row<'a>) -> Option<&'a Json> {
        find(self.root(row)?, &self.parts)
    }

    /// Whether the path from `root` leads to a failed reading, or through one.
    pub fn meets_failed(&self, root: &Json) -> bool {
        let mut on_the_way = (0..=self.parts.len()).map_while(|end| find(root, &self.parts[..end]));
        on_the_way.any(Tree::is_failed)
    }

    /// Sets the field in a made-up payload, creating the objects and arrays around it. A field
    /// with a very large index stays missing.
    pub fn set(&self, mut json: &mut Json, value: Json) {
        const INDEX_MAX: usize = 1000;
        for part in &self.parts {
            json = match part {
                Part::Name(name) => {
                    if !json.is_object() {
                        *json = Json::Null;
                    }
                    &mut json[name]
                }
                Part::Index(index) if *index > INDEX_MAX => return,
                Part::Index(index) => {
                    let mut items = json.as_array().cloned().unwrap_or_default();
                    items.resize(items.len().max(index + 1), Json::Null);
                    *json = Json::Array(items);
                    &mut json[*index]
                }
            };
        }
        *json = value;
    }

    /// Formats the path as a user would write it in SQL.
    pub fn name(&self) -> String {
        let is_bare = |name: &str| {
            name.chars().all(|it| it.is_alphanumeric() || it == '_')
                && name.starts_with(|it: char| !it.is_numeric())
        };
        let mut text = root_name(self.starts_at_item).to_owned();
        for part in &self.parts {
            text += &match part {
                Part::Name(name) if is_bare(name) => format!(".{name}"),
                Part::Name(name) => format!(".\"{name}\""),
                Part::Index(index) => format!("[{index}]"),
            };
        }
        text
    }
}

pub(super) fn find<'a>(json: &'a Json, parts: &[Part]) -> Option<&'a Json> {
    parts.iter().try_fold(json, |json, part| match part {
        Part::Name(name) => json.get(name),
        Part::Index(index) => json.get(index),
    })
}

fn root_name(starts_at_item: bool) -> &'static str {
    if starts_at_item { "item" } else { "payload" }
}

/// This text is an input to the hashes of stored rule state, so it must not change.
impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.starts_at_item { "item" } else { "" })?;
        self.parts.iter().try_for_each(|part| match part {
            Part::Name(name) => write!(f, ".\"{name}\""),
            Part::Index(index) => write!(f, "[{index}]"),
        })
    }
}
