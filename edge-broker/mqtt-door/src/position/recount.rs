//! Compares the front of a backlog with what the log still has. The difference was removed.

use std::collections::BTreeSet;

use edge_site::{LogPosition, TopicId};

use super::backlog::{Backlog, Head, SPANS_MAX};
use super::log_cursor::{Abandoned, LogCursor, RecountStart};
use super::progress::Progress;
use super::removals::{Removals, Uncounted};

/// A count of the messages for one session in some frames.
pub(crate) struct Recount {
    /// The frames to read, taken from the front of the session's backlog.
    head: Head,
    /// The messages that the log has and the client lacks.
    found: Backlog,
    progress: Progress,
    /// The removals that this count covers.
    removals: Uncounted,
    start: RecountStart,
    /// A copy of `head`, without the messages that the log was found to have.
    missing: Head,
    /// The number of messages of newly deleted topics found in spans without an exact count.
    deleted: u64,
}

/// What a finished count adds to the ledger.
pub(crate) struct Missed {
    /// The number of messages that the session will not get.
    pub(crate) messages: u64,
    /// The topics that lost records in the frames of the count.
    pub(crate) topics: BTreeSet<TopicId>,
    /// Whether those topics lost an unknown number of further messages.
    pub(crate) has_gap: bool,
}

impl Recount {
    /// Begins to count what these removals took from a backlog, and to count its spans that have no
    /// exact count. Returns `None` if the client is connected, and so notices gaps as it reads.
    pub(crate) fn begin(
        cursor: &mut LogCursor,
        removals: Uncounted,
        progress: Progress,
    ) -> Option<Recount> {
        let (head, start) = cursor.begin_recount(&removals)?;
        Some(Recount {
            start,
            ..Recount::new(head, removals, progress)
        })
    }

    /// Begins to count the messages of an ended session in the frames that nobody has counted.
    pub(crate) fn of_abandoned(
        abandoned: Abandoned,
        removals: Uncounted,
        progress: Progress,
    ) -> Recount {
        let progress = progress.continuing_at(abandoned.from);
        Recount::new(abandoned.uncounted, removals, progress)
    }

    fn new(head: Head, removals: Uncounted, progress: Progress) -> Recount {
        Recount {
            missing: head.clone(),
            head,
            found: Backlog::default(),
            progress,
            removals,
            start: RecountStart::default(),
            deleted: 0,
        }
    }

    /// The first and the last frame of each span that has to be read.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (u64, u64)> {
        self.head.ranges()
    }

    /// Records that the log has a message for the session at this position. `is_deleted` says that
    /// its topic no longer exists.
    pub(crate) fn handle_message(&mut self, position: LogPosition, bytes: u64, is_deleted: bool) {
        let frame = position.frame;
        let Some(was_counted) = self.head.is_counted_at(frame) else {
            return;
        };
        if !self.progress.lacks(position) {
            return;
        }
        if !is_deleted {
            self.found.note(frame, bytes, SPANS_MAX);
            self.missing.subtract(frame);
        } else if !was_counted && self.removals.topics.contains(&position.partition.topic) {
            // In a span with a count, it stays among the missing messages. The messages of a topic
            // that was deleted before these removals have been counted.
            self.deleted += 1;
        }
    }

    /// Corrects the backlog, and returns what it has lost. Returns `None` if the backlog has
    /// changed since the count began, so that it has to be counted again.
    pub(crate) fn finish(self, cursor: &mut LogCursor, removals: &Removals) -> Option<Missed> {
        if cursor.has_left_since(self.start) {
            return Some(self.finish_as_gap(removals));
        }
        let missed = self.missed(self.missing.counted() + self.deleted, removals);
        let is_final = cursor.finish_recount(self.start, &self.head, self.found);
        is_final.then_some(missed)
    }

    /// Ends a count whose session has ended or moved meanwhile. Its subscriptions may have been
    /// gone while the log was read, so the number of missing messages is unknown.
    fn finish_as_gap(&self, removals: &Removals) -> Missed {
        Missed {
            has_gap: true,
            ..self.missed(0, removals)
        }
    }

    /// Ends a count that [`Recount::of_abandoned`] began, with the messages that the client lacks.
    pub(crate) fn finish_abandoned(&self, removals: &Removals) -> Missed {
        self.missed(self.found.messages() + self.deleted, removals)
    }

    fn missed(&self, messages: u64, removals: &Removals) -> Missed {
        let first = self.head.first().unwrap_or(u64::MAX);
        // Records that were removed while the log was being read are missing from this count, too.
        let mut topics = removals.after(self.removals.removal, first);
        topics.extend(&self.removals.topics);
        Missed {
            messages,
            topics,
            has_gap: self.head.is_counted_at(first) == Some(false),
        }
    }
}
