//! A map that tracks which of its values have been borrowed mutably.
//!
//! The forwarder stores its topics and partitions in such maps, so [`super::scheduler`] cannot miss
//! a change.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Deref, RangeBounds},
};

/// A `BTreeMap` that records the keys of changed values. Read access goes through `Deref`.
#[derive(Debug)]
pub(super) struct Tracked<K, V> {
    map: BTreeMap<K, V>,
    changed: BTreeSet<K>,
}

impl<K, V> Deref for Tracked<K, V> {
    type Target = BTreeMap<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.map
    }
}

impl<K: Ord + Copy, V> Tracked<K, V> {
    pub fn new() -> Self {
        Self {
            map: BTreeMap::new(),
            changed: BTreeSet::new(),
        }
    }

    pub fn insert(&mut self, key: K, value: V) {
        self.changed.insert(key);
        self.map.insert(key, value);
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let value = self.map.get_mut(key)?;
        self.changed.insert(*key);
        Some(value)
    }

    pub fn range_mut(&mut self, range: impl RangeBounds<K>) -> impl Iterator<Item = &mut V> {
        self.map.range_mut(range).map(|(key, value)| {
            self.changed.insert(*key);
            value
        })
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.range_mut(..)
    }

    pub fn retain(&mut self, keeps: impl Fn(&K) -> bool) {
        let removed = self.map.extract_if(.., |key, _| !keeps(key));
        self.changed.extend(removed.map(|(key, _)| key));
    }

    /// Counts a value as changed, because something that it depends on has changed.
    pub fn touch(&mut self, key: K) {
        self.changed.insert(key);
    }

    /// The keys that were inserted, changed or removed since they were last taken.
    pub fn changed(&self) -> impl Iterator<Item = K> {
        self.changed.iter().copied()
    }

    pub fn take_changed(&mut self) -> BTreeSet<K> {
        std::mem::take(&mut self.changed)
    }
}
