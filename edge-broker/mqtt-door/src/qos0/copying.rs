//! Decides how long relayed messages wait for the frames that this gateway has missed. Does no I/O.
//!
//! A copy can take long, and a relayed message must not overtake the older ones in it. But a
//! gateway whose disk takes nothing copies nothing, and its subscribers still need live messages.

use std::time::Duration;

use crate::order::ORDER_TIMEOUT_MS;

/// A gateway that has been silent for longer sends no frames.
const SILENT_MAX: Duration = Duration::from_secs(1);

/// A copy fills the link, so that heartbeats can be late, and a large frame takes time. After this
/// silence, or this long without a frame, it has broken off.
const STALL_MS: u64 = 5000;

/// A longer time between two looks means that the process has not run.
const PAUSE_MS_MAX: u64 = 2500;

/// How far this gateway has come.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    /// Whether the site may have frames that this gateway lacks.
    pub(super) is_behind: bool,
    /// For how long no other gateway has been heard.
    pub(super) silent: Duration,
    pub(super) committed: u64,
    pub(super) delivered: u64,
}

/// Follows the copy of missed frames.
#[derive(Clone, Copy, Default)]
pub(super) struct Copying {
    /// The last committed frame, and since when the next one could have come.
    committed: u64,
    waits_since_ms: u64,
    has_stalled: bool,
    looked_ms: u64,
    /// When this gateway was last copying or delivering what it had missed, and the frame that it
    /// had delivered then. Timeouts begin after that.
    active_ms: u64,
    delivered: u64,
}

impl Copying {
    /// Handles a look at the gateway's progress, which comes at least once a second.
    pub(super) fn handle_progress(&mut self, now_ms: u64, progress: Progress) {
        // A gateway that has stood still itself has had no time to copy.
        let has_run = now_ms < std::mem::replace(&mut self.looked_ms, now_ms) + PAUSE_MS_MAX;
        let could_copy = has_run && progress.is_behind && progress.silent < SILENT_MAX;
        if !could_copy || progress.committed != self.committed {
            (self.committed, self.waits_since_ms) = (progress.committed, now_ms);
        }
        self.has_stalled = now_ms >= self.waits_since_ms + STALL_MS;
        let is_heard = progress.silent < Duration::from_millis(STALL_MS);
        let is_copying = progress.is_behind && is_heard;
        let is_recent = now_ms < self.active_ms + ORDER_TIMEOUT_MS;
        if is_copying || is_recent && self.delivered < progress.delivered {
            (self.active_ms, self.delivered) = (now_ms, progress.delivered);
        }
    }

    /// Whether a message that came at `since_ms` goes on without the frame that it waits for.
    pub(super) fn is_overdue(&self, now_ms: u64, since_ms: u64) -> bool {
        self.has_stalled || now_ms >= since_ms.max(self.active_ms) + ORDER_TIMEOUT_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a message from the second 1 is overdue after a look in this second.
    fn look(copying: &mut Copying, now_s: u64, silent_s: u64, committed: u64) -> bool {
        let progress = Progress {
            is_behind: true,
            silent: Duration::from_secs(silent_s),
            committed,
            delivered: 0,
        };
        copying.handle_progress(now_s * 1000, progress);
        copying.is_overdue(now_s * 1000, 1000)
    }

    #[test]
    fn messages_wait_only_while_the_copy_advances() {
        let copying = &mut Copying::default();
        assert!((1..=60).all(|now_s| !look(copying, now_s, 0, now_s / 4)));
        assert_eq!(
            (61..99).find(|now_s| look(copying, *now_s, 0, 15)),
            Some(65)
        );
        assert!(
            copying.is_overdue(65_000, 65_000),
            "nor does a new one wait"
        );
        assert!(!look(copying, 66, 0, 16));
    }

    #[test]
    fn a_copy_has_time_to_begin_after_a_separation_or_a_standstill() {
        let copying = &mut Copying::default();
        let overdue = Vec::from_iter((1..=60).map(|now_s| look(copying, now_s, now_s, 7)));
        assert_eq!(overdue.iter().position(|it| *it), Some(4));
        assert!((61..65).all(|now_s| !look(copying, now_s, 0, 7)));
        assert!((100..105).all(|now_s| !look(copying, now_s, 0, 7)));
    }
}
