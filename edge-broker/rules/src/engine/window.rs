//! Windows: for each partition, a run of offsets whose timestamps lie in one period.
//!
//! The cursor moves only when a window closes, so windows need no stored state: after a crash the
//! open one is read again.

use std::collections::BTreeMap;

use edge_site::{Header, Now, Record, RecordView};
use kafka_wire::Bytes;

use super::steps::{STEP_BYTES_MAX, Step, Steps};
use super::{TOPIC_HEADER, key_of};
use crate::expr::{Aggregate, Row, Select, Value};

/// A window waits so long after its end for messages that are still on their way to the log.
const GRACE_MS: u64 = 1000;

/// All open windows together hold this much output at most. Then one closes early.
const HELD_BYTES_MAX: usize = 4 << 20;

/// The bytes of a row beside its key, its topic and its fields.
const ROW_BYTES: usize = 160;
/// The longest number in JSON, with the punctuation of its field.
const NUMBER_BYTES: usize = 28;

pub struct Windows {
    select: Select,
    length_ms: i64,
    keys_max: usize,
    mark: Header,
    open: BTreeMap<u32, Window>,
    /// The sums over all open windows.
    keys: usize,
    bytes: usize,
}

#[derive(Default)]
struct Window {
    start_ms: i64,
    /// The monotonic clock at its first record and at its last one.
    opened_ms: u64,
    fed_ms: u64,
    groups: BTreeMap<Vec<u8>, Group>,
    /// The input that it has used up, and the records that pass unchanged.
    held: Step,
    /// At least the size of its step.
    bytes: usize,
}

struct Group {
    has_key: bool,
    /// The MQTT topic of its first message.
    topic: Option<Vec<u8>>,
    /// For each aggregate, the number of its values and their sum, least or greatest.
    totals: Vec<(u64, f64)>,
}

impl Windows {
    pub fn new(select: Select, length_ms: i64, keys_max: usize, mark: Header) -> Windows {
        Windows {
            select,
            length_ms,
            keys_max,
            mark,
            open: BTreeMap::new(),
            keys: 0,
            bytes: 0,
        }
    }

    pub fn any_is_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Opens the window of a record. One that is less than a period late joins the open window, so
    /// that senders whose clocks differ a little do not close it in turn.
    pub fn enter(&mut self, now: Now, partition: u32, record: &RecordView<'_>, steps: &mut Steps) {
        let stamp_ms = record.timestamp_ms;
        let start_ms = stamp_ms.saturating_sub(stamp_ms.rem_euclid(self.length_ms));
        // The record may pass unchanged, or become a row with its key and its topic.
        let bytes = record.parts().bytes();
        let bytes = bytes + self.row_bytes(bytes - record.value.map_or(0, <[u8]>::len));
        let ends = |open: &Window| {
            let late_ms = open.start_ms.saturating_sub(start_ms);
            !(0..=self.length_ms).contains(&late_ms) || open.bytes + bytes > STEP_BYTES_MAX
        };
        if self.open.get(&partition).is_some_and(ends) {
            self.close(partition, steps);
        }
        let window = self.open.entry(partition).or_insert_with(|| Window {
            start_ms,
            opened_ms: now.mono_ms,
            ..Window::default()
        });
        window.fed_ms = now.mono_ms;
    }

    /// Adds a message to the window that it has entered. False if its key finds no room.
    pub fn aggregate(&mut self, partition: u32, row: &Row<'_>) -> bool {
        let key = key_of(row);
        let bytes = self.row_bytes(key.len() + row.topic.map_or(0, <[u8]>::len));
        let Some(window) = self.open.get_mut(&partition) else {
            return false;
        };
        if !window.groups.contains_key(key) && self.keys < self.keys_max {
            let group = Group {
                has_key: row.key.is_some(),
                topic: row.topic.map(<[u8]>::to_vec),
                totals: vec![(0, 0.0); self.select.aggregates.len()],
            };
            window.groups.insert(key.to_vec(), group);
            (self.keys, self.bytes) = (self.keys + 1, self.bytes + bytes);
            window.bytes += bytes;
        }
        let Some(group) = window.groups.get_mut(key) else {
            return false;
        };
        for (total, (kind, argument)) in group.totals.iter_mut().zip(&self.select.aggregates) {
            add(total, *kind, &argument.value(row));
        }
        true
    }

