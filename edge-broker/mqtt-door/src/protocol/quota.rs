//! The share of the gateway's memory that one session may still use.

use bytes::Bytes;
use edge_site::Change;

use super::{PendingAck, Protocol};
use crate::protocol::Subscription;

/// The setting that bounds all memory.
pub(crate) const MEMORY_BYTES_MAX: &str = "memory.bytes_max";

/// Parsing pauses while the session changes that wait for the log use more memory than this.
const PENDING_BYTES_MAX: usize = 64 << 10;
/// The in-flight window while the memory budget for sessions is exhausted. Each message in flight
/// adds to its session's state.
const WINDOW_MIN: usize = 8;
/// The number of unreleased QoS 2 messages that a client may have even when that budget is
/// exhausted.
const UNRELEASED_MIN: usize = 256;

/// The free memory as the connection last reported it, and the memory of pending changes.
pub(super) struct Quota {
    /// The free bytes in the memory budget for sessions.
    pub(super) bytes: usize,
    /// How many more subscriptions to history or last values the client may have.
    pub(super) replays: usize,
    /// Those of its present ones that wait for a place.
    pub(super) waiting_replays: Box<[Bytes]>,
    /// The memory of the subscription changes since `pending_acks` was last empty.
    pending_bytes: usize,
}

impl Default for Quota {
    fn default() -> Quota {
        Quota {
            bytes: usize::MAX,
            replays: usize::MAX,
            waiting_replays: Box::default(),
            pending_bytes: 0,
        }
    }
}

impl Protocol {
    /// Sets how many more subscriptions to history or last values the client may have, and which
    /// of its present ones wait for a place.
    pub(crate) fn set_free_replays(&mut self, count: usize, waiting: Box<[Bytes]>) {
        self.budget.replays = count;
        self.budget.waiting_replays = waiting;
    }

    /// Sets how many more bytes the gateway may hold.
    pub(crate) fn set_free_bytes(&mut self, bytes: usize) {
        self.budget.bytes = bytes;
    }

    /// The in-flight window, which shrinks while the memory budget is exhausted.
    pub(super) fn effective_window(&self) -> usize {
        match self.budget.bytes {
            0 => self.window.min(WINDOW_MIN),
            _ => self.window,
        }
    }

    /// Whether the session has memory for the packet id of another incoming QoS 2 message.
    pub(super) fn has_memory_for_qos2(&self) -> bool {
        self.budget.bytes > 0 || self.session.unreleased() < UNRELEASED_MIN
    }

    /// Adds the memory of a new pending acknowledgement and its changes to `pending_bytes`.
    pub(super) fn count_pending(&mut self, pending: &PendingAck) {
        let each = size_of::<Subscription>() + size_of::<Change>() + 256 + self.client_id().len();
        let bytes = |filter: &[u8]| each + 2 * filter.len();
        let added = match pending {
            PendingAck::SubAck(_, _, granted) => {
                granted.iter().map(|one| bytes(&one.filter.filter)).sum()
            }
            PendingAck::UnsubAck(_, _, removed) => removed.iter().map(|one| bytes(one)).sum(),
            _ => 0,
        };
        self.budget.pending_bytes = self.pending_bytes() + added;
    }

    /// Memory of the changes of subscriptions that wait for the log.
    pub(crate) fn pending_bytes(&self) -> usize {
        match self.pending_acks.is_empty() {
            true => 0,
            false => self.budget.pending_bytes,
        }
    }

    /// Whether a SUBSCRIBE or an UNSUBSCRIBE waits for the log, and so has no effect yet.
    pub(crate) fn changes_subscriptions(&self) -> bool {
        let mut pending = self.pending_acks.iter().map(|(_, pending)| pending);
        self.pending_bytes() > 0 && pending.any(PendingAck::changes_subscriptions)
    }

    /// Whether an UNSUBSCRIBE waits for the log.
    pub(crate) fn is_unsubscribing(&self) -> bool {
        let mut pending = self.pending_acks.iter().map(|(_, pending)| pending);
        self.pending_bytes() > 0 && pending.any(|it| matches!(it, PendingAck::UnsubAck(..)))
    }

    /// Whether the pending changes use so much memory that the client must wait until they are
    /// stored.
    pub(crate) fn exceeds_pending_bytes(&self) -> bool {
        self.pending_bytes() > PENDING_BYTES_MAX
    }
}
