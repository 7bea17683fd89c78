//! Lets a message through if it differs enough from the last one that was written for its key.
//!
//! Keys and text values are stored as hashes, so the memory per key does not depend on the
//! messages.

use std::collections::HashMap;
use std::hash::Hasher;
use std::sync::LazyLock;

use routes::{Partial, check_own_time};
use siphasher::sip128::{Hasher128, SipHasher13};

use super::key_of;
use super::outlet::Dating;
use super::steps::{Step, Steps};
use crate::expr::{Expr, Function, Row, Value};

/// Identifies a key in stored state. The hash also covers the names of the deadband's fields, so
/// changing them starts with fresh state.
pub type KeyHash = [u8; 16];

/// The bytes of one field in a stored state: its kind, and its number or hash.
const FIELD_BYTES: usize = 9;

/// The state of an alarm is stored again after this long, so that retention does not delete it.
const REFRESH_MS: u64 = 86_400_000;

/// The outcome of passing a row to a deadband or a window.
pub enum Verdict {
    Unchanged,
    Changed,
    /// The message has none of the fields.
    WithoutFields,
    /// The key is new, and `keys_max` keys are already tracked.
    OverLimit,
}

/// How the current fields relate to those that were last written for a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    Same,
    /// The values are the same, but a heartbeat is due.
    Heartbeat,
    Different,
}

