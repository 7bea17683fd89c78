//! Notices when this gateway's log may lack what the site has committed.
//!
//! ```text
//! the site's log   … 120 121 ─────────── 900
//! here             … 120 ┆ off, or cut off ┆ 121 ─ 900     missed frames, after 120
//! ```
//! Missed frames are committed here long after they were committed in the site. They are older than
//! the subscriptions that were made meanwhile, and a session may have had them at another gateway.
//!
//! The leader's heartbeats prove that nothing is missing. Once that proof has lapsed, it takes a
//! round trip through the log or some seconds of heartbeats to end the doubt, because a link that
//! comes back can deliver old ones.

use crate::core::SiteCore;
use crate::model::Now;

/// How long a proof lasts. Heartbeats come three times a second.
const PROOF_MS: u64 = 1500;

/// A gateway without a leader stops waiting for its site after this long. That outlasts an election
/// and a switch port that forwards late, and is half of the time that Kafka's Java client waits.
const ISLAND_MS: u64 = 30_000;

/// At the time `at_ms`, the site had committed no more than `index`.
#[derive(Clone, Copy)]
pub(crate) struct SiteProgress {
    index: u64,
    at_ms: u64,
}

/// How far this gateway's log is known to be complete.
#[derive(Default)]
pub(crate) struct Lag {
    /// This gateway has all that the site had committed by this time.
    complete_ms: Option<u64>,
    /// Since when that time has been recent without a break.
    proven_since_ms: Option<u64>,
    /// The oldest report of the leader that this gateway has not caught up with.
    pending: Option<SiteProgress>,
    missed_after: Option<u64>,
}

impl Lag {
    /// The frame after which missed ones may follow, unless the log is known to be complete.
    pub fn missed_after(&self) -> Option<u64> {
        self.missed_after
    }

    /// For how long the heartbeats have shown without a break that nothing is missing.
    pub fn proven_ms(&self, now_ms: u64) -> u64 {
        let since_ms = self.proven_since_ms.filter(|_| self.has_proof(now_ms));
        since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms))
    }

    /// Checks the proof before new frames are given to readers. `published` returns the last frame
    /// that they have got so far.
    pub fn handle_time(&mut self, now_ms: u64, published: impl FnOnce() -> u64) {
        if self.has_proof(now_ms) {
            self.proven_since_ms.get_or_insert(now_ms);
        } else {
            self.proven_since_ms = None;
            self.missed_after.get_or_insert_with(published);
        }
    }

    /// Renews the proof if the log is applied as far as the leader has reported.
    pub fn handle_progress(&mut self, site: Option<SiteProgress>, applied: u64) {
        self.pending = self.pending.or(site);
        for report in [self.pending, site].into_iter().flatten() {
            if report.index <= applied {
                self.complete_ms = self.complete_ms.max(Some(report.at_ms));
                self.pending = None;
            }
        }
    }

    /// Records that the frames up to `index` are dealt with, and that they are all that the site
    /// had committed by `at_ms`. If the proof has lapsed since, more missed frames may follow.
    pub fn handle_caught_up(&mut self, now_ms: u64, index: u64, at_ms: u64) {
        self.handle_passed(index);
        self.complete_ms = self.complete_ms.max(Some(at_ms));
        if now_ms <= at_ms + PROOF_MS.max(self.proven_ms(now_ms)) {
            self.missed_after = None;
        }
    }

    /// Records that the frames up to `index` no longer count as missed.
    pub fn handle_passed(&mut self, index: u64) {
        self.missed_after = self.missed_after.map(|after| after.max(index));
    }

    fn has_proof(&self, now_ms: u64) -> bool {
        self.complete_ms.is_some_and(|ms| now_ms <= ms + PROOF_MS)
    }
}

impl<T> SiteCore<T> {
    /// Whether this gateway has no other log to wait for: it commits alone, or has long had no
    /// leader. One that copies the log may have no leader either, but it hears the others.
    pub(crate) fn is_on_its_own(&self) -> bool {
        let consensus = &self.consensus;
        let is_island = consensus.leaderless_ms() >= ISLAND_MS && !consensus.can_copy(ISLAND_MS);
        self.is_alone() || is_island
    }

    /// The newest knowledge of how far the site has come.
    pub(crate) fn site_progress(&self, now: Now) -> Option<SiteProgress> {
        if self.leads() || self.is_alone() {
            let silent_ms = match self.is_alone() {
                true => 0,
                false => self.consensus.leaderless_ms(),
            };
            return Some(SiteProgress {
                index: 0,
                at_ms: now.mono_ms.saturating_sub(silent_ms),
            });
        }
        let heard = self.heard(self.leader()?.0)?;
        Some(SiteProgress {
            index: heard.hello.applied_index,
            at_ms: heard.at_ms,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets time pass up to `now_ms`, with a heartbeat at that time.
    fn hear(lag: &mut Lag, now_ms: u64, index: u64, applied: u64) -> Option<u64> {
        lag.handle_time(now_ms, || applied);
        let at_ms = now_ms;
        lag.handle_progress(Some(SiteProgress { index, at_ms }), applied);
        lag.missed_after()
    }

    fn complete() -> Lag {
        let mut lag = Lag::default();
        assert_eq!(hear(&mut lag, 0, 7, 7), Some(7));
        lag.handle_caught_up(10, 8, 0);
        lag
    }

    #[test]
    fn a_follower_that_stays_one_heartbeat_behind_misses_nothing() {
        let mut lag = complete();
        for beat in 1..100 {
            assert_eq!(hear(&mut lag, beat * 330, 9 + beat, 8 + beat), None);
        }
    }

    #[test]
    fn a_follower_that_hears_the_leader_and_applies_nothing_misses_frames() {
        let mut lag = complete();
        let missed = [1, 2, 3, 4, 5].map(|beat| hear(&mut lag, beat * 330, 20, 8));
        assert_eq!(missed, [None, None, None, None, Some(8)]);
    }

    #[test]
    fn a_slow_round_trip_ends_the_doubt_if_the_heartbeats_went_on() {
        let mut lag = complete();
        for beat in 15..30 {
            assert_eq!(hear(&mut lag, beat * 330, 8, 8), Some(8));
        }
        assert_eq!(lag.proven_ms(9600), 9600 - 16 * 330);
        lag.handle_caught_up(9600, 9, 6000);
        assert_eq!(lag.missed_after(), None);
    }

    #[test]
    fn after_a_silence_only_a_quick_round_trip_ends_the_doubt() {
        let mut lag = complete();
        assert_eq!(hear(&mut lag, 5000, 8, 8), Some(8));
        assert_eq!(hear(&mut lag, 5330, 900, 900), Some(8));
        lag.handle_caught_up(9000, 901, 5400);
        assert_eq!(lag.missed_after(), Some(901));
        lag.handle_caught_up(9020, 902, 9000);
        assert_eq!(hear(&mut lag, 9030, 902, 902), None);
    }
}
