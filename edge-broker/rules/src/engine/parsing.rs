//! Decides what a rule makes of a payload. Most of a rule's time would go into fields that it never
//! reads, so those are only skipped.

use payload::{Tree, Unreadable};
use serde_json::Value as Json;

use super::causes::Cause;

/// The largest payload that is parsed, because parsed JSON can take thirty times the memory. A
/// larger one counts as unreadable.
const PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// A payload on which a rule can work.
pub struct Parsed {
    /// A failed reading, such as `nan`, is `null` here.
    pub json: Json,
    /// The positions of the elements of `each` in which the rule reads a failed reading, ascending.
    pub failed_items: Vec<usize>,
}

impl From<Json> for Parsed {
    fn from(json: Json) -> Parsed {
        let failed_items = Vec::new();
        Parsed { json, failed_items }
    }
}

/// Parses a payload. An object keeps only the `members` that are named, if any are.
pub fn parse(bytes: &[u8], members: Option<&[String]>) -> Result<Tree, Cause> {
    if bytes.len() > PAYLOAD_BYTES_MAX {
        return Err(Cause::TooLarge);
    }
    Tree::read(bytes, members).map_err(|why| match why {
        Unreadable::NotJson if bytes.is_empty() => Cause::Empty,
        Unreadable::NotJson => Cause::NotJson,
        Unreadable::TooDeep => Cause::TooDeep,
        Unreadable::NotUtf8 => Cause::NotUtf8,
    })
}

/// The text of a payload that is not JSON by its standard, such as `ON` or the badge `0042`. This
/// excludes an empty payload, which clears a retained message, and one that begins with a brace,
/// which is meant as JSON.
pub fn plain_text<'b>(bytes: &'b [u8], parsed: &Result<Tree, Cause>) -> Option<&'b str> {
    if bytes.len() > PAYLOAD_BYTES_MAX || parsed.as_ref().is_ok_and(Tree::is_standard) {
        return None;
    }
    payload::text(bytes).filter(|text| !text.starts_with('{'))
}

/// The value that `latest` gives for a payload. With `reads_text`, it reads as the rule's input
/// does. Otherwise `09.5` is a number, and the badge `0042` a text.
pub fn parse_last_value(bytes: &[u8], reads_text: bool) -> Option<Json> {
    let parsed = parse(bytes, None);
    let text = plain_text(bytes, &parsed);
    let is_badge = |text: &str| text.bytes().all(|it| it.is_ascii_digit());
    match (parsed.ok().map(Tree::into_json), text) {
        (None | Some(Json::Null), Some(text)) => Some(text.into()),
        (_, Some(text)) if reads_text || is_badge(text) => Some(text.into()),
        (json, _) => json,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_last_value_is_a_number_unless_it_looks_like_a_badge() {
        for (payload, expected) in [
            ("09.5\0", json!(9.5)),
            ("+21", json!(21)),
            ("42", json!(42)),
            ("0042", json!("0042")),
            ("nan", json!("nan")),
            (" ON\0", json!("ON")),
            (r#"{"t":.5,"h":nan}"#, json!({ "t": 0.5, "h": null })),
        ] {
            assert_eq!(parse_last_value(payload.as_bytes(), false), Some(expected));
        }
        assert_eq!(
            [&b""[..], b"{"].map(|it| parse_last_value(it, false)),
            [None, None]
        );
        assert_eq!(parse_last_value(b"+4917", true), Some(json!("+4917")));
    }
}
