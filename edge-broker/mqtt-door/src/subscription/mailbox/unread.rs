//! Reports the undelivered messages of a mailbox, so that dropped messages can be counted.

use super::Mailbox;
use crate::position::log_cursor::Abandoned;
use crate::position::progress::Progress;
use crate::position::recount::{Missed, Recount};
use crate::position::removals::{Removals, Uncounted};
use crate::subscription::shared::filter_of;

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

    /// Whether this is the mailbox of a shared subscription's group.
    pub(crate) fn is_group(&self) -> bool {
        filter_of(&self.client_id).is_some()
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

    /// The removals from `frame` on that are not counted for this session. Some of them may predate
    /// its move to this gateway.
    pub(crate) fn uncounted(&self, removals: &Removals, frame: u64) -> Uncounted {
        removals.uncounted(self.lock().log.counted_removal, frame)
    }

    /// The removals that are not counted for this session, if its client is offline and they reach
    /// its backlog.
    pub(crate) fn uncounted_in_backlog(&self, removals: &Removals) -> Option<Uncounted> {
        let (first, _) = self.offline_backlog()?;
        let uncounted = self.uncounted(removals, first);
        (!uncounted.topics.is_empty()).then_some(uncounted)
    }

    /// Begins a recount of the backlog. Returns `None` if the mailbox is closed, or if the client
    /// is connected.
    pub(crate) fn begin_recount(&self, removals: Uncounted, progress: Progress) -> Option<Recount> {
        let mut contents = self.lock();
        if contents.is_closed {
            return None;
        }
        Recount::begin(&mut contents.log, removals, progress, self.is_group())
    }

    /// Applies the result of a recount, and returns what the backlog has lost. Returns `None` if
    /// the result is outdated.
    pub(crate) fn finish_recount(&self, recount: Recount, removals: &Removals) -> Option<Missed> {
        let mut contents = self.lock();
        if contents.is_closed {
            return Some(recount.finish_as_gap(removals));
        }
        let missed = recount.finish(&mut contents.log, removals);
        contents.count_backlog();
        missed
    }
}
