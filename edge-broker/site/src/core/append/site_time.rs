//! Estimates the site time from this gateway's own clock, so that it is known without a leader.
//!
//! A frame gets its time after its proposal was built, and before it is applied. So each frame
//! gives a lower bound for the offset between the two clocks, and each own one an upper bound.

use std::collections::VecDeque;

use crate::model::arrival::Arrival;
use crate::model::{Now, State};

/// A proposal that has taken longer than this to be applied says too little about the offset.
const PROMPT_MS: u64 = 1000;

/// The applied frame is remembered this often, and so many times.
const APPLIED_EVERY_MS: u64 = 1000;
const APPLIED_MAX: usize = 64;

/// The site time, without any step back, less the time since this gateway's boot.
#[derive(Default)]
pub(super) struct SiteTime {
    offset_ms: Option<i64>,
    /// Whether the offset has had an upper bound. Until then, it is that of an old frame.
    is_exact: bool,
    /// Some recent frames, each after the time since boot at which it was applied.
    applied: VecDeque<(u64, u64)>,
}

impl SiteTime {
    /// Takes note of a frame with this site time, which is applied now.
    pub(super) fn handle_frame(&mut self, now: Now, site_ms: i64) {
        let lower_ms = site_ms.saturating_sub_unsigned(now.mono_ms);
        self.offset_ms = self.offset_ms.max(Some(lower_ms));
    }

    /// Takes note that the frame has a proposal which this gateway built at `built_ms`.
    pub(super) fn handle_own_frame(&mut self, now: Now, site_ms: i64, built_ms: u64) {
        let upper_ms = site_ms.saturating_sub_unsigned(built_ms);
        let is_prompt = now.mono_ms <= built_ms + PROMPT_MS;
        // The upper bound is the closer one, because it does not include the sync. The offset
        // creeps towards it, so that a proposal which has waited in a queue moves it only a little.
        let offset_ms = match self.offset_ms {
            Some(offset_ms) if self.is_exact || !is_prompt => upper_ms.min(offset_ms + 1),
            _ => upper_ms,
        };
        self.offset_ms = Some(offset_ms);
        self.is_exact |= is_prompt;
    }

    /// Takes note that the frame with this index is applied now.
    pub(super) fn handle_applied(&mut self, now: Now, index: u64) {
        let is_due = |(at_ms, _): &(u64, u64)| now.mono_ms >= at_ms + APPLIED_EVERY_MS;
        if self.applied.back().is_none_or(is_due) {
            self.applied.drain(..self.applied.len() / APPLIED_MAX);
            self.applied.push_back((now.mono_ms, index));
        }
    }

    /// A frame that was applied by `boot_ms`, or else the oldest that is remembered.
    pub(super) fn applied_by(&self, boot_ms: u64) -> Option<u64> {
        let earlier = self.applied.iter().rfind(|(at_ms, _)| *at_ms <= boot_ms);
        earlier.or(self.applied.front()).map(|(_, index)| *index)
    }

    /// The arrival of requests that came at `boot_ms`, after the frame `seen` was applied.
    pub(super) fn arrival(&self, boot_ms: u64, seen: u64, state: &State) -> Arrival {
        let estimate_ms = self.offset_ms.map(|it| it.saturating_add_unsigned(boot_ms));
        Arrival {
            seen,
            site_ms: estimate_ms.unwrap_or(state.monotonic_time_ms()),
            is_exact: self.is_exact,
            boot_ms,
            waited_ms: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(mono_ms: u64) -> Now {
        Now {
            mono_ms,
            wall_ms: 0,
        }
    }

    fn estimate(time: &SiteTime, boot_ms: u64) -> (i64, bool) {
        let arrival = time.arrival(boot_ms, 0, &State::default());
        (arrival.site_ms, arrival.is_exact)
    }

    #[test]
    fn the_estimate_is_exact_once_a_proposal_has_come_back_promptly() {
        let mut time = SiteTime::default();
        time.handle_frame(at(100), 5000);
        assert_eq!(estimate(&time, 1100), (6000, false));
        time.handle_own_frame(at(9000), 70_000, 1100);
        time.handle_frame(at(9000), 70_000);
        assert_eq!(estimate(&time, 9000), (70_000, false));
        time.handle_own_frame(at(9500), 70_302, 9100);
        time.handle_frame(at(9500), 70_302);
        assert_eq!(estimate(&time, 10_100), (71_302, true));
    }

    #[test]
    fn the_estimate_follows_a_site_time_that_has_lost_some_minutes() {
        let mut time = SiteTime::default();
        time.handle_own_frame(at(110), 5000, 100);
        time.handle_own_frame(at(600_110), 8000, 600_100);
        assert_eq!(estimate(&time, 600_200), (8100, true));
    }
}
