//! Accounts for the memory of offline sessions, and decides whether one more fits.

use bytes::Bytes;
use edge_site::Held;
use edge_site::heap::{block_bytes, slot_bytes};
use edge_site::state::ClientSession;

use super::{Away, SessionEntry, SessionStore};
use crate::codec::packet::Will;
use crate::protocol::{Session, text_bytes, will_bytes};
use crate::subscription::mailbox::Mailbox;
use crate::subscription::shared::Group;

/// The memory of a mailbox and its entry in the session table.
const ENTRY_BYTES: usize =
    block_bytes(size_of::<Mailbox>() + 16) + slot_bytes::<(Bytes, SessionEntry)>();
/// The memory of an empty offline session, both here and in the site's state.
const SESSION_BYTES: usize =
    ENTRY_BYTES + block_bytes(size_of::<Away>()) + 2 * size_of::<ClientSession>();
/// A will up to this size is never a reason to refuse a client.
const WILL_BYTES_EXEMPT: usize = 1 << 10;

impl Away {
    /// Updates the session's memory charge after a change.
    pub(super) fn charge(&mut self) {
        let access = self.session.access.as_ref();
        let rights = access.map_or(0, |access| access.held_bytes());
        let fixed_bytes = ENTRY_BYTES + block_bytes(size_of::<Away>());
        self.held
            .set(fixed_bytes + rights + self.session.heap_bytes());
    }
}

impl SessionStore {
    /// Wraps a session whose client is now offline, and charges its memory.
    pub(super) fn hold_away(&self, session: Session, since_ms: i64) -> Box<Away> {
        let held = Held::of(self.site.memory().kept());
        let mut away = Box::new(Away {
            session,
            since_ms,
            has_expired: false,
            held,
        });
        away.charge();
        away
    }

    /// Charges a new group of a shared subscription.
    pub(super) fn hold_group(&self, filter: &[u8]) -> Held {
        let mut held = Held::of(self.site.memory().kept());
        let fixed_bytes = block_bytes(size_of::<Group>() + 16) + slot_bytes::<(Bytes, usize)>();
        // The last two terms are the group's name and the minimum size of its member table.
        held.set(ENTRY_BYTES + fixed_bytes + text_bytes(filter) + 64);
        held
    }

    /// Whether there is memory for the session and the will that a CONNECT requests. An existing
    /// session needs no more, so its client can always resume it.
    pub(crate) fn admit(&self, client_id: &Bytes, expiry_s: u32, will: Option<&Will>) -> bool {
        let memory = self.site.memory();
        let will_bytes = will.map_or(0, will_bytes);
        let is_new = expiry_s > 0 && !self.knows(client_id);
        (will_bytes <= WILL_BYTES_EXEMPT || memory.admit(will_bytes, "a will"))
            && (!is_new || memory.admit(SESSION_BYTES + 3 * client_id.len(), "a session"))
    }

    /// Like `admit`, but for the session of another broker.
    pub(crate) fn admit_stored(&self, client_id: &[u8], stored: &ClientSession) -> bool {
        let empty = Session::new(Bytes::new(), stored.expiry_s);
        let filters = stored.subscriptions.keys();
        let filters = filters.map(|filter| empty.cost_of(filter.as_bytes()));
        let bytes = SESSION_BYTES + 3 * client_id.len() + filters.sum::<usize>();
        self.site.memory().admit(bytes, "a session")
    }
}
