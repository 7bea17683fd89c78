//! Finds the number at a JSON pointer (RFC 6901) without building the document tree, which could
//! take eighty times as much memory as the text.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// The maximum number of steps in a pointer. The JSON parser does not nest any deeper, so further
/// steps would only take memory.
const STEPS_MAX: usize = 129;

/// The names and indexes that lead to a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pointer(Vec<String>);

impl Pointer {
    /// Parses a pointer. Returns `None` unless `text` is empty or begins with a slash.
    pub fn parse(text: &str) -> Option<Pointer> {
        let mut steps = text.split('/');
        steps.next().filter(|first| first.is_empty())?;
        let unescaped = |step: &str| step.replace("~1", "/").replace("~0", "~");
        Some(Pointer(steps.take(STEPS_MAX).map(unescaped).collect()))
    }

    /// Parses a pointer, or else names with dots between them, such as `ENERGY.Power`.
    pub fn of_field(text: &str) -> Pointer {
        let by_dots = || Pointer(text.split('.').take(STEPS_MAX).map(String::from).collect());
        Pointer::parse(text).unwrap_or_else(by_dots)
    }

    /// Returns the number at this pointer, or `None` if the payload is not JSON or has no number
    /// there.
    pub fn number_in(&self, payload: &[u8]) -> Option<f64> {
        let mut json = serde_json::Deserializer::from_slice(payload);
        let number = Rest(&self.0).deserialize(&mut json).ok()?;
        json.end().ok().and(number)
    }
}

/// Follows the remaining steps of a pointer. A value of the wrong JSON type is an error.
struct Rest<'p>(&'p [String]);

impl<'de> DeserializeSeed<'de> for Rest<'_> {
    type Value = Option<f64>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Option<f64>, D::Error> {
        match self.0 {
            [] => serde::Deserialize::deserialize(json),
            [step, rest @ ..] => json.deserialize_any(Step(step, rest)),
        }
    }
}

/// The next step, and those after it.
struct Step<'p>(&'p str, &'p [String]);

impl<'de> Visitor<'de> for Step<'_> {
    type Value = Option<f64>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Option<f64>, A::Error> {
        let mut number = None;
        while let Some(name) = fields.next_key::<String>()? {
            if name == self.0 {
                number = fields.next_value_seed(Rest(self.1))?;
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        Ok(number)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Option<f64>, A::Error> {
        for _ in 0..self.0.parse().unwrap_or(usize::MAX) {
            if items.next_element::<IgnoredAny>()?.is_none() {
                return Ok(None);
            }
        }
        let number = items.next_element_seed(Rest(self.1))?;
        while number.is_some() && items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(number.flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::Pointer;

    #[test]
    fn agrees_with_a_lookup_in_the_parsed_document() {
        let nested = r#"{"a":[1,{"b/~":-2.5},null],"":7,"0":"8","\u0063":1,"c":3}"#;
        for text in ["21.5", "[4]", "[4] x", "[4,", "[]", "true", nested] {
            let whole = serde_json::from_str(text).unwrap_or(serde_json::Value::Null);
            for pointer in " / /0 /1 a /a /a/0 /a/1/b~1~0 /a/2 /a/3 /a/x /c /c/d".split(' ') {
                let found = Pointer::parse(pointer).and_then(|it| it.number_in(text.as_bytes()));
                let expected = whole.pointer(pointer).and_then(|it| it.as_f64());
                assert_eq!(found, expected, "{pointer} in {text}");
            }
        }
    }
}
