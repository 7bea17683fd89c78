//! Suppresses repeated log messages. Each is logged once per interval, with a count of its repeats.
//!
//! The logger applies this to warnings and errors, and passes in the current time.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// The most distinct messages remembered. Beyond that, the oldest is forgotten and may be logged
/// again early.
const REMEMBERED_MAX: usize = 1024;

/// The decision about a message.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Log the line, with the number of times that it was suppressed since it was last logged.
    Emit {
        /// The number of suppressed repeats.
        suppressed: u64,
    },
    /// Suppress the line, because it was logged recently.
    Suppress,
}

/// Records when each message was last logged, and how often it has been suppressed since.
pub struct Repeats {
    /// The minimum time between two identical messages. Zero disables suppression.
    pub interval: Duration,
    logged: HashMap<u64, (Duration, u64)>,
}

impl Repeats {
    /// Creates a filter that lets each message through once per `interval`.
    pub fn new(interval: Duration) -> Repeats {
        Repeats {
            interval,
            logged: HashMap::new(),
        }
    }

    /// Records an occurrence of a message at `now`, and decides whether to log it.
    pub fn observe(&mut self, target: &str, message: &str, now: Duration) -> Verdict {
        let mut hasher = DefaultHasher::new();
        (target, message).hash(&mut hasher);
        let id = hasher.finish();
        if let Some((logged, suppressed)) = self.logged.get_mut(&id) {
            if now.saturating_sub(*logged) < self.interval {
                *suppressed += 1;
                return Verdict::Suppress;
            }
            let verdict = Verdict::Emit {
                suppressed: *suppressed,
            };
            (*logged, *suppressed) = (now, 0);
            return verdict;
        }
        self.evict_if_full();
        self.logged.insert(id, (now, 0));
        Verdict::Emit { suppressed: 0 }
    }

    fn evict_if_full(&mut self) {
        if self.logged.len() < REMEMBERED_MAX {
            return;
        }
        let oldest = self
            .logged
            .iter()
            .min_by_key(|(_, (logged, _))| *logged)
            .map(|(id, _)| *id);
        if let Some(id) = oldest {
            self.logged.remove(&id);
        }
    }
}
