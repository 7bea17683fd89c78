//! The aggregates of one key in one window, their stored form, and the row that they make.

use edge_site::Record;
use history::Counter;
use kafka_wire::Bytes;
use routes::Sources;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::Reading;
use crate::expr::{Aggregate, Row, Select, Value};

/// The size limit for the JSON values of a group's `first` and `last` aggregates, divided equally
/// among them.
const VALUE_BYTES_MAX: usize = 256 << 10;

/// The longest key of a group. With a longer one, its state might not fit into a frame.
const KEY_BYTES_MAX: usize = 256 << 10;

/// The description of a window that is stored with each of its groups. This type is part of the
/// stored format.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Extent {
    pub partition: u32,
    pub start_ms: i64,
    /// The offset of the window's first record.
    pub first: i64,
    /// The offset of the window's last record.
    pub last: i64,
    /// The timestamp of the window's last record.
    pub last_ms: i64,
    /// Whether the period may have other rows, which may count the same messages.
    pub is_partial: bool,
}

/// The aggregates of one key in one window.
pub struct Group {
    sources: Sources,
    content: Content,
    /// The offset of the last record that its stored state covers; none if it is not stored.
    pub stored_to: Option<i64>,
    /// Whether the group has changed since it was last stored.
    pub is_changed: bool,
}

/// The part of a group that is stored as it is.
#[derive(Serialize, Deserialize)]
struct Content {
    has_key: bool,
    output_topic: Option<Vec<u8>>,
    /// The offset of its first message.
    first: i64,
    totals: Vec<Total>,
}

/// The running state of one aggregate. This type is part of the stored format.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Total {
    /// The number of values aggregated.
    count: u64,
    /// The sum, minimum or maximum of the values.
    number: f64,
    /// The first or the last value, as JSON.
    kept: Vec<u8>,
}

/// The contribution of one message to each aggregate.
pub struct Addition(Vec<Total>);

impl Addition {
    /// Evaluates the aggregates' arguments for a row. Returns `None` if the key or a value is too
    /// large to store.
    pub fn of(select: &Select, key: &[u8], row: &Row<'_>) -> Option<Addition> {
        let all = select.aggregates.iter();
        let stored_count = all.clone().filter(|(kind, _)| stores_value(*kind)).count();
        let totals: Vec<_> = all
            .map(|(kind, it)| Total::of(*kind, &it.value(row)))
            .collect();
        let fits = totals
            .iter()
            .all(|it| it.kept.len() * stored_count <= VALUE_BYTES_MAX);
        (fits && key.len() <= KEY_BYTES_MAX).then_some(Addition(totals))
    }

    /// Replaces the argument of each `increase` by its growth. Without `counters`, it adds nothing.
    pub fn count(&mut self, select: &Select, mut counters: Option<&mut Vec<Counter>>) {
        let all = self.0.iter_mut().zip(&select.aggregates);
        let increases = all.filter(|(_, (kind, _))| *kind == Aggregate::Increase);
        for (at, (total, _)) in increases.enumerate() {
            match &mut counters {
                Some(counters) if total.count > 0 => {
                    counters.resize_with(counters.len().max(at + 1), Counter::default);
                    total.number = counters[at].advance(total.number);
                }
                _ => total.count = 0,
            }
        }
    }
}

impl Group {
    /// Creates an empty group for the message that is about to be added.
    pub fn new(select: &Select, &Reading { view, row, .. }: &Reading<'_>) -> Group {
        Group {
            sources: Sources::of(view),
            content: Content {
                has_key: row.key.is_some(),
                output_topic: row.output_topic.map(<[u8]>::to_vec),
                first: view.record.offset,
                totals: vec![Total::default(); select.aggregates.len()],
            },
            stored_to: None,
            is_changed: true,
        }
    }

    /// Adds a message, unless the stored state already covers it. Returns `false` for a replayed
    /// message that predates the group, and so was not aggregated the first time either.
    pub fn add(&mut self, select: &Select, reading: &Reading<'_>, addition: Addition) -> bool {
        let Reading { view, row, .. } = reading;
        if Some(view.record.offset) <= self.stored_to {
            return view.record.offset >= self.content.first;
        }
        self.sources.add(view);
        (row.looked_up()).for_each(|topic| self.sources.add_topic(topic.as_bytes()));
        let totals = self.content.totals.iter_mut().zip(addition.0);
        for ((total, more), (kind, _)) in totals.zip(&select.aggregates) {
            total.add(*kind, more);
        }
        self.is_changed = true;
        true
    }

