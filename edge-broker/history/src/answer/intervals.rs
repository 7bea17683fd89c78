//! Summarises numbers for each topic and interval. This module does no I/O.
//!
//! Intervals begin at multiples of their length since 1970. Beyond the question's limit, the latest
//! interval is given up, so that those which remain are exact. Beyond the limit of memory, all are
//! given up, and only the span of each topic is followed, to find a length that would fit.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use edge_site::LogPosition;

/// The most memory for the intervals of one answer.
const BYTES_MAX: usize = 16 << 20;
/// The memory of a row.
const ROW_BYTES: usize = 80;
/// The memory of a topic, besides its name.
const TOPIC_BYTES: usize = 128;

/// The lengths that a refusal may propose, with their seconds.
const LENGTHS: [(&str, i64); 17] = [
    ("1s", 1),
    ("5s", 5),
    ("10s", 10),
    ("30s", 30),
    ("1m", 60),
    ("2m", 120),
    ("5m", 300),
    ("10m", 600),
    ("15m", 900),
    ("30m", 1800),
    ("1h", 3600),
    ("3h", 3 * 3600),
    ("6h", 6 * 3600),
    ("12h", 12 * 3600),
    ("1d", 86_400),
    ("7d", 7 * 86_400),
    ("30d", 30 * 86_400),
];

/// The numbers of one topic in one interval.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Summary {
    pub sum: f64,
    pub min: f64,
    pub max: f64,
    pub count: u64,
}

/// A topic, and the span of its numbers.
struct Series {
    topic: Bytes,
    first_ms: i64,
    last_ms: i64,
    count: u64,
}

impl Series {
    /// The most rows that it can have with intervals of this length.
    fn rows_max(&self, every_ms: i64) -> u64 {
        let [first, last] = [self.first_ms, self.last_ms].map(|ms| ms.div_euclid(every_ms));
        self.count.min(last.abs_diff(first).saturating_add(1))
    }
}

pub(super) struct Intervals {
    every_ms: i64,
    limit: Option<u64>,
    rows: BTreeMap<(i64, usize), Summary>,
    numbers: HashMap<Bytes, usize>,
    series: Vec<Series>,
    topic_bytes: usize,
    /// With a limit, the first message of each interval that was the latest when it began.
    beginnings: Vec<(i64, LogPosition)>,
    /// The start of the first interval that the limit has cut off.
    cut_ms: Option<i64>,
    is_too_large: bool,
}

impl Intervals {
    pub fn new(every_ms: i64, limit: Option<u64>) -> Intervals {
        Intervals {
            every_ms,
            limit,
            rows: BTreeMap::new(),
            numbers: HashMap::new(),
            series: Vec::new(),
            topic_bytes: 0,
            beginnings: Vec::new(),
            cut_ms: None,
            is_too_large: false,
        }
    }

    /// Takes the numbers in the order of their positions.
    pub fn add(&mut self, position: LogPosition, time_ms: i64, topic: &[u8], value: f64) {
        let start_ms = time_ms.saturating_sub(time_ms.rem_euclid(self.every_ms));
        if self.has_too_many_topics() || self.cut_ms.is_some_and(|cut_ms| start_ms >= cut_ms) {
            return;
        }
        let number = self.follow(topic, time_ms);
        if self.is_too_large {
            return;
        }
        if self.limit.is_some() && self.beginnings.last().is_none_or(|it| it.0 < start_ms) {
            self.beginnings.push((start_ms, position));
        }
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
        if self
            .limit
            .is_some_and(|limit| self.rows.len() as u64 > limit)
            && let Some((&(latest_ms, _), _)) = self.rows.last_key_value()
        {
            self.rows.split_off(&(latest_ms, 0));
            self.cut_ms = Some(latest_ms);
        }
        if self.bytes() > BYTES_MAX {
            self.is_too_large = true;
            self.rows.clear();
            self.beginnings = Vec::new();
        }
    }

    /// Adds a time to the span of a topic, and returns the number that stands for the topic.
    fn follow(&mut self, topic: &[u8], time_ms: i64) -> usize {
        let number = self.numbers.get(topic).copied().unwrap_or_else(|| {
            let topic = Bytes::copy_from_slice(topic);
            self.topic_bytes += topic.len() + TOPIC_BYTES;
            self.numbers.insert(topic.clone(), self.series.len());
            self.series.push(Series {
                topic,
                first_ms: time_ms,
                last_ms: time_ms,
                count: 0,
            });
            self.series.len() - 1
        });
        let series = &mut self.series[number];
        series.first_ms = series.first_ms.min(time_ms);
        series.last_ms = series.last_ms.max(time_ms);
        series.count += 1;
        number
    }

    /// Whether the topics alone exceed the memory, so that no length can fit.
    pub fn has_too_many_topics(&self) -> bool {
        self.topic_bytes > BYTES_MAX
    }

    /// If the intervals have exceeded the memory, says what to ask for instead.
    pub fn refusal(&self) -> Option<String> {
        if !self.is_too_large {
            return None;
        }
        let beginning_bytes = self.limit.map_or(0, |_| size_of::<(i64, LogPosition)>());
        let rows_max = BYTES_MAX.saturating_sub(self.topic_bytes) / (ROW_BYTES + beginning_bytes);
        let fits = |every_ms: i64| {
            let rows = self.series.iter().map(|it| it.rows_max(every_ms));
            every_ms > self.every_ms && rows.sum::<u64>() <= rows_max as u64
        };
        let remedy = match LENGTHS.iter().find(|(_, seconds)| fits(seconds * 1000)) {
            Some((length, _)) => format!("use every={length}, a shorter period or fewer topics"),
            None => "ask for fewer topics".to_owned(),
        };
        let mebibytes = BYTES_MAX >> 20;
        Some(format!(
            "the intervals of this answer need more than {mebibytes} MiB: {remedy}"
        ))
    }

    /// The start of the first interval that the limit has cut off, and the first message from
    /// that time on.
    pub fn cut(&self) -> Option<(i64, LogPosition)> {
        let cut_ms = self.cut_ms?;
        let first = self.beginnings.iter().find(|it| it.0 >= cut_ms)?;
        Some((cut_ms, first.1))
    }

    /// Takes the earliest row: the start of its interval, its topic and its numbers.
    pub fn pop_first(&mut self) -> Option<(i64, &[u8], Summary)> {
        let ((start_ms, number), summary) = self.rows.pop_first()?;
        Some((start_ms, &self.series[number].topic, summary))
    }

    pub fn bytes(&self) -> usize {
        self.rows.len() * ROW_BYTES + self.topic_bytes + size_of_val(&self.beginnings[..])
    }
}
