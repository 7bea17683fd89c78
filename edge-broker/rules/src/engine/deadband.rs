//! Lets a message through if it differs enough from the last one that was written for its key.
//!
//! Keys and texts are kept as hashes, so the memory of a key does not depend on the messages.

use std::collections::HashMap;
use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher13};

use super::key_of;
use super::steps::{Step, Steps};
use crate::expr::{Path, Row, Value};

/// The hash of a key and of the deadband's fields, so that other fields start anew. It is stored.
pub type KeyHash = [u8; 16];

/// The bytes of one field in a stored state: its kind, and its number or hash.
const FIELD_BYTES: usize = 9;

pub enum Verdict {
    Unchanged,
    /// With the key's new state.
    Changed(KeyHash, Vec<u8>),
    /// The message has none of the fields.
    WithoutFields,
    WithoutRoom,
}

pub struct Deadband {
    bands: Vec<(Path, f64)>,
    heartbeat_ms: u64,
    keys_max: usize,
    /// It has hashed the fields already.
    hasher: SipHasher13,
    last: HashMap<KeyHash, Written>,
    /// The timestamp of the message for which room was last looked for.
    swept_ms: Option<i64>,
}

struct Written {
    timestamp_ms: i64,
    fields: Box<[Field]>,
}

#[derive(Clone, Copy, PartialEq)]
enum Field {
    Missing,
    Number(f64),
    Other(u64),
}

impl Deadband {
    pub fn new(bands: Vec<(Path, f64)>, heartbeat_ms: u64, keys_max: usize) -> Deadband {
        let mut hasher = SipHasher13::new();
        for (path, _) in &bands {
            hasher.write(format!("{path}\0").as_bytes());
        }
        Deadband {
            bands,
            heartbeat_ms,
            keys_max,
            hasher,
            last: HashMap::new(),
            swept_ms: None,
        }
    }

    /// Takes a stored state. One that finds no room is left out, which costs one message more.
    pub fn restore(&mut self, key: KeyHash, state: Option<&[u8]>) {
        self.last.remove(&key);
        let written = state.and_then(Written::decode);
        let written = written.filter(|it| it.fields.len() == self.bands.len());
        if let Some(written) = written.filter(|_| self.last.len() < self.keys_max) {
            self.last.insert(key, written);
        }
    }

    pub fn judge(&mut self, row: &Row<'_>, steps: &mut Steps) -> Verdict {
        let fields = self
            .bands
            .iter()
            .map(|(path, _)| Field::of(&path.value(row.payload)));
        let new = Written {
            timestamp_ms: row.timestamp_ms,
            fields: fields.collect(),
        };
        if new.fields.iter().all(|field| *field == Field::Missing) {
            return Verdict::WithoutFields;
        }
        let mut hasher = self.hasher;
        hasher.write(key_of(row));
        let key = hasher.finish128().as_bytes();
        let is_same = |last| !self.is_old(last, new.timestamp_ms) && self.is_near(last, &new);
        match self.last.get(&key).map(is_same) {
            Some(true) => return Verdict::Unchanged,
            None if !self.make_room(new.timestamp_ms, steps) => return Verdict::WithoutRoom,
            _ => {}
        }
        let state = new.encode();
        self.last.insert(key, new);
        Verdict::Changed(key, state)
    }

    /// Forgets all keys, so that the next message of each is written.
    pub fn forget_all(&mut self, steps: &mut Steps) {
        for (key, _) in self.last.drain() {
            let mut step = Step::default();
            step.remember(key, None);
            steps.push(step);
        }
    }

    /// A clock that was set back counts as time that has passed.
    fn is_old(&self, last: &Written, now_ms: i64) -> bool {
        self.heartbeat_ms > 0 && last.timestamp_ms.abs_diff(now_ms) >= self.heartbeat_ms
    }

    fn is_near(&self, last: &Written, new: &Written) -> bool {
        let mut pairs = last.fields.iter().zip(&new.fields).zip(&self.bands);
        pairs.all(|(pair, (_, width))| match pair {
            // 20.6 - 20.1 is a little more than 0.5 in binary.
            (Field::Number(last), Field::Number(new)) => (new - last).abs() <= width * (1.0 + 1e-9),
            (last, new) => last == new,
        })
    }

    /// Forgets the keys whose next message is written anyway, at most once in each heartbeat.
    fn make_room(&mut self, now_ms: i64, steps: &mut Steps) -> bool {
        let is_due = self
            .swept_ms
            .is_none_or(|it| it.abs_diff(now_ms) >= self.heartbeat_ms);
        if self.last.len() >= self.keys_max && self.heartbeat_ms > 0 && is_due {
            self.swept_ms = Some(now_ms);
            let mut last = std::mem::take(&mut self.last);
            for (key, _) in last.extract_if(|_, written| self.is_old(written, now_ms)) {
                let mut step = Step::default();
                step.remember(key, None);
                steps.push(step);
            }
            self.last = last;
        }
        self.last.len() < self.keys_max
    }
}

impl Field {
    fn of(value: &Value<'_>) -> Field {
        match value {
            _ if value.is_null() => Field::Missing,
            // A float would lose the last bits of a long id or of a word of flags.
            Value::Json(json) if json.is_number() && (json.is_f64() || value.is_exact()) => {
                Field::Number(value.number().unwrap_or(0.0))
            }
            _ => {
                let mut text = Vec::new();
                value.write(&mut text);
                Field::Other(SipHasher13::new().hash(&text).h1)
            }
        }
    }
}

impl Written {
    /// The stored form: the timestamp and then the fields, all big-endian.
    fn encode(&self) -> Vec<u8> {
        let mut state = self.timestamp_ms.to_be_bytes().to_vec();
        for field in &self.fields {
            let (kind, bits) = match *field {
                Field::Missing => (0, 0),
                Field::Number(number) => (1, number.to_bits()),
                Field::Other(hash) => (2, hash),
            };
            state.push(kind);
            state.extend(bits.to_be_bytes());
        }
        state
    }

    fn decode(state: &[u8]) -> Option<Written> {
        let (timestamp_ms, fields) = state.split_first_chunk()?;
        let field = |&[kind, ref bits @ ..]: &[u8; FIELD_BYTES]| match kind {
            0 => Field::Missing,
            1 => Field::Number(f64::from_be_bytes(*bits)),
            _ => Field::Other(u64::from_be_bytes(*bits)),
        };
        Some(Written {
            timestamp_ms: i64::from_be_bytes(*timestamp_ms),
            fields: fields.as_chunks().0.iter().map(field).collect(),
        })
    }
}
