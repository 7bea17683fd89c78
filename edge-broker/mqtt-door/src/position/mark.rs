//! Decides which positions of its sessions a gateway records in the log.
//!
//! ```text
//! frames     … 90            140          143           150
//!              a is behind   last mark    b is at       the dispatcher is at
//! recorded     a's position               the new mark
//! ```
//! Most clients keep up, so they share one position, the *mark*, which costs one write however many
//! they are. A session may hold the mark back until the next update. If it has not moved on by
//! then, it gets a position of its own.

/// What the log says about the position of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recorded {
    /// The session shares the mark.
    Mark,
    /// The session has all messages before this frame.
    Own(u64),
    /// The log may say anything, so the next update has to write the position.
    Unknown,
}

impl Recorded {
    /// Converts the stored form, in which `None` stands for the mark.
    pub(crate) fn from_stored(position: Option<u64>) -> Recorded {
        position.map_or(Recorded::Mark, Recorded::Own)
    }

    /// The session's own position, if it is known to have one.
    pub(crate) fn own(self) -> Option<u64> {
        match self {
            Recorded::Own(frame) => Some(frame),
            Recorded::Mark | Recorded::Unknown => None,
        }
    }
}

/// One update of the mark, which takes every session into account.
pub(crate) struct MarkUpdate {
    /// The mark of the last update.
    last_mark: u64,
    mark: u64,
}

impl MarkUpdate {
    /// Begins an update. The messages of all frames before `next_frame` must be in the mailboxes.
    /// Returns `None` while the dispatcher is behind the mark, as it can be right after a start.
    pub(crate) fn begin(last_mark: u64, next_frame: u64) -> Option<MarkUpdate> {
        if next_frame < last_mark {
            return None;
        }
        Some(MarkUpdate {
            last_mark,
            mark: next_frame,
        })
    }

    /// Returns what to record for a session. `unfinished` is the first frame with a message that
    /// its client lacks, and `floor` is the position at which the session was loaded.
    pub(crate) fn handle_session(&mut self, unfinished: Option<u64>, floor: u64) -> Recorded {
        let mut own = None;
        if let Some(frame) = unfinished
            && frame < self.mark
        {
            if frame <= self.last_mark {
                // The mark never moves back, and one session must not stop it for all others.
                own = Some(frame);
            } else {
                self.mark = frame;
            }
        }
        // The log has forgotten which QoS 2 messages before the floor the client has received, so
        // the session must never go back there.
        if floor > own.unwrap_or(self.last_mark) {
            own = Some(floor);
        }
        let position = own.unwrap_or(self.mark);
        debug_assert!(position >= floor, "the position falls below the floor");
        debug_assert!(
            unfinished.is_none_or(|frame| position <= frame.max(floor)),
            "the position passes a message that the client lacks"
        );
        Recorded::from_stored(own)
    }

    /// The new mark, once all sessions have been handled.
    pub(crate) fn mark(&self) -> u64 {
        debug_assert!(self.mark >= self.last_mark, "the mark moves back");
        self.mark
    }
}

/// The first frame that may have a message for a session that is loaded from the log. `since` has
/// the frame after which each of its subscriptions began.
pub(crate) fn first_frame(own: Option<u64>, mark: u64, since: impl Iterator<Item = u64>) -> u64 {
    let Some(earliest) = since.min() else {
        // Without a subscription, no frame has anything for the session.
        return u64::MAX;
    };
    own.unwrap_or(mark).max(earliest + 1)
}
