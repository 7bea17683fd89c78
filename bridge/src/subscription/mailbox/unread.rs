//! The messages that a mailbox still owes its client, for those who count drops.

use edge_site::LogPosition;

use super::{DeliveryState, Mailbox};
use crate::subscription::backlog::{Backlog, Head};

/// The messages that waited for a session when it ended.
pub(crate) struct Abandoned {
    /// The number of messages that were counted exactly.
    pub(crate) counted: u64,
    /// Frames that have to be read to find the others.
    pub(crate) uncounted: Head,
    /// The client has the messages before this position, or they are among the counted ones.
    pub(crate) from: LogPosition,
}

impl Mailbox {
    /// Closes the mailbox and says what waited. `None` means that it was closed before.
    /// `dispatching` asks which frame the dispatcher is at.
    pub(crate) fn abandon(&self, dispatching: impl FnOnce() -> u64) -> Option<Abandoned> {
        let mut contents = self.lock();
        if std::mem::replace(&mut contents.is_closed, true) {
            return None;
        }
        // Messages without a position were never acknowledged, or go back to their group.
        let queued = std::iter::from_fn(|| contents.pop());
        let queued = queued.filter(|one| one.position.is_some()).count() as u64;
        let mut from = LogPosition::start_of(0);
        let mut backlog = std::mem::take(&mut contents.backlog);
        contents.count_backlog();
        if let DeliveryState::Behind { from: behind } = contents.state {
            from = behind.max(LogPosition::start_of(contents.read_to + 1));
            backlog = Backlog::unknown(from.frame, dispatching());
        }
        let all = backlog.head(u64::MAX);
        Some(Abandoned {
            counted: queued + all.counted(),
            uncounted: all.uncounted(),
            from,
        })
    }

    /// Whether its client is not connected.
    pub(crate) fn is_away(&self) -> bool {
        self.lock().is_away
    }

    /// The first frame of the backlog of a client that is away, and whether its number is exact.
    pub(crate) fn backlog_of_absent(&self) -> Option<(u64, bool)> {
        let contents = self.lock();
        let first = contents.backlog.first().filter(|_| contents.is_away)?;
        Some((first, contents.backlog.is_counted()))
    }

    /// The part of the backlog up to a frame, to be counted after the removal with this number.
    /// `None` means that the client is connected, and notices gaps as it reads.
    pub(crate) fn begin_recount(&self, to: u64, removal: u64) -> Option<Head> {
        let mut contents = self.lock();
        if !contents.is_away || contents.is_closed {
            return None;
        }
        contents.counted_removal = removal;
        Some(contents.backlog.head(to))
    }

    /// Takes the outcome of a recount. False means that it is outdated.
    pub(crate) fn finish_recount(&self, head: &Head, found: Backlog) -> bool {
        let mut contents = self.lock();
        if contents.is_closed || !contents.is_away {
            // The end of a session counts its whole backlog, and a client that is back reads it.
            return !contents.is_closed;
        }
        let is_taken = contents.backlog.replace_head(head, found);
        contents.count_backlog();
        is_taken
    }
}
