//! The position at which a session came to this gateway. The dispatcher can be behind it, while
//! the gateway delivers what it has missed.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

/// The frames whose messages the client has had at other gateways.
#[derive(Default)]
pub(crate) struct Floor {
    position: AtomicU64,
    /// The last frame in which the log has stored a subscription that was acknowledged earlier.
    stored_late: AtomicU64,
    /// The messages that are sent again nevertheless. Few sessions have any, so they are boxed.
    repeats: OnceLock<Box<FramesByTopic>>,
}

/// A frame for each of some MQTT topics.
type FramesByTopic = HashMap<Bytes, u64>;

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

    /// Records that the messages of these topics in these frames are sent again.
    pub(crate) fn except_messages(&self, frames: FramesByTopic) {
        self.repeats.get_or_init(|| Box::new(frames));
    }

    pub(crate) fn has_repeats(&self) -> bool {
        self.repeats.get().is_some()
    }

    /// Whether the client has had a frame's messages of a topic, for one of its subscriptions.
    #[inline]
    pub(crate) fn covers(&self, frame: u64, topic: &[u8], is_stored_late: bool) -> bool {
        if frame >= self.position() {
            return false;
        }
        let is_unknown = is_stored_late && frame <= self.stored_late.load(Ordering::Relaxed);
        let repeated_in = self.repeats.get().and_then(|all| all.get(topic));
        !is_unknown && repeated_in != Some(&frame)
    }
}
