//! Dates the lines of a payload in line protocol. This module does no I/O.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use payload::Point;

/// A line may be this far ahead of its arrival, as prices and forecasts are.
const AHEAD_MS_MAX: i64 = 31 * 86_400_000;

/// Gives the lines of one payload their times, one after the other.
pub(super) struct Times {
    arrival_ms: i64,
    /// The time of the first line that has no plausible one.
    default_ns: i128,
    /// For the hash of a series and a field, how many milliseconds from `default_ns` on are taken.
    /// It has at most one entry for each field that is written.
    taken_ms: HashMap<u64, u32>,
}

impl Times {
    pub fn new(arrival_ms: i64, default_ns: i128) -> Times {
        Times {
            arrival_ms,
            default_ns,
            taken_ms: HashMap::new(),
        }
    }

    /// The time at which a line is stored, which is the same each time that its payload is sent.
    pub fn ns_of(&mut self, point: &Point<'_>) -> i128 {
        match self.own_ns(point) {
            Some(ns) => ns.into(),
            None => self.default_ns + i128::from(self.take_ms(point)) * 1_000_000,
        }
    }

    /// The line's time, if it has a plausible one. The protocol does not name the unit, but a time
    /// is plausible in at most one of seconds, milliseconds, microseconds and nanoseconds.
    fn own_ns(&self, point: &Point<'_>) -> Option<i64> {
        // The check allows a reading its own lead.
        let horizon_ms = (self.arrival_ms).saturating_add(AHEAD_MS_MAX - routes::AHEAD_MS_MAX);
        let in_each_unit = [1, 1000, 1_000_000, 1_000_000_000].into_iter();
        in_each_unit
            .filter_map(|unit_ns| point.timestamp?.checked_mul(unit_ns))
            .find(|ns| routes::check_own_time(ns / 1_000_000, horizon_ms).is_ok())
    }

    /// The first millisecond at which the line overwrites no value of an earlier one. The digits
    /// below it keep messages apart.
    fn take_ms(&mut self, point: &Point<'_>) -> u32 {
        // The order of the tags does not matter.
        let tags = point.tags.iter().map(hash).fold(0, u64::wrapping_add);
        let series = hash((&point.measurement, tags));
        let keys = point.fields.iter().map(|(name, ..)| hash((series, name)));
        let taken = keys.clone().filter_map(|key| self.taken_ms.get(&key));
        let free_ms = taken.copied().max().unwrap_or(0);
        self.taken_ms.extend(keys.map(|key| (key, free_ms + 1)));
        free_ms
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}
