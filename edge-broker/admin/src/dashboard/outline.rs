//! The fields of a payload, as the page folds them and offers charts of them. This module does no
//! I/O.
//!
//! A value is shown as it is written. Parsed, 127.0 would become 127, and large ids would be
//! rounded.

use payload::{Container, Form, Lines, Scalar, Step, Visitor};
use serde::Serialize;

/// A payload beyond one of these limits has no outline, and the page shows its text.
const BYTES_MAX: usize = 1_000_000;
const FIELDS_MAX: usize = 4000;
const DEPTH_MAX: usize = 24;

/// The answer of `api/messages/outline`.
#[derive(Default, Serialize)]
pub struct Outline {
    root: Option<Field>,
    /// Whether the fields are only a part of the payload, as those of line protocol are.
    partial: bool,
}

#[derive(Default, Serialize)]
struct Field {
    /// The step of a pointer that leads here. The root has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The value, or the bracket that opens it.
    token: String,
    /// The number that a chart takes the value for.
    #[serde(skip_serializing_if = "Option::is_none")]
    number: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    children: Option<Vec<Field>>,
}

impl Outline {
    pub fn of(payload: &[u8]) -> Outline {
        if payload.len() > BYTES_MAX {
            return Outline::default();
        }
        let (mut builder, mut partial) = (Builder::default(), false);
        match payload::walk(payload, &mut builder) {
            Form::Json => {}
            Form::Lines(lines) => {
                builder = Builder::of_lines(&lines);
                partial = true;
            }
            Form::Text(text) => {
                let value = Scalar::Text(text.into());
                if value.reading().is_none() {
                    return Outline::default();
                }
                builder = Builder::default();
                builder.scalar(&value, text.as_bytes());
            }
            Form::Opaque => return Outline::default(),
        }
        let root = (!builder.is_over_limit).then_some(builder.present);
        Outline { root, partial }
    }
}

#[derive(Default)]
struct Builder {
    present: Field,
    outer: Vec<Field>,
    count: usize,
    is_over_limit: bool,
}

impl Builder {
    /// Each line is an object, whose name is its series.
    fn of_lines(lines: &Lines<'_>) -> Builder {
        let mut builder = Builder::default();
        builder.open(Container::List);
        for point in lines.points().flatten() {
            builder.enter_named(point.series.to_owned());
            builder.open(Container::Object);
            for (name, value, written) in point.fields {
                builder.enter_named(name.into_owned());
                builder.scalar(&value, written.as_bytes());
                builder.leave();
            }
            builder.leave();
        }
        builder
    }

    fn enter_named(&mut self, name: String) {
        self.count += 1;
        self.is_over_limit |= self.count > FIELDS_MAX || self.outer.len() == DEPTH_MAX;
        self.outer.push(std::mem::take(&mut self.present));
        self.present.name = Some(name);
    }
}

impl Visitor for Builder {
    fn open(&mut self, container: Container) {
        self.present.children = Some(Vec::new());
        self.present.token = match container {
            Container::Object => "{".into(),
            Container::List => "[".into(),
        };
    }

    fn enter(&mut self, step: Step<'_>) {
        self.enter_named(match step {
            Step::Name { name, .. } => name.to_owned(),
            Step::Index(index) => index.to_string(),
        });
    }

    fn scalar(&mut self, value: &Scalar<'_>, written: &[u8]) {
        self.present.token = String::from_utf8_lossy(written).into_owned();
        self.present.number = value.reading();
    }

    fn leave(&mut self) {
        let outer = self.outer.pop().unwrap_or_default();
        let field = std::mem::replace(&mut self.present, outer);
        if !self.is_over_limit {
            self.present.children.get_or_insert_default().push(field);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn root(payload: &str) -> Value {
        json!(Outline::of(payload.as_bytes()).root)
    }

    #[test]
    fn values_are_as_written_and_a_payload_beyond_the_limits_has_none() {
        let children = json!([
            { "name": "a", "token": "09.50", "number": 9.5 },
            { "name": "b", "token": "[", "children": [{ "name": "0", "token": "nan" }] },
        ]);
        assert_eq!(root(r#"{"a": 09.50, "b":[nan]}"#)["children"], children);
        assert_eq!(root("Off\n"), json!({ "token": "Off", "number": 0.0 }));
        let list = |length| json!(vec![0; length]).to_string();
        let nested = |depth| format!("{}1{}", "[".repeat(depth), "]".repeat(depth));
        for payload in [list(FIELDS_MAX), nested(DEPTH_MAX)] {
            assert!(root(&payload).is_object());
        }
        for payload in [list(FIELDS_MAX + 1), nested(DEPTH_MAX + 1), "[1,".into()] {
            assert!(root(&payload).is_null());
        }
    }
}
