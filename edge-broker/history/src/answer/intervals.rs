//! Summarises numbers for each topic and interval. This module does no I/O.
//!
//! Intervals begin at multiples of their length since 1970. Beyond the limit, the latest interval
//! is given up, so that those which remain are exact.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;

/// The most rows that are collected.
const ROWS_MAX: u64 = 50_000;
/// The memory of a row.
const ROW_BYTES: usize = 80;
/// The most memory for the names of the topics.
const NAME_BYTES_MAX: usize = 4 << 20;

/// The numbers of one topic in one interval.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Summary {
    pub sum: f64,
    pub min: f64,
    pub max: f64,
    pub count: u64,
}

pub(super) struct Intervals {
    every_ms: i64,
    rows_max: usize,
    rows: BTreeMap<(i64, usize), Summary>,
    numbers: HashMap<Bytes, usize>,
    topics: Vec<Bytes>,
    name_bytes: usize,
    cut_ms: Option<i64>,
}

impl Intervals {
    pub fn new(every_ms: i64, limit: u64) -> Intervals {
        Intervals {
            every_ms,
            rows_max: limit.min(ROWS_MAX) as usize,
            rows: BTreeMap::new(),
            numbers: HashMap::new(),
            topics: Vec::new(),
            name_bytes: 0,
            cut_ms: None,
        }
    }

    pub fn add(&mut self, time_ms: i64, topic: &[u8], value: f64) {
        let start_ms = time_ms.saturating_sub(time_ms.rem_euclid(self.every_ms));
        if self.cut_ms.is_some_and(|cut_ms| start_ms >= cut_ms) {
            return;
        }
        let Some(number) = self.number_of(topic) else {
            return self.cut_at(start_ms);
        };
        let summary = self.rows.entry((start_ms, number)).or_insert(Summary {
            sum: 0.0,
            min: value,
            max: value,
            count: 0,
        });
        summary.sum += value;
        summary.min = summary.min.min(value);
        summary.max = summary.max.max(value);
        summary.count += 1;
        if self.rows.len() > self.rows_max
            && let Some((&(latest_ms, _), _)) = self.rows.last_key_value()
        {
            self.cut_at(latest_ms);
        }
    }

    /// The number that stands for a topic, or `None` if there is no room for its name.
    fn number_of(&mut self, topic: &[u8]) -> Option<usize> {
        if let Some(number) = self.numbers.get(topic) {
            return Some(*number);
        }
        if self.name_bytes >= NAME_BYTES_MAX {
            return None;
        }
        let topic = Bytes::copy_from_slice(topic);
        self.name_bytes += topic.len() + ROW_BYTES;
        self.numbers.insert(topic.clone(), self.topics.len());
        self.topics.push(topic);
        Some(self.topics.len() - 1)
    }

    fn cut_at(&mut self, start_ms: i64) {
        self.rows.split_off(&(start_ms, 0));
        self.cut_ms = Some(start_ms);
    }

    /// The start of the first interval that was given up.
    pub fn cut_ms(&self) -> Option<i64> {
        self.cut_ms
    }

    /// Takes the earliest row: the start of its interval, its topic and its numbers.
    pub fn pop_first(&mut self) -> Option<(i64, &[u8], Summary)> {
        let ((start_ms, number), summary) = self.rows.pop_first()?;
        Some((start_ms, &self.topics[number], summary))
    }

    pub fn bytes(&self) -> usize {
        self.rows.len() * ROW_BYTES + self.name_bytes
    }
}
