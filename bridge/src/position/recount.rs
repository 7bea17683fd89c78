//! Compares the front of a backlog with what the log still has. The difference was removed.

use edge_site::LogPosition;

use super::backlog::{Backlog, Head, SPANS_MAX};
use super::progress::Progress;

/// The state of the topic in which a message was found.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TopicState {
    Exists,
    /// The topic was deleted by one of the removals that this count covers.
    NewlyDeleted,
    /// The topic was deleted earlier, so its messages have been counted.
    Deleted,
}

/// A count of the messages for one session in some frames.
pub(crate) struct Recount {
    /// The frames to read, taken from the front of the session's backlog.
    pub(crate) head: Head,
    /// The messages that the log has and the client lacks.
    pub(crate) found: Backlog,
    progress: Progress,
    /// Whether the session is the group of a shared subscription.
    is_group: bool,
    /// A copy of `head`, without the messages that the log was found to have.
    missing: Head,
    /// The number of messages of newly deleted topics found in spans without an exact count.
    deleted: u64,
}

impl Recount {
    pub(crate) fn new(head: Head, progress: Progress, is_group: bool) -> Recount {
        Recount {
            missing: head.clone(),
            head,
            found: Backlog::default(),
            progress,
            is_group,
            deleted: 0,
        }
    }

    /// Records that the log has a message for the session at this position.
    pub(crate) fn handle_message(&mut self, position: LogPosition, bytes: u64, topic: TopicState) {
        let frame = position.frame;
        let Some(was_counted) = self.head.is_counted_at(frame) else {
            return;
        };
        if !self.progress.lacks(position) {
            // A group's backlog can count a message that was finished late or at another gateway.
            // In a longer span, a finished message could hide the removal of an older, open one.
            if self.is_group && topic == TopicState::Exists && self.head.is_whole_span(frame) {
                self.missing.subtract(frame);
            }
        } else if topic == TopicState::Exists {
            self.found.note(frame, bytes, SPANS_MAX);
            self.missing.subtract(frame);
        } else if topic == TopicState::NewlyDeleted && !was_counted {
            // In a span with a count, it stays among the missing messages.
            self.deleted += 1;
        }
    }

    /// The number of messages that the backlog had and the log no longer has.
    pub(crate) fn removed(&self) -> u64 {
        self.missing.counted() + self.deleted
    }

    /// The number of messages that the client lacks, for a session that has ended.
    pub(crate) fn unread(&self) -> u64 {
        self.found.messages() + self.deleted
    }
}
