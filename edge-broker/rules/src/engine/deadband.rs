//! Lets a message through if it differs enough from the last one that was written for its key.
//!
//! Keys and texts are kept as hashes, so the memory of a key does not depend on the messages.

use std::collections::HashMap;
use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher13};

use super::key_of;
use super::steps::{ENTRY_BYTES, Step, Steps};
use crate::expr::{Expr, Row, Value};

/// The hash of a key and of the deadband's fields, so that other fields start anew. It is stored.
pub type KeyHash = [u8; 16];

/// The bytes of one field in a stored state: its kind, and its number or hash.
const FIELD_BYTES: usize = 9;

pub enum Verdict {
    Unchanged,
    Changed,
    /// The message has none of the fields.
    WithoutFields,
    WithoutRoom,
}

/// How the current fields relate to those that were last written for a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    Same,
    /// The values are the same, but a heartbeat is due.
    Heartbeat,
    Different,
}

/// A value that a deadband watches, and the change of it that is still too small.
#[derive(Debug)]
pub struct Band {
    pub value: Expr,
    pub width: f64,
    /// The width is a percentage of the value that was last written.
    pub is_percent: bool,
}

pub struct Deadband {
    bands: Vec<Band>,
    heartbeat_ms: u64,
    keys_max: usize,
    /// The hasher has hashed the fields already.
    hasher: SipHasher13,
    last: HashMap<KeyHash, Written>,
    /// With a key from an expression: the keys of the input whose last message passed unchanged
    /// without such a key. Their states have no fields.
    passed: HashMap<KeyHash, Written>,
    /// The entry of `passed` for the message that is being judged.
    recovering: Option<KeyHash>,
    /// The fields of that message. The buffer saves an allocation for each one that is dropped.
    fields: Vec<Field>,
    /// The timestamp of the message for which room was last looked for.
    swept_ms: Option<i64>,
}

