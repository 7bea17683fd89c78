//! The steps by which site time has gone back, after a clock had been ahead.
//!
//! Site time follows the leader's clock. If that clock were ten years ahead for just two seconds,
//! site time would stay wrong for ten years. It is therefore set back as soon as a trusted clock
//! shows an earlier date.

use serde::{Deserialize, Serialize};

/// The latest backward step of site time, and the sum of all steps. It is part of the replicated
/// state from log level 10 on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetBack {
    /// The first frame that has the new time.
    index: u64,
    to_ms: i64,
    by_ms: i64,
    total_ms: i64,
}

impl SetBack {
    /// Records that with the frame at `index`, site time goes back by `by_ms` to `to_ms`.
    pub(crate) fn note(&mut self, index: u64, to_ms: i64, by_ms: i64) {
        let total_ms = self.total_ms.saturating_add(by_ms);
        *self = SetBack {
            index,
            to_ms,
            by_ms,
            total_ms,
        };
    }

    /// Corrects a date that was recorded before the latest step.
    pub(crate) fn corrected_ms(&self, ms: i64) -> i64 {
        match ms > self.to_ms {
            true => ms.saturating_sub(self.by_ms).min(self.to_ms),
            false => ms,
        }
    }

    /// Corrects a date from the frame at `index`, if that frame precedes the latest step. The index
    /// 0 stands for an unknown frame.
    pub fn date_ms(&self, index: u64, ms: i64) -> i64 {
        match (1..self.index).contains(&index) {
            true => self.corrected_ms(ms),
            false => ms,
        }
    }

    /// The site time that a frame would have without any backward step, for ordering events.
    /// Returns `None` for a frame before the latest step.
    pub fn monotonic_ms(&self, index: u64, site_time_ms: i64) -> Option<i64> {
        (index >= self.index).then(|| site_time_ms.saturating_add(self.total_ms))
    }

    /// Like `monotonic_ms`, for any frame. One before an earlier step than the latest can seem
    /// newer than it is.
    pub fn ordering_ms(&self, index: u64, site_time_ms: i64) -> i64 {
        let before_step = || site_time_ms.saturating_add(self.total_ms - self.by_ms);
        let monotonic_ms = self.monotonic_ms(index, site_time_ms);
        monotonic_ms.unwrap_or_else(before_step)
    }
}
