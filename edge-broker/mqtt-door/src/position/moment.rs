//! The order in which retained messages become visible, and subscriptions begin.

/// A subscription gets a message as a retained one if it was visible by the subscription's moment,
/// else live.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// The last frame that was committed by then.
    pub(crate) frame: u64,
    /// The number of QoS 0 messages and spooled proposals that had become visible by then.
    pub(crate) live: u64,
}

impl Moment {
    /// Right after a frame.
    pub(crate) const fn after(frame: u64) -> Moment {
        Moment { frame, live: 0 }
    }

    /// Right before the frame that follows this one.
    pub(crate) const fn before_next(frame: u64) -> Moment {
        Moment {
            frame,
            live: u64::MAX,
        }
    }

    /// This moment, moved to another frame.
    pub(crate) const fn at_frame(self, frame: u64) -> Moment {
        Moment { frame, ..self }
    }

    /// Whether a message that became visible at `since` counts as retained for a subscription that
    /// starts at this moment. A start can be moved to an earlier frame, but QoS 0 messages from the
    /// meantime cannot be replayed, so they still count as retained.
    pub(crate) fn includes(self, since: Moment) -> bool {
        since <= self || (self.live < u64::MAX && (1..=self.live).contains(&since.live))
    }

    /// After everything.
    pub(crate) const MAX: Moment = Moment {
        frame: u64::MAX,
        live: u64::MAX,
    };
}
