//! Recognises a reading that comes from a spool after a newer one of the same key.
//!
//! Live input is never judged by its date, because clocks can be wrong. The dates are kept only in
//! memory, so that a reading which changes nothing causes no write.

use std::collections::HashMap;

use edge_site::Recency;

use super::deadband::KeyHash;

pub struct Newest {
    /// The timestamp of the last reading that counted, for up to `keys_max` keys.
    timestamps_ms: HashMap<KeyHash, i64>,
    keys_max: usize,
    /// Set while the input is from a spool, to how far that gateway's clock is behind the leader's.
    pub spool_clock_behind_ms: Option<i64>,
}

impl Newest {
    pub fn new(keys_max: usize) -> Newest {
        Newest {
            timestamps_ms: HashMap::new(),
            keys_max,
            spool_clock_behind_ms: None,
        }
    }

    pub fn note(&mut self, key: KeyHash, timestamp_ms: i64) {
        if self.timestamps_ms.len() < self.keys_max || self.timestamps_ms.contains_key(&key) {
            self.timestamps_ms.insert(key, timestamp_ms);
        }
    }

    /// Whether a newer reading has counted already. `written_ms` is the timestamp of the key's last
    /// output, which outlasts a restart.
    pub fn supersedes(
        &self,
        key: KeyHash,
        timestamp_ms: i64,
        written_ms: Option<i64>,
        now_ms: i64,
    ) -> bool {
        let Some(behind_ms) = self.spool_clock_behind_ms else {
            return false;
        };
        let Some(newest_ms) = self.timestamps_ms.get(&key).copied().or(written_ms) else {
            return false;
        };
        // A rule reads no frames, so it dates both readings by their timestamps.
        let reading = Recency::of_copy(timestamp_ms.saturating_add(behind_ms));
        // A date in the future is from a wrong clock, and proves nothing.
        newest_ms <= now_ms && reading.is_older_than(Recency::of_copy(newest_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_spooled_input_that_is_older_on_the_leaders_clock_is_superseded() {
        let (key, now_ms) = ([1; 16], 200_000);
        let mut newest = Newest::new(1);
        newest.note(key, 100_000);
        assert!(!newest.supersedes(key, 50_000, None, now_ms), "it is live");
        newest.spool_clock_behind_ms = Some(0);
        assert!(newest.supersedes(key, 50_000, None, now_ms));
        assert!(!newest.supersedes(key, 100_000, None, now_ms));
        assert!(!newest.supersedes(key, 50_000, None, 60_000), "set back");
        assert!(!newest.supersedes([2; 16], 50_000, None, now_ms));
        assert!(newest.supersedes([2; 16], 50_000, Some(60_000), now_ms));
        newest.spool_clock_behind_ms = Some(90_000);
        assert!(!newest.supersedes(key, 50_000, None, now_ms));
    }
}
