//! The position at which a session came to this gateway. The dispatcher can be behind it, while
//! the gateway delivers what it has missed.

use std::sync::atomic::{AtomicU64, Ordering};

/// The frames whose messages the client has had at other gateways.
#[derive(Default)]
pub(crate) struct Floor {
    position: AtomicU64,
    /// The last frame in which the log has stored a subscription that was acknowledged earlier.
    stored_late: AtomicU64,
}

impl Floor {
    /// Records that the client has the messages of all frames before `position`.
    pub(crate) fn set(&self, position: u64) {
        self.position.store(position, Ordering::Relaxed);
    }

    pub(crate) fn position(&self) -> u64 {
        self.position.load(Ordering::Relaxed)
    }

    /// Records that other gateways knew nothing of some subscription up to this frame.
    pub(crate) fn except_up_to(&self, frame: u64) {
        self.stored_late.fetch_max(frame, Ordering::Relaxed);
    }

    /// Whether the client has had a frame's messages, for one of its subscriptions.
    #[inline]
    pub(crate) fn covers(&self, frame: u64, is_stored_late: bool) -> bool {
        let is_unknown = || is_stored_late && frame <= self.stored_late.load(Ordering::Relaxed);
        frame < self.position() && !is_unknown()
    }
}