/// A value that a deadband watches, and the largest change that it ignores.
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
    /// A hasher that has already been fed the deadband's identity.
    hasher: SipHasher13,
    /// The values last written for each key.
    last: HashMap<KeyHash, Written>,
    /// The input keys whose last message passed unchanged because the rule's `key` expression had
    /// no value for it. Their states have no fields.
    passed: HashMap<KeyHash, Written>,
    /// The entry of `passed` for the message that is being judged.
    recovering: Option<KeyHash>,
    /// The watched fields of the current row. Reusing this buffer saves an allocation for each
    /// dropped message.
    fields: Vec<Field>,
    /// The timestamp of the message at which old keys were last evicted.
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

    /// Restores a stored state. A state beyond `keys_max` is skipped, which only causes one extra
    /// message to be written.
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

    /// Starts on a new message. Call this before judging its rows, while it still has its record's
    /// own key.
    pub fn begin(&mut self, message: &Row<'_>) {
        let key = (!self.passed.is_empty()).then(|| self.input_hash(message));
        self.recovering = key.filter(|it| self.passed.contains_key(it));
    }

    /// Decides whether a row is written. Its new state goes into `step`, and any evictions of other
    /// keys go into `steps`.
    pub fn judge(&mut self, row: &Row<'_>, step: &mut Step, steps: &mut Steps) -> Verdict {
        let key = self.hash(row);
        if !self.read(key, row) {
            return Verdict::WithoutFields;
        }
        // A reading from before the last one that was written says nothing about what follows that.
        let is_older = |(own_ms, written_ms)| {
            own_ms < written_ms && check_own_time(written_ms, row.timestamp_ms).is_ok()
        };
        if row
            .own_time_ms
            .zip(self.written_ms(key))
            .is_some_and(is_older)
        {
            return Verdict::Changed;
        }
        if self.compare(key, row.time_ms()) == Comparison::Same && self.recovering.is_none() {
            return Verdict::Unchanged;
        }
        if !self.write(key, row.time_ms(), step, steps) {
            return Verdict::OverLimit;
        }
        if let Some(input) = self.recovering
            && self.passed.remove(&input).is_some()
        {
            step.remember(input, None);
        }
        Verdict::Changed
    }

    /// Makes the fields of a row the current ones, and returns whether it has any.
    pub fn read(&mut self, key: KeyHash, row: &Row<'_>) -> bool {
        let is_raised = self.is_alarm() && self.is_raised(key);
        let row = &Row { is_raised, ..*row };
        self.fields.clear();
        self.fields
            .extend(self.bands.iter().map(|band| band.field(row)));
        self.fields.iter().any(|field| *field != Field::Missing)
    }

    fn is_alarm(&self) -> bool {
        matches!(self.bands[0].value, Expr::Call(Function::Alarm, _))
    }

    fn is_raised(&self, key: KeyHash) -> bool {
        let raised = Field::other(&Value::Bool(true));
        self.last.get(&key).is_some_and(|it| *it.fields == [raised])
    }

    /// Keeps the state of an alarm that has not changed for long. Between `alarm` and `clear`, a
    /// rule that had lost it would end the alarm.
    pub fn refresh(&mut self, key: KeyHash, now_ms: i64, step: &mut Step) {
        if self.is_alarm()
            && let Some(last) = self.last.get_mut(&key)
            && last.timestamp_ms.abs_diff(now_ms) >= REFRESH_MS
        {
            last.timestamp_ms = now_ms;
            step.remember(key, Some(last.encode()));
        }
    }

    pub fn compare(&self, key: KeyHash, now_ms: i64) -> Comparison {
        match self.last.get(&key).filter(|last| self.is_near(last)) {
            Some(last) if self.is_heartbeat_due(last, now_ms) => Comparison::Heartbeat,
            Some(_) => Comparison::Same,
            None => Comparison::Different,
        }
    }

    /// The timestamp of the message that was last written for a key.
    pub fn written_ms(&self, key: KeyHash) -> Option<i64> {
        self.last.get(&key).map(|it| it.timestamp_ms)
    }

    /// Notes the current fields as written. Returns false for a key beyond `keys_max`.
    pub fn write(&mut self, key: KeyHash, now_ms: i64, step: &mut Step, steps: &mut Steps) -> bool {
        let fits = self.last.contains_key(&key) || self.has_capacity_after_evicting(now_ms, steps);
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

    /// Encodes the current fields, to be stored with a pending output. The timestamp is the
    /// output's own time or 0, and one more byte at the end marks it as partial.
    pub fn snapshot(&self, dating: Dating) -> Vec<u8> {
        let mut snapshot = self.current(dating.own_time_ms.unwrap_or(0)).encode();
        snapshot.extend(dating.partial.map(|_| 1));
        snapshot
    }

    /// Makes the fields of a snapshot the current ones, and returns the dating of its output.
    pub fn read_snapshot(&mut self, snapshot: &[u8]) -> Dating {
        let written = Written::decode(snapshot).unwrap_or_default();
        let is_partial = snapshot.len() > written.encode().len();
        self.fields = written.fields.into();
        Dating {
            age_ms: 0,
            own_time_ms: Some(written.timestamp_ms).filter(|ms| *ms != 0),
            partial: is_partial.then_some(Partial::Incomplete),
        }
    }

    pub fn is_near_snapshot(&self, snapshot: &[u8]) -> bool {
        Written::decode(snapshot).is_some_and(|it| self.is_near(&it))
    }

    /// Forgets a key after one of its messages has passed unchanged. The value last written is no
    /// longer the newest that readers have, so the next one must be written in any case.
    pub fn forget(&mut self, row: &Row<'_>, step: &mut Step) {
        let key = self.hash(row);
        if self.last.remove(&key).is_some() {
            step.remember(key, None);
        }
    }

    /// Like `forget`, but for a message for which the rule's `key` has no value. The next message
    /// with the same record key is written in any case. If `keys_max` such keys are already noted,
    /// all keys are forgotten.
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

    /// Hashes an input key, so that it cannot collide with an output key of the same text.
    fn input_hash(&self, message: &Row<'_>) -> KeyHash {
        self.hash(message).map(|byte| !byte)
    }

    /// Forgets all keys, so that the next message of each is written.
    pub fn forget_all(&mut self, steps: &mut Steps) {
        for (key, _) in self.last.drain().chain(self.passed.drain()) {
            steps.push(removal_step(key));
        }
    }

    /// Whether a heartbeat is due. A clock that was set back also counts as elapsed time.
    fn is_heartbeat_due(&self, last: &Written, now_ms: i64) -> bool {
        self.heartbeat_ms > 0 && last.timestamp_ms.abs_diff(now_ms) >= self.heartbeat_ms
    }

    fn is_near(&self, last: &Written) -> bool {
        let mut pairs = last.fields.iter().zip(&self.fields).zip(&self.bands);
        pairs.all(|(pair, band)| match pair {
            (Field::Number(last), Field::Number(new)) => band.covers(*last, *new),
            (last, new) => last == new,
        })
    }

    /// Returns whether another key fits. If the table is full, this first evicts the keys whose
    /// heartbeat is due, because their next message is written anyway. That happens at most once
    /// per heartbeat interval.
    fn has_capacity_after_evicting(&mut self, now_ms: i64, steps: &mut Steps) -> bool {
        let is_due = self
            .swept_ms
            .is_none_or(|it| it.abs_diff(now_ms) >= self.heartbeat_ms);
        if self.last.len() >= self.keys_max && self.heartbeat_ms > 0 && is_due {
            self.swept_ms = Some(now_ms);
            let mut last = std::mem::take(&mut self.last);
            for (key, _) in last.extract_if(|_, written| self.is_heartbeat_due(written, now_ms)) {
                steps.push(removal_step(key));
            }
            self.last = last;
        }
        self.last.len() < self.keys_max
    }
}

fn removal_step(key: KeyHash) -> Step {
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
            // Only exact numbers are compared as floats, which would lose the low bits of a long id
            // or bit field.
            Value::Json(json) if json.is_number() && (json.is_f64() || value.is_exact()) => {
                Field::Number(value.number().unwrap_or(0.0))
            }
            _ => {
                // The text holds a number, for which the width was meant, but a width has no effect
                // on text.
                if self.width > 0.0 && value.text().is_some() && value.cast_to_number().is_some() {
                    row.note_mistyped(&[&self.value]);
                }
                Field::other(&value)
            }
        }
    }
}

impl Field {
    fn other(value: &Value<'_>) -> Field {
        /// An alarm needs these for every message.
        static TRUTHS: LazyLock<[Field; 2]> =
            LazyLock::new(|| [false, true].map(|it| Field::hashed(&Value::Bool(it))));
        match value {
            Value::Bool(truth) => TRUTHS[usize::from(*truth)],
            _ => Field::hashed(value),
        }
    }

    fn hashed(value: &Value<'_>) -> Field {
        Field::Other(SipHasher13::new().hash(&value.json()).h1)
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
