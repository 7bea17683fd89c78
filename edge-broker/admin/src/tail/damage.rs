//! Handles damaged records in a tail, which waits for the store to salvage them and otherwise skips
//! them.
//!
//! ```text
//! offsets   184 185 │186 187 188│ 189 190        186 to 188 are damaged
//!                    wait, look again: salvaged? go on with what is left, else with 189
//! ```
//! In both cases, the client is notified of any offsets that were skipped.

use std::time::{Duration, Instant};

use edge_site::OnDamage;

use super::{Tail, failure};

/// How long to retry before skipping. The store normally salvages a damaged slice within seconds.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The delay between retries.
const RETRY: Duration = Duration::from_millis(500);

/// The retry state of a cursor that has reached damaged records.
#[derive(Debug, Clone, Copy)]
pub(super) struct Damage {
    since: Instant,
    /// The earliest time of the next read.
    pub(super) retry_at: Instant,
}

impl Damage {
    /// Records that a read has failed, perhaps not for the first time.
    pub(super) fn after_failure(before: Option<Damage>) -> Damage {
        let now = Instant::now();
        Damage {
            since: before.map_or(now, |it| it.since),
            retry_at: now + RETRY,
        }
    }

    /// Whether it is too early to retry.
    pub(super) fn is_backing_off(&self) -> bool {
        Instant::now() < self.retry_at
    }
}

/// Reads fail on damage until `TIMEOUT` has passed, and skip it afterwards.
pub(super) fn policy(damage: Option<Damage>) -> OnDamage {
    match damage.is_some_and(|it| it.since.elapsed() >= TIMEOUT) {
        true => OnDamage::Skip,
        false => OnDamage::Fail,
    }
}

impl Tail {
    /// Clears a cursor's damage state when reading resumes at `found`, and reports any offsets that
    /// were skipped.
    pub(super) fn clear_damage(&mut self, position: usize, found: i64, out: &mut Vec<u8>) {
        let cursor = &mut self.cursors[position];
        if cursor.damage.take().is_none() || found <= cursor.next {
            return;
        }
        let (name, first, last) = (cursor.name(), cursor.next, found - 1);
        let offsets = match first == last {
            true => format!("{first} is"),
            false => format!("{first} to {last} are"),
        };
        let text = format!("{name}@{offsets} left out: damaged on the disk, it cannot be read");
        failure(out, text);
    }
}
