//! Decides when the log is raised to the format level of this program.
//!
//! A system update may be rolled back automatically, and the older program must then still be able
//! to read the log. So the level is not raised until all gateways have run the new program for an
//! hour.

use crate::core::SiteCore;
use crate::model::{Level, Now};

/// How long the old level is kept once all gateways support a higher one.
const KEEP_MS: u64 = 3_600_000;

impl<T> SiteCore<T> {
    /// The highest level that every gateway supports, or `None` while that is unknown.
    fn readable_level(&self) -> Option<Level> {
        match self.consensus.has_peers() {
            true => self.consensus.common_level(&self.replica),
            false => Some(self.replica.config.site.level),
        }
    }

    /// Raises the level once that is due.
    pub(super) fn follow_level(&mut self, now: Now) {
        let Some(level) = self.readable_level() else {
            return;
        };
        if level <= self.replica.state.level {
            self.level_due_ms = None;
            return;
        }
        let due_ms = *self.level_due_ms.get_or_insert(now.mono_ms + KEEP_MS);
        if now.mono_ms >= due_ms && !self.disk.is_broken() {
            self.handle_level(now, level);
        }
    }

    /// How long it takes until the log has the level `needed`. Returns `None` while a gateway is
    /// not known to support that level.
    pub(crate) fn level_wait_ms(&self, now: Now, needed: Level) -> Option<u64> {
        if self.replica.state.level >= needed {
            return Some(0);
        }
        if self.readable_level()? < needed {
            return None;
        }
        // The leader's hour decides, and the others do not know when that began.
        let due_ms = self.level_due_ms.filter(|_| self.leads());
        Some(due_ms.map_or(KEEP_MS, |due_ms| due_ms.saturating_sub(now.mono_ms)))
    }
}
