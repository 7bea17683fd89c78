//! Finds messages by the words that somebody types. This module does no I/O.

use payload::{Form, Step, Visitor};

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
        let mut search = Search {
            lacking: Vec::from_iter(self.0.iter().filter(|word| !topic.contains(*word))),
            first: None,
        };
        let beginning = &payload[..payload.len().min(PAYLOAD_BYTES_MAX)];
        if let Form::Lines(lines) = payload::walk(beginning, &mut search) {
            for (name, ..) in lines.points().flatten().flat_map(|it| it.fields) {
                search.take(&name, 0);
            }
        }
        search.first.filter(|_| search.lacking.is_empty())
    }
}

/// Looks for words in the names of a payload's fields, at any depth.
struct Search<'w> {
    lacking: Vec<&'w String>,
    /// The offset of the first name that had one.
    first: Option<usize>,
}

impl Search<'_> {
    fn take(&mut self, name: &str, offset: usize) {
        let count = self.lacking.len();
        if count > 0 {
            let name = name.to_lowercase();
            self.lacking.retain(|word| !name.contains(*word));
        }
        if self.lacking.len() < count {
            self.first.get_or_insert(offset);
        }
    }
}

impl Visitor for Search<'_> {
    fn enter(&mut self, step: Step<'_>) {
        if let Step::Name { name, offset } = step {
            self.take(name, offset);
        }
    }
}

fn lower_case(text: &[u8]) -> String {
    String::from_utf8_lossy(text).to_lowercase()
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
        let temp = Words::parse("temp").ok();
        let find = |payload: &str| temp.as_ref()?.find_field(b"a", payload.as_bytes());
        let payloads = ["\u{feff}{\"temp\":nan}", "air temp=1", "temp air=1"];
        assert_eq!(payloads.map(find), [Some(4), Some(0), None]);
    }
}
