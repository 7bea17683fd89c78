//! Reports the undelivered messages of a mailbox, so that dropped messages can be counted.

use super::Mailbox;
use crate::position::backlog::{Backlog, Head};
use crate::position::log_cursor::Abandoned;

impl Mailbox {
    /// Closes the mailbox and returns its undelivered messages, or `None` if it was already closed.
    /// `dispatching` returns the dispatcher's current frame.
    pub(crate) fn abandon(&self, dispatching: impl FnOnce() -> u64) -> Option<Abandoned> {
        let mut contents = self.lock();
        if std::mem::replace(&mut contents.is_closed, true) {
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
        self.lock().log.is_away
    }

    /// Returns the first frame of an offline client's backlog, and whether the backlog's count is
    /// exact.
    pub(crate) fn offline_backlog(&self) -> Option<(u64, bool)> {
        let contents = self.lock();
        if !contents.log.is_away {
            return None;
        }
        Some((
            contents.log.backlog.first()?,
            contents.log.backlog.is_counted(),
        ))
    }

    /// Returns the backlog up to frame `to`, to be recounted after the removal of records numbered
    /// `removal`. Returns `None` if the mailbox is closed, or if the client is connected and so
    /// notices gaps as it reads.
    pub(crate) fn begin_recount(&self, to: u64, removal: u64) -> Option<Head> {
        let mut contents = self.lock();
        if !contents.log.is_away || contents.is_closed {
            return None;
        }
        contents.log.counted_removal = removal;
        Some(contents.log.backlog.head(to))
    }

    /// Applies the result of a recount. Returns false if the result is outdated.
    pub(crate) fn finish_recount(&self, head: &Head, found: Backlog) -> bool {
        let mut contents = self.lock();
        if contents.is_closed || !contents.log.is_away {
            // An ended session has its whole backlog counted anyway, and a reconnected client reads
            // it.
            return !contents.is_closed;
        }
        let is_replaced = contents.log.backlog.replace_head(head, found);
        contents.count_backlog();
        is_replaced
    }
}
