//! The names and types that the last birth of each node and device has given.
//!
//! A birth that cannot be read or kept still ends the one before it, so that no metric gets a
//! wrong name.
//!
//! A birth that is too large for a frame is stored in parts. The name of each further part has a
//! fourth level with its number, which no topic can name. So version 0.9 uses just the first.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use super::Address;
use super::payload::{Datatype, Metric, Payload};

/// The memory for the births of one rule. It suffices for about 100,000 metrics.
const BYTES_MAX: usize = 16 << 20;
/// The memory of a metric or a birth, besides its name.
const ENTRY_BYTES: usize = 112;
/// The size of the metrics in one stored part of a birth, which must fit into a frame.
const PART_BYTES_MAX: usize = 768 << 10;
/// The most that a stored metric takes besides its name.
const STORED_METRIC_BYTES: usize = 20;

/// A birth that is in use is stored again after this long, so that retention does not delete it.
const REFRESH_MS: u64 = 86_400_000;

/// The births to store, each under the name of its node or device. `None` removes one.
pub type Changes = Vec<(String, Option<Vec<u8>>)>;

#[derive(Default)]
pub struct Births {
    /// The key is `GROUP/NODE/DEVICE`, with an empty device for the node itself.
    all: BTreeMap<String, Birth>,
    bytes: usize,
}

pub struct Birth {
    stored: Stored,
    stored_ms: i64,
    /// The number of records in which it is stored.
    parts: usize,
    /// The place of each metric. An alias that the birth gives to two metrics has none.
    by_alias: HashMap<u64, Option<usize>>,
    by_name: HashMap<String, usize>,
}

/// This type is part of the stored format.
#[derive(Serialize, Deserialize)]
struct Stored {
    name: String,
    arrival_ms: i64,
    metrics: Vec<StoredMetric>,
}

/// The name, alias and type of a metric.
type StoredMetric = (String, Option<u64>, Option<Datatype>);

impl Births {
    /// Takes in a birth, or forgets the previous one if there is no `payload`.
    pub fn handle_birth(
        &mut self,
        address: &Address<'_>,
        payload: Option<&Payload>,
        (arrival_ms, now_ms): (i64, i64),
    ) -> Changes {
        let name = address.name();
        let ends =
            |other: &&String| **other == name || address.is_of_node() && other.starts_with(&name);
        let ended = self.all.range(name.clone()..).map(|(name, _)| name);
        let mut changes = Changes::new();
        for name in Vec::from_iter(ended.take_while(ends).cloned()) {
            if let Some(birth) = self.all.remove(&name) {
                self.bytes -= birth.bytes();
                changes.extend(birth.removals());
            }
        }
        let Some(payload) = payload else {
            return changes;
        };
        let named = |it: &Metric| Some((it.name()?.to_owned(), it.alias, it.datatype()));
        let fits = |it: &StoredMetric| stored_bytes(it) <= PART_BYTES_MAX;
        let stored = Stored {
            name,
            arrival_ms,
            metrics: payload
                .metrics
                .iter()
                .filter_map(named)
                .filter(fits)
                .collect(),
        };
        let parts = stored.encode();
        if self.insert(Birth::new(stored, now_ms, parts.len())) {
            changes.extend(parts);
        }
        changes
    }

    /// Loads the last version of each stored part, with the time at which it was stored.
    pub fn restore(&mut self, parts: impl IntoIterator<Item = (Vec<u8>, i64)>) {
        let decode = |(encoded, stored_ms): (Vec<u8>, i64)| {
            let part: Stored = postcard::from_bytes(&encoded).ok()?;
            Some((part.name.clone(), (part, stored_ms)))
        };
        let mut parts = BTreeMap::from_iter(parts.into_iter().filter_map(decode));
        while let Some((name, (mut stored, stored_ms))) = parts.pop_first() {
            let mut count = 1;
            while let Some((part, _)) = parts.remove(&part_name(&name, count)) {
                count += 1;
                if part.arrival_ms == stored.arrival_ms {
                    stored.metrics.extend(part.metrics);
                }
            }
            self.insert(Birth::new(stored, stored_ms, count));
        }
    }

