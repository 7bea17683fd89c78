//! Tells a row that comes after one of a later period, for windows that store nothing about a key.

use std::collections::HashMap;

use crate::engine::KeyHash;

pub struct LatestRows {
    /// The beginning of each key's latest period that has had a row since the rule started.
    starts_ms: HashMap<KeyHash, i64>,
    /// Beyond this number, all keys are forgotten.
    keys_max: usize,
    pub wall_ms: i64,
}

impl LatestRows {
    pub fn new(keys_max: usize) -> LatestRows {
        LatestRows {
            starts_ms: HashMap::new(),
            keys_max,
            wall_ms: i64::MIN,
        }
    }

    /// Notes a row, and returns whether it is late.
    pub fn note(&mut self, key: KeyHash, start_ms: i64) -> bool {
        match self.starts_ms.get(&key) {
            // A period in the future is from a wrong clock, and proves nothing.
            Some(&latest_ms) if start_ms < latest_ms && latest_ms <= self.wall_ms => return true,
            None if self.starts_ms.len() >= self.keys_max => self.starts_ms.clear(),
            _ => {}
        }
        self.starts_ms.insert(key, start_ms);
        false
    }
}
