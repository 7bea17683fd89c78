//! Parses payloads. Most of a rule's time would go into fields that it never reads, so those are
//! only skipped.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::{Map, Value as Json};

/// The largest payload that is parsed, because parsed JSON can take thirty times the memory. A
/// larger one counts as unreadable.
const PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// Parses a payload. An object keeps only the `members` that are named, if any are. With
/// `reads_text`, a payload that is not JSON may be a string.
pub fn parse_payload(bytes: &[u8], members: Option<&[String]>, reads_text: bool) -> Option<Json> {
    let bytes = Some(bytes).filter(|it| it.len() <= PAYLOAD_BYTES_MAX)?;
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    let parsed = match members {
        Some(names) if bytes.starts_with(b"{") => parse_members(bytes, names),
        _ => serde_json::from_slice(bytes),
    };
    match parsed {
        Ok(json) => Some(json),
        Err(_) if reads_text => plain_text(bytes).map(Json::from),
        Err(_) => None,
    }
}

/// Reads a payload as text. This excludes an empty payload, which clears a retained message, and
/// one that begins with a brace, which is damaged JSON.
fn plain_text(bytes: &[u8]) -> Option<&str> {
    let text = str::from_utf8(bytes).ok()?.trim();
    (!text.is_empty() && !text.starts_with('{')).then_some(text)
}

fn parse_members(bytes: &[u8], names: &[String]) -> serde_json::Result<Json> {
    let mut parser = serde_json::Deserializer::from_slice(bytes);
    let members = parser.deserialize_map(Members(names))?;
    parser.end()?;
    Ok(members.into())
}

/// Reads the members of an object that have these names.
struct Members<'n>(&'n [String]);

impl<'de> Visitor<'de> for Members<'_> {
    type Value = Map<String, Json>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut members = Map::new();
        while let Some(name) = object.next_key_seed(Name(self.0))? {
            match name {
                Some(name) => _ = members.insert(name.clone(), object.next_value()?),
                None => _ = object.next_value::<IgnoredAny>()?,
            }
        }
        Ok(members)
    }
}

/// Finds the name of a member among these.
struct Name<'n>(&'n [String]);

impl<'de, 'n> DeserializeSeed<'de> for Name<'n> {
    type Value = Option<&'n String>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        parser.deserialize_bytes(self)
    }
}

impl<'n> Visitor<'_> for Name<'n> {
    type Value = Option<&'n String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_bytes<E>(self, name: &[u8]) -> Result<Self::Value, E> {
        Ok(self.0.iter().find(|it| it.as_bytes() == name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_named_members_are_what_a_whole_parse_gives() {
        let names = ["temp".to_owned(), "°C".to_owned()];
        for text in [
            r#"{"a":[1,{"temp":2}],"temp":21.5,"b":"}"}"#,
            r#"{"t\u0065mp":{"x":1},"\u00b0C":null}"#,
            r#"{"temp":1,"temp":2} "#,
            "\u{feff}{\"temp\":1}\r\n",
            r#"{"temp":1,"b":NaN}"#,
            r#"{"temp":1,"b":[1}"#,
            r#"{"temp":1}}"#,
            "[1]",
            "7",
        ] {
            let mut whole = parse_payload(text.as_bytes(), None, false);
            if let Some(Json::Object(members)) = &mut whole {
                members.retain(|name, _| names.contains(name));
            }
            let part = parse_payload(text.as_bytes(), Some(&names), false);
            assert_eq!(part, whole, "{text}");
        }
    }
}
