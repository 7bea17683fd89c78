//! The last values that one rule has in memory. This module does no I/O.

use std::collections::HashMap;
use std::sync::Arc;

use history::Update;
use kafka_wire::Bytes;
use serde_json::Value as Json;

use crate::engine::parse_last_value;
use crate::expr::LastValue;

/// The memory of an entry, besides its topic and its payload.
const ENTRY_BYTES: usize = 300;
/// The memory of the smallest JSON object that is not empty.
const OBJECT_BYTES: usize = 640;

/// A record's place in the rule's input: its frame, its rank there, its partition and offset.
pub type Order = (u64, u8, u32, i64);

pub struct Table {
    entries: HashMap<Bytes, Entry>,
    /// Whether a topic without an entry has no value.
    is_complete: bool,
    pub bytes: usize,
    pub bytes_max: usize,
    /// The rule's `plain_text`.
    pub reads_text: bool,
}

struct Entry {
    /// This is `None` for a topic that is known to have no value.
    update: Option<(Order, Update)>,
    /// The payload, once a rule has asked for it and if it can be read.
    parsed: Option<Option<Arc<LastValue>>>,
    is_used: bool,
    bytes: usize,
}

/// The answer of the table.
pub enum Answer {
    Known(Option<Arc<LastValue>>),
    /// The table has had no room for the topic.
    Evicted,
    /// The table has passed the message that asks, which was in an open transaction.
    TooNew,
}

impl Table {
    pub fn new(reads_text: bool) -> Table {
        Table {
            entries: HashMap::new(),
            is_complete: true,
            bytes: 0,
            bytes_max: 0,
            reads_text,
        }
    }

    pub fn apply(&mut self, order: Order, update: Update) {
        let replaces = match self.entries.get(&update.topic) {
            Some(entry) => (entry.update.as_ref()).is_none_or(|it| update.replaces(&it.1)),
            None => self.is_complete || update.replaces_any(),
        };
        if replaces {
            self.insert(update.topic.clone(), Some((order, update)));
        }
    }

    pub fn insert(&mut self, topic: Bytes, update: Option<(Order, Update)>) {
        let earlier = self.entries.remove(&topic);
        self.bytes -= earlier.as_ref().map_or(0, |it| it.bytes);
        let bytes = update.as_ref().map_or(topic.len(), |it| it.1.bytes());
        let entry = Entry {
            update,
            parsed: None,
            is_used: earlier.is_some_and(|it| it.is_used),
            bytes: ENTRY_BYTES + bytes,
        };
        self.make_room(entry.bytes);
        self.bytes += entry.bytes;
        self.entries.insert(topic, entry);
    }

    /// The value of a topic before a message.
    pub fn get(&mut self, topic: &str, before: Order) -> Answer {
        let Some(entry) = self.entries.get_mut(topic.as_bytes()) else {
            return if self.is_complete {
                Answer::Known(None)
            } else {
                Answer::Evicted
            };
        };
        entry.is_used = true;
        let Some((order, update)) = &entry.update else {
            return Answer::Known(None);
        };
        if *order >= before {
            return Answer::TooNew;
        } else if let Some(value) = &entry.parsed {
            return Answer::Known(value.clone());
        }
        let value = parse(update, self.reads_text);
        let bytes = value.as_ref().map_or(0, |it| memory_of(&it.json));
        entry.parsed = Some(value.clone());
        entry.bytes += bytes;
        self.bytes += bytes;
        self.make_room(0);
        Answer::Known(value)
    }

    /// Evicts the entries that no message has asked for, and all if that frees too little.
    fn make_room(&mut self, bytes: usize) {
        if self.bytes + bytes <= self.bytes_max {
            return;
        }
        self.is_complete = false;
        self.entries.retain(|_, entry| entry.is_used);
        self.bytes = self.entries.values().map(|entry| entry.bytes).sum();
        if self.bytes + bytes > self.bytes_max / 8 * 7 {
            self.entries.clear();
            self.bytes = 0;
        }
    }
}

/// A payload that is not JSON, such as `ON`, is a text.
pub fn parse(update: &Update, reads_text: bool) -> Option<Arc<LastValue>> {
    let inputs = update.input_topics().map(String::from_utf8_lossy);
    Some(Arc::new(LastValue {
        input_topics: inputs.map(String::from).collect(),
        json: parse_last_value(&update.payload, reads_text)?,
        arrival_ms: update.arrival_ms,
        expiry_s: update.expiry_s,
    }))
}

fn memory_of(json: &Json) -> usize {
    let within = match json {
        Json::String(text) => text.len(),
        Json::Array(items) => items.iter().map(memory_of).sum(),
        Json::Object(fields) => {
            let each = fields
                .iter()
                .map(|(name, it)| 64 + name.len() + memory_of(it));
            OBJECT_BYTES.max(each.sum())
        }
        _ => 0,
    };
    size_of::<Json>() + within
}
