//! What must hold for any bytes. The fuzzer in `tests/fuzz` runs this too.

use serde_json::Value as Json;

use super::{Container, Form, Pointer, Scalar, Step, Tree, Visitor, walk};

/// Builds the document from a walk.
#[derive(Default)]
struct Rebuilt {
    outer: Vec<(Json, String)>,
    present: Json,
}

impl Visitor for Rebuilt {
    fn open(&mut self, container: Container) {
        self.present = match container {
            Container::Object => Json::Object(serde_json::Map::new()),
            Container::List => Json::Array(Vec::new()),
        };
    }

    fn enter(&mut self, step: Step<'_>) {
        let name = match step {
            Step::Name { name, .. } => name.to_owned(),
            Step::Index(index) => index.to_string(),
        };
        self.outer.push((self.present.take(), name));
    }

    fn scalar(&mut self, scalar: &Scalar<'_>, _: &[u8]) {
        self.present = match scalar {
            Scalar::Null | Scalar::Failed(_) => Json::Null,
            Scalar::Bool(truth) => Json::Bool(*truth),
            Scalar::Number(number) => Json::Number(number.clone()),
            Scalar::Text(text) => Json::String(text.to_string()),
        };
    }

    fn leave(&mut self) {
        let (mut outer, name) = self.outer.pop().expect("a step was entered");
        match &mut outer {
            Json::Array(items) => items.push(self.present.take()),
            object => object[name] = self.present.take(),
        }
        self.present = outer;
    }
}

/// Standard JSON is read as serde_json reads it, and all ways to read a payload agree.
pub fn check(payload: &[u8]) {
    let shown = payload.escape_ascii();
    let (tree, mut rebuilt) = (Tree::read(payload, None), Rebuilt::default());
    let form = walk(payload, &mut rebuilt);
    let is_standard = tree.as_ref().is_ok_and(Tree::is_standard);
    let json = tree.ok().map(Tree::into_json);
    match serde_json::from_slice::<Json>(payload) {
        // As texts, because 0.0 equals -0.0.
        Ok(expected) => {
            let read = json.as_ref().filter(|_| is_standard).map(Json::to_string);
            assert_eq!(read, Some(expected.to_string()), "{shown}");
        }
        Err(_) => {
            let is_wrapped = payload.starts_with(&[0xef]) || payload.contains(&0);
            assert!(!is_standard || is_wrapped, "{shown}");
        }
    }
    if let Form::Lines(lines) = &form {
        let last = lines.points().flatten().last().expect("a good line");
        let (name, value, _) = last.fields.last().expect("a field");
        let pointer = Pointer::parse(&step(name)).expect("a pointer");
        // JSON that is too deep for a walk is still JSON to a pointer, which skips it.
        if !payload.contains(&b'[') && !payload.contains(&b'{') {
            assert_eq!(pointer.number_in(payload), value.reading(), "{shown}");
        }
    }
    let Some(json) = json else {
        Pointer::of_field("a.0").number_in(payload);
        return;
    };
    assert!(matches!(form, Form::Json), "{shown}");
    assert_eq!(rebuilt.present, json, "{shown}");
    check_numbers(payload, "", &json);
    for (name, value) in json.as_object().into_iter().flatten().take(8) {
        let part = Tree::read(payload, Some(std::slice::from_ref(name))).map(Tree::into_json);
        assert_eq!(part, Ok(serde_json::json!({ name: value })), "{shown}");
    }
}

fn step(name: &str) -> String {
    format!("/{}", name.replace('~', "~0").replace('/', "~1"))
}

fn check_numbers(payload: &[u8], pointer: &str, json: &Json) {
    let expected = match json {
        Json::Bool(truth) => Scalar::Bool(*truth).reading(),
        Json::String(text) => Scalar::Text(text.into()).reading(),
        _ => json.as_f64(),
    };
    let found = Pointer::parse(pointer).and_then(|it| it.number_in(payload));
    assert_eq!(found, expected, "{pointer} in {}", payload.escape_ascii());
    for (name, value) in json.as_object().into_iter().flatten().take(8) {
        check_numbers(payload, &format!("{pointer}{}", step(name)), value);
    }
    for (index, value) in json.as_array().into_iter().flatten().enumerate().take(8) {
        check_numbers(payload, &format!("{pointer}/{index}"), value);
    }
}