    fn insert(&mut self, birth: Birth) -> bool {
        let fits = self.bytes + birth.bytes() <= BYTES_MAX;
        if fits {
            self.bytes += birth.bytes();
            self.all.insert(birth.stored.name.clone(), birth);
        }
        fits
    }

    pub fn forget_all(&mut self) -> Changes {
        let all = std::mem::take(self).all;
        all.values().flat_map(Birth::removals).collect()
    }

    pub fn get(&self, address: &Address<'_>) -> Option<&Birth> {
        self.all.get(&address.name())
    }

    /// Whether the node or the device was born again after a message that arrived at this time.
    pub fn has_newer(&self, address: &Address<'_>, arrival_ms: i64) -> bool {
        let births = [self.get(address), self.all.get(&address.node_name())];
        (births.into_iter().flatten()).any(|it| it.stored.arrival_ms > arrival_ms)
    }

    /// Returns the birth for a message again if it was last stored long ago.
    pub fn refresh(&mut self, address: &Address<'_>, now_ms: i64) -> Changes {
        let birth = self.all.get_mut(&address.name());
        let Some(birth) = birth.filter(|it| it.stored_ms.abs_diff(now_ms) >= REFRESH_MS) else {
            return Changes::new();
        };
        birth.stored_ms = now_ms;
        let parts = birth.stored.encode();
        birth.parts = birth.parts.max(parts.len());
        parts
    }
}

fn part_name(birth: &str, number: usize) -> String {
    match number {
        0 => birth.to_owned(),
        _ => format!("{birth}/{number}"),
    }
}

fn stored_bytes(metric: &StoredMetric) -> usize {
    STORED_METRIC_BYTES + metric.0.len()
}

impl Stored {
    /// The parts to store, each of which has the form of a birth.
    fn encode(&self) -> Changes {
        let (mut parts, mut rest) = (Changes::new(), &self.metrics[..]);
        while parts.is_empty() || !rest.is_empty() {
            let mut bytes = 0;
            let fits = |metric: &&StoredMetric| {
                let is_first = bytes == 0;
                bytes += stored_bytes(metric);
                is_first || bytes <= PART_BYTES_MAX
            };
            let (metrics, later) = rest.split_at(rest.iter().take_while(fits).count());
            let name = part_name(&self.name, parts.len());
            let encoded = postcard::to_vec(&(&name, self.arrival_ms, metrics)).ok();
            parts.push((name, encoded));
            rest = later;
        }
        parts
    }
}

impl Birth {
    fn new(stored: Stored, stored_ms: i64, parts: usize) -> Birth {
        let (mut by_alias, mut by_name) = (HashMap::new(), HashMap::new());
        for (at, (name, alias, _)) in stored.metrics.iter().enumerate() {
            let at = *by_name.entry(name.clone()).or_insert(at);
            if let Some(alias) = alias {
                let place = by_alias.entry(*alias).or_insert(Some(at));
                place.take_if(|other| *other != at);
            }
        }
        Birth {
            stored,
            stored_ms,
            parts,
            by_alias,
            by_name,
        }
    }

    fn removals(&self) -> impl Iterator<Item = (String, Option<Vec<u8>>)> {
        (0..self.parts).map(|number| (part_name(&self.stored.name, number), None))
    }

    fn bytes(&self) -> usize {
        let names = self.stored.metrics.iter().map(|it| &it.0);
        let names = names.chain([&self.stored.name]);
        names.map(|name| ENTRY_BYTES + 2 * name.len()).sum()
    }

    /// The name and the type of a metric.
    pub(super) fn find(&self, metric: &Metric) -> Option<(&str, Option<Datatype>)> {
        let at = match metric.name() {
            Some(name) => *self.by_name.get(name)?,
            None => (*self.by_alias.get(&metric.alias?)?)?,
        };
        let (name, _, datatype) = &self.stored.metrics[at];
        Some((name, *datatype))
    }
}
