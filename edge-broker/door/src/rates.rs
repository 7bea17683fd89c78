//! The recent rate of each client's messages, for the lists of clients.
//!
//! ```text
//! a connection's total ──▶ what is new since the last note ──▶ this period │ the one before
//! ```
//! A publish only raises its connection's total. A door notes the totals when a period ends, when a
//! connection ends and before it lists its clients. The counts belong to the client's name, so they
//! outlast a reconnect.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use base::lock;

/// The length of a period. A rate covers between one and two of them.
pub const PERIOD_S: u64 = 5;

/// The most clients that are counted in one period, at about 20 bytes each.
const CLIENTS_MAX: usize = 50_000;

/// The part of one connection's total that has been noted.
#[derive(Debug, Default)]
pub struct Noted(AtomicU64);

impl Noted {
    /// Begins again, for a total that was set to 0.
    pub fn clear(&self) {
        self.0.store(0, Relaxed);
    }
}

/// The recent messages of one door's clients.
#[derive(Debug)]
pub struct Rates {
    hasher: RandomState,
    /// The period before, and the current one.
    periods: Mutex<[Period; 2]>,
}

#[derive(Debug)]
struct Period {
    begun: Instant,
    /// The number of messages, by a hash of the client's name.
    counts: HashMap<u64, u64>,
}

impl Period {
    fn new(begun: Instant) -> Period {
        let counts = HashMap::new();
        Period { begun, counts }
    }
}

impl Default for Rates {
    fn default() -> Rates {
        Rates {
            hasher: RandomState::new(),
            periods: Mutex::new([Instant::now(); 2].map(Period::new)),
        }
    }
}

impl Rates {
    /// Counts the messages that a connection has received since its last note.
    pub fn note(&self, client: impl Hash, total: u64, noted: &Noted) {
        let count = total.saturating_sub(noted.0.fetch_max(total, Relaxed));
        if count == 0 {
            return;
        }
        let key = self.hasher.hash_one(client);
        let counts = &mut lock(&self.periods)[1].counts;
        if counts.len() < CLIENTS_MAX || counts.contains_key(&key) {
            *counts.entry(key).or_default() += count;
        }
    }

    /// Begins a new period, and forgets the one before the last.
    pub fn turn(&self, now: Instant) {
        let [before, current] = &mut *lock(&self.periods);
        *before = std::mem::replace(current, Period::new(now));
    }

    /// The messages a second that were noted for a client.
    pub fn per_s(&self, client: impl Hash, now: Instant) -> f64 {
        let key = self.hasher.hash_one(client);
        let periods = lock(&self.periods);
        let count: u64 = periods.iter().filter_map(|it| it.counts.get(&key)).sum();
        let seconds = now.duration_since(periods[0].begun).as_secs_f64();
        count as f64 / seconds.max(1.0)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_rate_outlasts_a_reconnect_and_ends_after_two_periods() {
        let (rates, begun) = (Rates::default(), Instant::now());
        let at = |second| begun + Duration::from_secs(second);
        rates.turn(at(0));
        let (first, second) = (Noted::default(), Noted::default());
        rates.note("press", 30, &first);
        rates.turn(at(5));
        rates.note("press", 50, &first);
        rates.note("press", 30, &second);
        rates.note("press", 30, &second);
        assert_eq!(rates.per_s("press", at(8)), 10.0);
        assert_eq!(rates.per_s("lamp", at(8)), 0.0);
        rates.turn(at(10));
        assert_eq!(rates.per_s("press", at(10)), 10.0);
        rates.turn(at(15));
        assert_eq!(rates.per_s("press", at(15)), 0.0);
    }
}
