//! The share of the gateway's memory that one session may still use.

use edge_site::Change;

use super::{PendingAck, Protocol};
use crate::protocol::Subscription;

/// The setting that bounds all memory.
pub(crate) const MEMORY_BYTES_MAX: &str = "memory.bytes_max";

/// No more packets are taken while changes of the session that wait for the log take this much.
const OWED_BYTES_MAX: usize = 64 << 10;
/// Messages in flight to one client while nothing more may be kept: each stays with its session.
const WINDOW_MIN: usize = 8;
/// Unreleased messages at QoS 2 that a client may have even then.
const UNRELEASED_MIN: usize = 256;

/// The quota as the connection last set it, and what waits to be stored.
pub(super) struct Quota {
    /// Bytes that may still be kept.
    pub(super) bytes: usize,
    /// Memory of the changes of subscriptions since no answer was owed.
    owed_bytes: usize,
}

impl Default for Quota {
    fn default() -> Quota {
        Quota {
            bytes: usize::MAX,
            owed_bytes: 0,
        }
    }
}

impl Protocol {
    /// Sets how many more bytes the gateway may hold.
    pub(crate) fn set_free_bytes(&mut self, bytes: usize) {
        self.room.bytes = bytes;
    }

    /// The window, which is smaller while nothing more may be kept.
    pub(super) fn effective_window(&self) -> usize {
        match self.room.bytes {
            0 => self.window.min(WINDOW_MIN),
            _ => self.window,
        }
    }

    /// Whether the session can remember one more message that comes at QoS 2.
    pub(super) fn can_remember_mark(&self) -> bool {
        self.room.bytes > 0 || self.session.unreleased() < UNRELEASED_MIN
    }

    /// Counts the memory of an answer that is owed from now on, and of its changes.
    pub(super) fn count_owed(&mut self, pending: &PendingAck) {
        let each = size_of::<Subscription>() + size_of::<Change>() + 256 + self.client_id().len();
        let bytes = |filter: &[u8]| each + 2 * filter.len();
        let added = match pending {
            PendingAck::SubAck(_, _, granted) => {
                granted.iter().map(|one| bytes(&one.filter.filter)).sum()
            }
            PendingAck::UnsubAck(_, _, removed) => removed.iter().map(|one| bytes(one)).sum(),
            _ => 0,
        };
        self.room.owed_bytes = self.owed_bytes() + added;
    }

    /// Memory of the changes of subscriptions that wait for the log.
    pub(crate) fn owed_bytes(&self) -> usize {
        match self.pending_acks.is_empty() {
            true => 0,
            false => self.room.owed_bytes,
        }
    }

    /// Whether a SUBSCRIBE or an UNSUBSCRIBE waits for the log, and so has no effect yet.
    pub(crate) fn changes_subscriptions(&self) -> bool {
        let mut pending = self.pending_acks.iter().map(|(_, pending)| pending);
        self.owed_bytes() > 0
            && pending.any(|it| matches!(it, PendingAck::SubAck(..) | PendingAck::UnsubAck(..)))
    }

    /// Whether the client has to wait until these changes are stored.
    pub(crate) fn owes_much(&self) -> bool {
        self.owed_bytes() > OWED_BYTES_MAX
    }
}
