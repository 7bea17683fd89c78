//! The steps by which site time has gone back, after a clock had been ahead.
//!
//! Site time follows the leader's clock. So two seconds of a date in ten years would stay in it for
//! those ten years, unless it went back as soon as a clock that is believed shows an earlier date.

use serde::{Deserialize, Serialize};

/// The last step back, and the sum of all. Part of the state; kept from level 10 on.
#[doc(hidden)]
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

    /// The right date for one that was noted before the last step.
    pub(crate) fn corrected_ms(&self, ms: i64) -> i64 {
        match ms > self.to_ms {
            true => ms.saturating_sub(self.by_ms).min(self.to_ms),
            false => ms,
        }
    }

    /// The right date for one in the frame at this index. The index 0 stands for an unknown frame.
    pub fn date_ms(&self, index: u64, ms: i64) -> i64 {
        match (1..self.index).contains(&index) {
            true => self.corrected_ms(ms),
            false => ms,
        }
    }

    /// The site time of a frame as it would be without any step back, to order events by. None for
    /// a frame before the last step.
    pub fn monotonic_ms(&self, index: u64, site_time_ms: i64) -> Option<i64> {
        (index >= self.index).then(|| site_time_ms.saturating_add(self.total_ms))
    }
}
