//! The way to a field of the payload, as in `payload.motors[0]."temp °C"`.

use std::fmt;

use serde_json::Value as Json;

use super::Value;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Path(pub Vec<Part>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Part {
    Name(String),
    /// From 0 on.
    Index(usize),
}

impl Path {
    /// Reads a path without a parser of SQL. A name needs quotes only if it has `.` or `[` in it.
    pub fn parse(text: &str) -> Option<Path> {
        let (mut rest, mut parts) = (text.strip_prefix("payload")?, Vec::new());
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
        Some(Path(parts))
    }

    pub fn value<'a>(&self, payload: Option<&'a Json>) -> Value<'a> {
        let step = |json: &'a Json, part: &Part| match part {
            Part::Name(name) => json.get(name),
            Part::Index(index) => json.get(index),
        };
        let found = payload.and_then(|payload| self.0.iter().try_fold(payload, step));
        found.map_or(Value::Null, Value::Json)
    }
}

/// Stored states are hashed with this text.
impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|part| match part {
            Part::Name(name) => write!(f, ".\"{name}\""),
            Part::Index(index) => write!(f, "[{index}]"),
        })
    }
}
