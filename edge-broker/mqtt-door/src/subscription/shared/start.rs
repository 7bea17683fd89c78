//! Where delivery to a group starts if the log stores no position for it.

use std::time::Instant;

use base::lock;

use super::Group;

/// The start of a group.
#[derive(Clone, Copy)]
pub(crate) struct GroupStart {
    /// The last frame whose messages the group does not get.
    pub(crate) after: u64,
    /// The same for the proposals in this gateway's spool.
    pub(crate) after_proposal: u64,
    /// When the first worker subscribed, for as long as older frames may still arrive.
    pub(crate) made: Option<Instant>,
    /// Whether the group has been served from this start, so that it has skipped those proposals.
    has_skipped: bool,
}

impl GroupStart {
    /// The start of a group whose first worker subscribes at the moment `made`.
    pub(crate) fn new(after: u64, after_proposal: u64, made: Instant) -> GroupStart {
        GroupStart {
            after_proposal,
            made: Some(made),
            ..GroupStart::after(after)
        }
    }

    /// The start of a group that has existed before.
    pub(crate) fn after(frame: u64) -> GroupStart {
        GroupStart {
            after: frame,
            after_proposal: 0,
            made: None,
            has_skipped: false,
        }
    }
}

impl Group {
    pub(crate) fn start(&self) -> GroupStart {
        *lock(&self.start)
    }

    /// Makes the start final, and returns false if it was already. `missed_by` gives the last
    /// missed frame before a moment.
    pub(crate) fn settle_start(&self, missed_by: impl Fn(Instant) -> Option<u64>) -> bool {
        let mut start = lock(&self.start);
        let made = start.made.take();
        start.after = start.after.max(made.and_then(missed_by).unwrap_or(0));
        made.is_some()
    }

    /// Records that the group is served from its start.
    pub(crate) fn note_served_as_new(&self) {
        lock(&self.start).has_skipped = true;
    }

    /// Records that the log has the group. Unless its start is final, the group may be older than
    /// its first worker here, and so it gets all of the spool.
    pub(crate) fn note_stored(&self) {
        if self.start().made.is_some() {
            self.expect_skipped();
            lock(&self.start).after_proposal = 0;
        }
    }

    /// Makes the spool cursor say that the workers have not had the proposals before the start.
    pub(crate) fn expect_skipped(&self) {
        let start = self.start();
        if start.has_skipped {
            (self.mailbox).expect_spooled(self.topic_filter(), start.after_proposal);
        }
    }
}
