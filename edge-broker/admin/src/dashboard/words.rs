//! Finds MQTT topics by the words that somebody types.

use crate::http::Refused;

const BYTES_MAX: usize = 256;

/// Words that a topic must all contain, in any order and without regard to case.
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
        let topic = String::from_utf8_lossy(topic).to_lowercase();
        self.0.iter().all(|word| topic.contains(word))
    }
}
