//! Keeps track of what InfluxDB did not get, for the status. This module does no I/O.

use alarm_codes::AlarmCode;
use host::table::counted;
use uplink::{Alarm, quote};

use crate::schedule::Flaws;

/// The status names this many of the topics whose messages had no field.
const TOPICS_MAX: usize = 5;

#[derive(Default)]
pub(super) struct Omissions {
    /// Whether any message has had a field.
    pub has_fields: bool,
    flaws: Flaws,
    /// The topic of the last bad line.
    pub bad_topic: Box<[u8]>,
    /// The first topics with a message that had no field, and one more if there are further ones.
    topics: Vec<Box<[u8]>>,
}

impl Omissions {
    pub fn add_without_fields(&mut self, topic: &[u8]) {
        if self.topics.len() <= TOPICS_MAX && self.topics.iter().all(|it| **it != *topic) {
            self.topics.push(topic.into());
        }
    }

    /// Counts the flaws of records that the cursor has passed. That happens once for each.
    pub fn count(&mut self, flaws: Flaws) {
        self.flaws.shortened += flaws.shortened;
        self.flaws.bad_lines += flaws.bad_lines;
    }

    /// Takes over the topics of a read, whose records may yet be read again.
    pub fn add(&mut self, more: &Omissions) {
        if !more.bad_topic.is_empty() {
            self.bad_topic.clone_from(&more.bad_topic);
        }
        self.has_fields |= more.has_fields;
        (more.topics.iter()).for_each(|topic| self.add_without_fields(topic));
    }

    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.flaws.shortened > 0 {
            let messages = counted(self.flaws.shortened, "message");
            notes.push(format!(
                "{messages} had a name of over 256 bytes or over 4 MiB of fields, and went without \
                 those"
            ));
        }
        if self.flaws.bad_lines > 0 {
            let lines = counted(self.flaws.bad_lines, "bad line");
            let topic = quote(&String::from_utf8_lossy(&self.bad_topic));
            notes.push(format!(
                "left out {lines} of line protocol, the last on {topic}"
            ));
        }
        if !self.topics.is_empty() {
            let named = self.topics.iter().take(TOPICS_MAX);
            let mut named = Vec::from_iter(named.map(|it| quote(&String::from_utf8_lossy(it))));
            named.extend((self.topics.len() > TOPICS_MAX).then(|| "and others".to_owned()));
            let named = named.join(", ");
            notes.push(format!("messages without any field were left out: {named}"));
        }
        notes
    }

    pub fn alarm(&self) -> Option<Alarm> {
        (!self.has_fields && !self.topics.is_empty()).then(|| {
            Alarm::new(
                AlarmCode::UplinkNoFields,
                "InfluxDB has got nothing, because no message has had a field",
                "send JSON, numbers, text or line protocol; for Sparkplug B, forward the output of \
                 a rule with decode = \"sparkplug\"",
            )
        })
    }
}