    /// Keeps a step until the partition's window closes. Gives it back if none is open.
    pub fn hold(&mut self, partition: u32, step: Step, steps: &mut Steps) -> Option<Step> {
        let Some(window) = self.open.get_mut(&partition) else {
            return Some(step);
        };
        window.bytes += step.bytes;
        self.bytes += step.bytes;
        window.held.append(step);
        if self.bytes > HELD_BYTES_MAX {
            self.close(partition, steps);
        }
        None
    }

    /// A window is overdue when the wall clock has passed its end and it has become quiet, or when
    /// it has been open for its whole length, whatever the clocks of its senders say.
    pub fn close_overdue(&mut self, now: Now, is_at_end: impl Fn(u32) -> bool, steps: &mut Steps) {
        let length_ms = self.length_ms as u64 + GRACE_MS;
        let is_overdue = |window: &Window| {
            let is_past = now.wall_ms >= window.start_ms.saturating_add_unsigned(length_ms);
            is_past && now.mono_ms >= window.fed_ms + GRACE_MS
                || now.mono_ms >= window.opened_ms + length_ms
        };
        let overdue = self
            .open
            .iter()
            .filter(|(at, it)| is_overdue(it) && is_at_end(**at));
        for partition in overdue.map(|(at, _)| *at).collect::<Vec<_>>() {
            self.close(partition, steps);
        }
    }

    pub fn close_all(&mut self, steps: &mut Steps) {
        while let Some((&partition, _)) = self.open.first_key_value() {
            self.close(partition, steps);
        }
    }

    fn close(&mut self, partition: u32, steps: &mut Steps) {
        let Some(mut window) = self.open.remove(&partition) else {
            return;
        };
        self.keys -= window.groups.len();
        self.bytes -= window.bytes;
        for (key, group) in window.groups {
            window
                .held
                .write(partition, self.row(window.start_ms, key, group));
        }
        steps.push(window.held);
    }

    fn row(&self, timestamp_ms: i64, key: Vec<u8>, group: Group) -> Record {
        let totals = group.totals.iter().zip(&self.select.aggregates);
        let aggregates: Vec<_> = totals
            .map(|(total, (kind, _))| result(*total, *kind))
            .collect();
        let key = group.has_key.then_some(key);
        let payload = self.select.json(&Row {
            topic: group.topic.as_deref(),
            key: key.as_deref(),
            timestamp_ms,
            window_ms: self.length_ms,
            aggregates: &aggregates,
            ..Row::default()
        });
        let topic = group.topic.map(|topic| Header {
            key: Bytes::from_static(TOPIC_HEADER),
            value: Some(topic.into()),
        });
        Record {
            timestamp_ms,
            key: key.map(Bytes::from),
            value: Some(payload.into()),
            headers: [self.mark.clone()].into_iter().chain(topic).collect(),
        }
    }

    /// At least the size of a row whose key and topic have so many bytes.
    fn row_bytes(&self, names_bytes: usize) -> usize {
        let fields = self.select.fields.iter();
        let fields =
            fields.map(|(name, it)| name.len() + NUMBER_BYTES + it.text_bytes(names_bytes));
        ROW_BYTES + names_bytes + fields.sum::<usize>()
    }
}

/// `count` takes every value but NULL. The others take numbers only.
fn add((count, total): &mut (u64, f64), kind: Aggregate, value: &Value<'_>) {
    *total = match (kind, value.number()) {
        (Aggregate::Count, _) if !value.is_null() => 0.0,
        (Aggregate::Count, _) | (_, None) => return,
        (Aggregate::Min, Some(number)) if *count > 0 => total.min(number),
        (Aggregate::Max, Some(number)) if *count > 0 => total.max(number),
        (_, Some(number)) => *total + number,
    };
    *count += 1;
}

fn result((count, total): (u64, f64), kind: Aggregate) -> Value<'static> {
    match kind {
        Aggregate::Count => Value::Number(count as f64),
        Aggregate::Avg => Some(total / count as f64).into(),
        _ => (count > 0).then_some(total).into(),
    }
}