    /// The part of the group's memory that depends on the messages.
    pub fn bytes(&self) -> usize {
        let value_bytes: usize = self.content.totals.iter().map(|it| it.kept.len()).sum();
        value_bytes + self.sources.bytes() + self.content.output_topic.as_ref().map_or(0, Vec::len)
    }

    pub fn encode(&self, extent: Extent, key: &[u8]) -> Vec<u8> {
        let sources = self.sources.to_bytes();
        postcard::to_vec(&(extent, key, &sources[..], &self.content)).unwrap_or_default()
    }

    /// Takes the window, the key and the group from the front of a stored state.
    pub fn decode<'s>(state: &mut &'s [u8]) -> Option<(Extent, &'s [u8], Group)> {
        let ((extent, key, sources, content), rest): ((Extent, _, &[u8], _), _) =
            postcard::take_from_bytes(state).ok()?;
        *state = rest;
        let group = Group {
            sources: Sources::from_bytes(sources)?,
            content,
            stored_to: Some(extent.last),
            is_changed: false,
        };
        Some((extent, key, group))
    }

    pub fn row(
        &self,
        select: &Select,
        rule: &Bytes,
        (extent, window_ms): (Extent, i64),
        key: &[u8],
    ) -> Record {
        let totals = self.content.totals.iter();
        let stored_values: Vec<_> = totals.clone().map(Total::stored_value).collect();
        let all = totals.zip(&stored_values).zip(&select.aggregates);
        let aggregates: Vec<_> = all
            .map(|((total, stored_value), (kind, _))| total.result(*kind, stored_value))
            .collect();
        let key = self.content.has_key.then_some(key);
        let payload = select.payload(&Row {
            topic: self.sources.topic(),
            key,
            timestamp_ms: extent.start_ms,
            window_ms,
            aggregates: &aggregates,
            ..Row::default()
        });
        let topic = self.content.output_topic.as_deref();
        Record {
            timestamp_ms: extent.start_ms,
            key: key.map(Bytes::copy_from_slice),
            value: payload.map(Bytes::from),
            headers: self.sources.output_headers(rule, topic),
        }
    }
}

fn stores_value(kind: Aggregate) -> bool {
    matches!(kind, Aggregate::First | Aggregate::Last)
}

impl Total {
    /// `count`, `first` and `last` take every value but NULL. The others take numbers only.
    fn of(kind: Aggregate, value: &Value<'_>) -> Total {
        let mut total = Total::default();
        if kind == Aggregate::Count || stores_value(kind) {
            total.count = u64::from(!value.is_null());
        } else if let Some(number) = value.number() {
            total.count = 1;
            total.number = number;
        }
        if stores_value(kind) {
            value.write(&mut total.kept);
        }
        total
    }

    fn add(&mut self, kind: Aggregate, more: Total) {
        match kind {
            _ if more.count == 0 => {}
            Aggregate::First if self.count > 0 => {}
            Aggregate::First | Aggregate::Last => self.kept = more.kept,
            Aggregate::Min if self.count > 0 => self.number = self.number.min(more.number),
            Aggregate::Max if self.count > 0 => self.number = self.number.max(more.number),
            _ => self.number += more.number,
        }
        self.count += more.count;
    }

    fn stored_value(&self) -> Json {
        match self.kept.is_empty() {
            true => Json::Null,
            false => serde_json::from_slice(&self.kept).unwrap_or_default(),
        }
    }

    fn result<'a>(&self, kind: Aggregate, stored_value: &'a Json) -> Value<'a> {
        match kind {
            Aggregate::Count => Value::Number(self.count as f64),
            Aggregate::Avg => Some(self.number / self.count as f64).into(),
            Aggregate::First | Aggregate::Last => Value::Json(stored_value),
            // A sum of differences has noise in its last digits, which no meter has sent.
            Aggregate::Increase if self.count > 0 => {
                format!("{:.9e}", self.number).parse::<f64>().ok().into()
            }
            _ => (self.count > 0).then_some(self.number).into(),
        }
    }
}
