//! The position of one session in the spool: which proposals are pending for it, and which it has
//! already received. A proposal is a numbered batch of messages on its way into the log.
//!
//! ```text
//! proposals  17   18   19   20   21
//!            taken     │    waiting
//! log        skipped   │    delivered, if their frames come before the session takes them
//! ```

use std::collections::HashMap;
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use door::filter_matches;

use super::backlog::{Backlog, SPANS_MAX};

/// The position of one session in the spool.
#[derive(Default)]
pub(crate) struct SpoolCursor {
    /// The proposals with messages for the session. This backlog holds proposal numbers instead of
    /// frames.
    waiting: Backlog,
    last_noted: u64,
    /// The proposals whose messages the client has received, unless their delivery failed.
    taken: Range<u64>,
    /// Filters that were subscribed later. For each, `taken` applies only after the given proposal.
    late_filters: Vec<(Bytes, u64)>,
}

/// The last frame and the last proposal from which a subscription gets no messages.
#[derive(Clone, Copy)]
pub(crate) struct Since {
    pub(crate) frame: u64,
    pub(crate) proposal: u64,
}

impl SpoolCursor {
    /// Records that a proposal has a message for the session.
    pub(crate) fn note(&mut self, proposal: u64) {
        if self.last_noted != proposal {
            self.last_noted = proposal;
            self.waiting.note(proposal, 0, SPANS_MAX);
        }
    }

    /// Adds the proposals `from..=to` as possibly having messages for the session.
    pub(crate) fn add_unscanned(&mut self, from: u64, to: u64) {
        let from = self.waiting.first().map_or(from, |first| first.min(from));
        let noted = std::mem::replace(&mut self.waiting, Backlog::unknown(from, to));
        self.waiting.extend(noted);
        self.last_noted = self.last_noted.max(to);
    }

    /// The first proposal that is pending for the session.
    pub(crate) fn first(&self) -> Option<u64> {
        self.waiting.first()
    }

    /// The last proposal that was noted for the session.
    pub(crate) fn last_noted(&self) -> u64 {
        self.last_noted
    }

    /// Skips the proposals up to `proposal`, and those that the client has received.
    pub(crate) fn pass(&mut self, proposal: u64) {
        let last_taken = self.taken.end.saturating_sub(1);
        self.waiting.pass(proposal.max(last_taken));
    }

    /// Records that `proposal` is being delivered. The proposals up to `logged` were delivered from
    /// the log. Returns whether those include all that were taken before.
    pub(crate) fn take(&mut self, proposal: u64, logged: u64) -> bool {
        debug_assert_eq!(
            self.first(),
            Some(proposal),
            "a pending proposal is skipped"
        );
        debug_assert!(proposal > logged, "the log has delivered this proposal");
        let starts_anew = self.taken.end <= logged + 1;
        if starts_anew {
            self.taken.start = logged + 1;
            self.late_filters = Vec::new();
        }
        self.taken.end = proposal + 1;
        self.waiting.pass(proposal);
        starts_anew
    }

    /// The proposals that were delivered last, without a break.
    pub(crate) fn taken(&self) -> RangeInclusive<u64> {
        self.taken.start..=self.taken.end.saturating_sub(1)
    }

    pub(crate) fn has_taken_any(&self) -> bool {
        !self.taken.is_empty()
    }

    /// Whether the session has taken the message of a proposal on this MQTT topic.
    pub(crate) fn has_taken(&self, proposal: u64, topic: &[u8]) -> bool {
        let is_late =
            |(filter, to): &(Bytes, u64)| proposal <= *to && filter_matches(filter, topic);
        self.taken.contains(&proposal) && !self.late_filters.iter().any(is_late)
    }

    /// Makes a proposal whose delivery has failed pending again, together with all later ones.
    pub(crate) fn rewind(&mut self, failed: u64) {
        if failed < self.taken.end {
            self.add_unscanned(failed, self.taken.end - 1);
            self.taken.end = failed.max(self.taken.start);
        }
    }

    /// Records that the client has what the cursor of a dropped copy of the session had taken.
    pub(crate) fn continue_from(&mut self, earlier: SpoolCursor) {
        self.taken = earlier.taken;
        self.late_filters = earlier.late_filters;
    }

    /// Adapts the cursor to another copy of its session. `filters` are the new copy's filters, each
    /// with the proposal after which the old copy subscribed to it, if it did.
    pub(crate) fn carry_over(&mut self, filters: impl Iterator<Item = (Bytes, Option<u64>)>) {
        for (filter, since) in filters {
            // The client has received nothing for a filter that the old copy did not have.
            let missed_to = since.unwrap_or(self.taken.end - 1);
            if missed_to >= self.taken.start {
                self.late_filters.push((filter, missed_to));
            }
        }
        // Of two entries for one filter, the one with the later proposal stays.
        self.late_filters
            .sort_unstable_by(|one, other| other.cmp(one));
        self.late_filters.dedup_by(|one, other| one.0 == other.0);
    }

    /// The heap memory of the cursor.
    pub(crate) fn held_bytes(&self) -> usize {
        self.waiting.held_bytes() + self.late_filters.capacity() * size_of::<(Bytes, u64)>()
    }
}

/// Where a copy of a session stood in the log when it was dropped.
pub(crate) struct DroppedCopy {
    /// The client has all messages of `filters` before this frame.
    pub(crate) position: u64,
    pub(crate) filters: HashMap<Bytes, Since>,
}

impl DroppedCopy {
    /// Adapts the spool cursor of this copy to a new one, and returns the frame before which the
    /// client is known to have all messages. `subscriptions` are those of the new copy, each with
    /// the frame after which it began.
    ///
    /// The log may have an older position than this copy had. A session that went back to it and
    /// skipped what it has had from the spool would end on old messages.
    pub(crate) fn resume(
        &self,
        cursor: &mut SpoolCursor,
        subscriptions: &[(Bytes, u64)],
    ) -> Option<u64> {
        cursor.carry_over(subscriptions.iter().map(|(filter, _)| {
            let old = self.filters.get(filter);
            (filter.clone(), old.map(|old| old.proposal))
        }));
        let is_covered = |(filter, since): &(Bytes, u64)| self.covers(filter, *since);
        subscriptions
            .iter()
            .all(is_covered)
            .then_some(self.position)
    }

    /// Whether the client has the messages before `position` for a subscription that began after
    /// the frame `since`.
    fn covers(&self, filter: &[u8], since: u64) -> bool {
        let old = self.filters.get(filter);
        since + 1 >= self.position || old.is_some_and(|old| old.frame <= since)
    }
}