#[derive(Default)]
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
    /// A deadband with another `identity` does not find the stored states of this one.
    pub fn new(bands: Vec<Band>, identity: &str, heartbeat_ms: u64, keys_max: usize) -> Deadband {
        let mut hasher = SipHasher13::new();
        hasher.write(identity.as_bytes());
        Deadband {
            bands,
            heartbeat_ms,
            keys_max,
            hasher,
            last: HashMap::new(),
            passed: HashMap::new(),
            recovering: None,
            fields: Vec::new(),
            swept_ms: None,
        }
    }

    /// Takes a stored state. One that finds no room is left out, which costs one message more.
    pub fn restore(&mut self, key: KeyHash, state: Option<&[u8]>) {
        self.last.remove(&key);
        self.passed.remove(&key);
        let Some(written) = state.and_then(Written::decode) else {
            return;
        };
        let states = match written.fields.len() {
            0 => &mut self.passed,
            count if count == self.bands.len() => &mut self.last,
            _ => return,
        };
        if states.len() < self.keys_max {
            states.insert(key, written);
        }
    }

    /// At least the bytes that the state of one key adds to a step.
    pub fn state_bytes(&self) -> usize {
        ENTRY_BYTES + FIELD_BYTES * (self.bands.len() + 1)
    }

    /// Comes before the rows of a message are judged, while it still has the key of its record.
    pub fn begin(&mut self, message: &Row<'_>) {
        let key = (!self.passed.is_empty()).then(|| self.input_hash(message));
        self.recovering = key.filter(|it| self.passed.contains_key(it));
    }

    /// A new state goes into `step`. Keys that are forgotten to make room go into `steps`.
    pub fn judge(&mut self, row: &Row<'_>, step: &mut Step, steps: &mut Steps) -> Verdict {
        if !self.read(row) {
            return Verdict::WithoutFields;
        }
        let key = self.hash(row);
        if self.compare(key, row.timestamp_ms) == Comparison::Same && self.recovering.is_none() {
            return Verdict::Unchanged;
        }
        if !self.write(key, row.timestamp_ms, step, steps) {
            return Verdict::WithoutRoom;
        }
        if let Some(input) = self.recovering
            && self.passed.remove(&input).is_some()
        {
            step.remember(input, None);
        }
        Verdict::Changed
    }

    /// Makes the fields of a row the current ones, and returns whether it has any.
    pub fn read(&mut self, row: &Row<'_>) -> bool {
        self.fields.clear();
        self.fields
            .extend(self.bands.iter().map(|band| band.field(row)));
        self.fields.iter().any(|field| *field != Field::Missing)
    }

    pub fn compare(&self, key: KeyHash, now_ms: i64) -> Comparison {
        match self.last.get(&key).filter(|last| self.is_near(last)) {
            Some(last) if self.is_old(last, now_ms) => Comparison::Heartbeat,
            Some(_) => Comparison::Same,
            None => Comparison::Different,
        }
    }

    /// Notes the current fields as written. Returns false for a key beyond `keys_max`.
    pub fn write(&mut self, key: KeyHash, now_ms: i64, step: &mut Step, steps: &mut Steps) -> bool {
        let fits = self.last.contains_key(&key) || self.make_room(now_ms, steps);
        if fits {
            let new = self.current(now_ms);
            step.remember(key, Some(new.encode()));
            self.last.insert(key, new);
        }
        fits
    }

    fn current(&self, timestamp_ms: i64) -> Written {
        let fields = self.fields.as_slice().into();
        Written {
            timestamp_ms,
            fields,
        }
    }

    /// The current fields, in the form in which a pending output keeps them.
    pub fn snapshot(&self) -> Vec<u8> {
        self.current(0).encode()
    }

    /// Makes the fields of a snapshot the current ones.
    pub fn read_snapshot(&mut self, snapshot: &[u8]) {
        self.fields = Written::decode(snapshot).unwrap_or_default().fields.into();
    }

    pub fn is_near_snapshot(&self, snapshot: &[u8]) -> bool {
        Written::decode(snapshot).is_some_and(|it| self.is_near(&it))
    }

    /// A message of this key has passed unchanged. Readers no longer have the value that was last
    /// written, so the next one is written in any case.
    pub fn forget(&mut self, row: &Row<'_>, step: &mut Step) {
        let key = self.hash(row);
        if self.last.remove(&key).is_some() {
            step.remember(key, None);
        }
    }

    /// Like `forget`, but for a message in which the rule's `key` is not found. The next message
    /// whose record has the same key is written in any case. Beyond `keys_max` of these, all keys
    /// start anew.
    pub fn forget_input(&mut self, message: &Row<'_>, step: &mut Step, steps: &mut Steps) {
        if self.recovering.is_some() {
            return;
        }
        if self.passed.len() >= self.keys_max {
            self.forget_all(steps);
        }
        let key = self.input_hash(message);
        step.remember(key, Some(Written::default().encode()));
        self.passed.insert(key, Written::default());
    }

    pub fn hash(&self, row: &Row<'_>) -> KeyHash {
        let mut hasher = self.hasher;
        hasher.write(key_of(row));
        hasher.finish128().as_bytes()
    }

    /// The hash differs from the hash of the same text as a key of the output.
    fn input_hash(&self, message: &Row<'_>) -> KeyHash {
        self.hash(message).map(|byte| !byte)
    }

    /// Forgets all keys, so that the next message of each is written.
    pub fn forget_all(&mut self, steps: &mut Steps) {
        for (key, _) in self.last.drain().chain(self.passed.drain()) {
            steps.push(forgetting(key));
        }
    }

    /// A clock that was set back counts as time that has passed.
    fn is_old(&self, last: &Written, now_ms: i64) -> bool {
        self.heartbeat_ms > 0 && last.timestamp_ms.abs_diff(now_ms) >= self.heartbeat_ms
    }

    fn is_near(&self, last: &Written) -> bool {
        let mut pairs = last.fields.iter().zip(&self.fields).zip(&self.bands);
        pairs.all(|(pair, band)| match pair {
            (Field::Number(last), Field::Number(new)) => band.covers(*last, *new),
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
                steps.push(forgetting(key));
            }
            self.last = last;
        }
        self.last.len() < self.keys_max
    }
}

fn forgetting(key: KeyHash) -> Step {
    let mut step = Step::default();
    step.remember(key, None);
    step
}

impl Band {
    fn covers(&self, last: f64, new: f64) -> bool {
        let unit = if self.is_percent {
            last.abs() / 100.0
        } else {
            1.0
        };
        // 20.6 - 20.1 is a little more than 0.5 in binary.
        (new - last).abs() <= self.width * unit * (1.0 + 1e-9)
    }

    fn field(&self, row: &Row<'_>) -> Field {
        let value = self.value.value(row);
        match value {
            _ if value.is_null() => Field::Missing,
            Value::Number(number) => Field::Number(number),
            // A float would lose the last bits of a long id or of a word of flags.
            Value::Json(json) if json.is_number() && (json.is_f64() || value.is_exact()) => {
                Field::Number(value.number().unwrap_or(0.0))
            }
            _ => {
                // The width was meant for this number, and has no effect on a text.
                if self.width > 0.0 && value.text().is_some() && value.cast_to_number().is_some() {
                    row.note_mistyped(&[&self.value]);
                }
                Field::Other(SipHasher13::new().hash(&value.json()).h1)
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
