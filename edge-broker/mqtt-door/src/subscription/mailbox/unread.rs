//! Reports the undelivered messages of a mailbox, so that dropped messages can be counted.

use std::sync::Arc;

use super::Mailbox;
use crate::position::counts::Counted;
use crate::position::log_cursor::{Abandoned, LogCursor};

impl Mailbox {
    /// Closes the mailbox and returns its undelivered messages, or `None` if it was already closed.
    /// `dispatching` returns the dispatcher's current frame.
    pub(crate) fn abandon(&self, dispatching: impl FnOnce() -> u64) -> Option<Abandoned> {
        let mut contents = self.lock();
        if contents.log.is_closed() {
            return None;
        }
        // Messages without a position were never acknowledged, or go back to their group.
        let queued = std::iter::from_fn(|| contents.pop());
        let queued = queued.filter(|one| one.position.is_some()).count() as u64;
        let abandoned = contents.log.abandon(queued, dispatching());
        contents.count_backlog();
        Some(abandoned)
    }

    /// Whether the client is offline.
    pub(crate) fn is_away(&self) -> bool {
        self.lock().log.is_away()
    }
}

impl Counted for Arc<Mailbox> {
    fn id(&self) -> u64 {
        self.id
    }

    fn with_cursor<R>(&self, act: impl FnOnce(&mut LogCursor) -> R) -> R {
        let mut contents = self.lock();
        let held_bytes = contents.log.backlog().held_bytes();
        let outcome = act(&mut contents.log);
        if contents.log.backlog().held_bytes() != held_bytes {
            contents.count_backlog();
        }
        outcome
    }

    fn attach(&self) {
        Mailbox::attach(self);
    }
}
