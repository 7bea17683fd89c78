//! The names and types that the last birth of each node and device has given.
//!
//! A birth that cannot be read or kept still ends the one before it, so that no metric gets a
//! wrong name.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use super::Address;
use super::payload::{Datatype, Metric, Payload};

/// The memory for the births of one rule. It suffices for about 100,000 metrics.
const BYTES_MAX: usize = 16 << 20;
/// The memory of a metric or a birth, besides its name.
const ENTRY_BYTES: usize = 112;
/// A stored birth must fit into a frame.
const STORED_BYTES_MAX: usize = 768 << 10;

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
    /// The place of each metric. An alias that the birth gives to two metrics has none.
    by_alias: HashMap<u64, Option<usize>>,
    by_name: HashMap<String, usize>,
}

/// This type is part of the stored format.
#[derive(Serialize, Deserialize)]
struct Stored {
    name: String,
    arrival_ms: i64,
    /// The name, alias and type of each metric.
    metrics: Vec<(String, Option<u64>, Option<Datatype>)>,
}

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
        let mut changes = Changes::from_iter(ended.take_while(ends).map(|it| (it.clone(), None)));
        for (name, _) in &changes {
            self.bytes -= self.all.remove(name).map_or(0, |it| it.bytes());
        }
        let Some(payload) = payload else {
            return changes;
        };
        let named = |it: &Metric| Some((it.name()?.to_owned(), it.alias, it.datatype()));
        let stored = Stored {
            name: name.clone(),
            arrival_ms,
            metrics: payload.metrics.iter().filter_map(named).collect(),
        };
        let encoded = postcard::to_vec(&stored).ok();
        let encoded = encoded.filter(|it| it.len() <= STORED_BYTES_MAX);
        if encoded.is_some() && self.insert(stored, now_ms) {
            changes.push((name, encoded));
        }
        changes
    }

    /// Loads a stored birth. Its earlier versions must not be passed.
    pub fn restore(&mut self, encoded: &[u8], stored_ms: i64) {
        if let Ok(stored) = postcard::from_bytes(encoded) {
            self.insert(stored, stored_ms);
        }
    }

    fn insert(&mut self, stored: Stored, stored_ms: i64) -> bool {
        let birth = Birth::new(stored, stored_ms);
        let fits = self.bytes + birth.bytes() <= BYTES_MAX;
        if fits {
            self.bytes += birth.bytes();
            self.all.insert(birth.stored.name.clone(), birth);
        }
        fits
    }

    pub fn forget_all(&mut self) -> Changes {
        let names = std::mem::take(self).all.into_keys();
        names.map(|name| (name, None)).collect()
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
        vec![(address.name(), postcard::to_vec(&birth.stored).ok())]
    }
}

impl Birth {
    fn new(stored: Stored, stored_ms: i64) -> Birth {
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
            by_alias,
            by_name,
        }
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
