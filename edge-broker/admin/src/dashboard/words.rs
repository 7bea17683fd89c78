//! Finds messages by the words that somebody types. This module does no I/O.

use crate::http::Refused;

const BYTES_MAX: usize = 256;

/// The names of fields are looked for in this many bytes of a payload.
const PAYLOAD_BYTES_MAX: usize = 64 << 10;

/// Words that must all be found, in any order and without regard to case.
#[derive(Clone)]
pub struct Words(Vec<String>);

impl Words {
    pub fn parse(typed: &str) -> Result<Words, Refused> {
        if typed.len() > BYTES_MAX {
            let text = format!("the words to search for have more than {BYTES_MAX} bytes");
            return Err(Refused::bad_request(text).fix("search for a part of them"));
        }
        let words = typed.split_whitespace().map(str::to_lowercase);
        Ok(Words(words.collect()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn are_in(&self, topic: &[u8]) -> bool {
        if self.is_empty() {
            return true;
        }
        let topic = lower_case(topic);
        self.0.iter().all(|word| topic.contains(word))
    }

    /// If the names of a payload's fields have the words that its topic lacks, returns the offset
    /// of the first such name.
    pub fn find_field(&self, topic: &[u8], payload: &[u8]) -> Option<usize> {
        let topic = lower_case(topic);
        let mut lacking = Vec::from_iter(self.0.iter().filter(|word| !topic.contains(*word)));
        let mut first = None;
        for (offset, name) in field_names(payload) {
            let (name, count) = (lower_case(name), lacking.len());
            lacking.retain(|word| !name.contains(*word));
            if lacking.len() < count {
                first.get_or_insert(offset);
            }
            if lacking.is_empty() {
                return first;
            }
        }
        None
    }
}

fn lower_case(text: &[u8]) -> String {
    String::from_utf8_lossy(text).to_lowercase()
}

/// The names in a JSON payload, at any depth, each with the offset of its opening quote.
fn field_names(payload: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let is_json = matches!(payload.trim_ascii_start().first(), Some(b'{' | b'['));
    let length = if is_json { PAYLOAD_BYTES_MAX } else { 0 };
    let text = &payload[..payload.len().min(length)];
    let mut is_escaped = false;
    let mut quotes = (0..text.len()).filter(move |at| {
        let is_quote = text[*at] == b'"' && !is_escaped;
        is_escaped = text[*at] == b'\\' && !is_escaped;
        is_quote
    });
    let strings = std::iter::from_fn(move || Some((quotes.next()?, quotes.next()?)));
    strings
        .filter(|(_, end)| text[end + 1..].trim_ascii_start().starts_with(b":"))
        .map(|(start, end)| (start, &text[start + 1..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_found_in_the_names_of_fields_and_not_in_their_values() {
        let payload = br#"{"note":"a \"lux\": 1\\", "AM2301" : {"Temperature":21.5}}"#;
        let find = |typed| {
            let words = Words::parse(typed).ok()?;
            let offset = words.find_field(b"tele/Porch/SENSOR", payload)?;
            str::from_utf8(&payload[offset..offset + 5]).ok()
        };
        assert_eq!(find("temp"), Some("\"Temp"));
        assert_eq!(find(" porch TEMP am23 "), Some("\"AM23"));
        assert_eq!(["lux", "21", "cellar temp"].map(find), [None; 3]);
    }
}
