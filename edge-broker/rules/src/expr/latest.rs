//! The function `latest`, which gives the last value of another MQTT topic.

use std::cell::OnceCell;
use std::sync::Arc;

use serde_json::Value as Json;

use super::path::{Part, find};
use super::{Expr, Function, Row, Value};

/// No longer topic is looked up.
const TOPIC_BYTES_MAX: usize = 1024;

/// The last payload of an MQTT topic.
pub struct LastValue {
    pub json: Json,
    pub arrival_ms: i64,
    pub expiry_s: Option<u32>,
    /// The further MQTT topics whose denials cover it.
    pub input_topics: Vec<String>,
}

/// Knows the values that were stored before the message which a rule is working on.
pub trait LastValues {
    fn get(&self, topic: &str) -> Option<Arc<LastValue>>;
}

/// The values that the expressions of one row have asked for.
pub struct Lookups<'s> {
    source: &'s dyn LastValues,
    /// A linked list, because expressions borrow from its entries while it grows.
    first: OnceCell<Box<Lookup>>,
}

struct Lookup {
    topic: String,
    value: Option<Arc<LastValue>>,
    next: OnceCell<Box<Lookup>>,
}

impl<'s> Lookups<'s> {
    pub fn new(source: &'s dyn LastValues) -> Lookups<'s> {
        let first = OnceCell::new();
        Lookups { source, first }
    }

    fn get(&self, topic: &str) -> Option<&LastValue> {
        let mut link = &self.first;
        loop {
            let lookup = link.get_or_init(|| {
                Box::new(Lookup {
                    topic: topic.to_owned(),
                    value: self.source.get(topic),
                    next: OnceCell::new(),
                })
            });
            if lookup.topic == topic {
                return lookup.value.as_deref();
            }
            link = &lookup.next;
        }
    }

    fn topics(&self) -> impl Iterator<Item = &str> {
        let all = std::iter::successors(self.first.get(), |it| it.next.get());
        let topics = all.flat_map(|lookup| {
            let inputs = lookup.value.iter().flat_map(|it| &it.input_topics);
            std::iter::once(&lookup.topic).chain(inputs)
        });
        topics.map(String::as_str)
    }
}

impl<'a> Row<'a> {
    /// The MQTT topics that `latest` has read for this row so far, and those that guard them.
    pub fn looked_up(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.lookups.into_iter().flat_map(Lookups::topics)
    }
}

/// Evaluates `latest(topic, seconds).path`.
pub(super) fn value<'a>(arguments: &'a [Expr], path: &[Part], row: &Row<'a>) -> Option<&'a Json> {
    let topic = arguments[0].typed(row, Value::into_text)?;
    let last = (topic.len() <= TOPIC_BYTES_MAX).then(|| row.lookups?.get(&topic))??;
    let age_ms = row.timestamp_ms.saturating_sub(last.arrival_ms);
    if (last.expiry_s).is_some_and(|expiry_s| age_ms >= i64::from(expiry_s) * 1000) {
        return None;
    }
    if let Some(seconds) = arguments.get(1)
        && age_ms as f64 > seconds.typed(row, |it| it.number())? * 1000.0
    {
        return None;
    }
    find(&last.json, path)
}

/// How all topics begin and end that one call of `latest` can ask for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Affixes {
    prefix: String,
    /// This is `None` if the prefix is the whole topic.
    suffix: Option<String>,
}

impl Affixes {
    pub(super) fn of(topic: &Expr) -> Affixes {
        let pieces = pieces(topic);
        let fixed = pieces.iter().take_while(|it| it.is_some()).count();
        let last = pieces.iter().rposition(Option::is_none);
        Affixes {
            prefix: pieces[..fixed].iter().flatten().copied().collect(),
            suffix: last.map(|at| pieces[at..].iter().flatten().copied().collect()),
        }
    }

    /// Whether the first level is fixed, and is none of the gateway's own.
    pub(super) fn is_anchored(&self) -> bool {
        let is_fixed = self.suffix.is_none() || self.prefix.contains('/');
        is_fixed && routes::is_output_topic(self.prefix.as_bytes())
    }

    /// Whether there is only one such topic.
    pub fn is_whole(&self) -> bool {
        self.suffix.is_none()
    }

    pub fn matches(&self, topic: &[u8]) -> bool {
        let rest = topic.strip_prefix(self.prefix.as_bytes());
        rest.is_some_and(|rest| match &self.suffix {
            Some(suffix) => rest.ends_with(suffix.as_bytes()),
            None => rest.is_empty(),
        })
    }
}

/// The operands of `||`, with `None` for each that depends on the message.
fn pieces(expr: &Expr) -> Vec<Option<&str>> {
    match expr {
        Expr::Literal(value) => vec![value.text()],
        Expr::Call(Function::Concat, parts) => parts.iter().flat_map(pieces).collect(),
        _ => vec![None],
    }
}
