//! Saves the spool cursors of sessions whose in-memory copies were dropped.
//!
//! The leader takes over the sessions of a gateway that is cut off for long, so that gateway
//! reloads them when their clients return. Without its old cursor, each session would receive the
//! whole spool again.

use std::collections::HashMap;
use std::sync::Mutex;

use bytes::Bytes;
use door::lock;
use edge_site::Held;
use edge_site::heap::slot_bytes;

use super::SessionStore;
use crate::protocol::text_bytes;
use crate::subscription::mailbox::{Mailbox, SpoolCursor};

/// How long a cursor is saved. A client that is offline for longer may get spooled messages again.
const EXPIRY_MS: u64 = 600_000;

/// The saved cursors, by client id.
pub(super) type Cursors = Mutex<HashMap<Bytes, SavedCursor>>;

pub(super) struct SavedCursor {
    cursor: Box<SpoolCursor>,
    /// The session's filters, each with the proposal after which it took effect.
    filters: HashMap<Bytes, u64>,
    since_ms: u64,
    _held: Held,
}

impl SessionStore {
    /// Keeps the spool cursor when the copy of a session with these filters is dropped.
    pub(super) fn keep_cursor(&self, mailbox: &Mailbox, filters: &[(&Bytes, u64)]) {
        let Some(cursor) = mailbox.take_cursor() else {
            return;
        };
        let bytes = |(filter, _): &(&Bytes, u64)| text_bytes(filter) + slot_bytes::<(Bytes, u64)>();
        let mut held = Held::of(self.site.memory().kept());
        held.set(cursor.held_bytes() + filters.iter().map(bytes).sum::<usize>());
        let filters = filters.iter().map(|&(one, since)| (one.clone(), since));
        let saved = SavedCursor {
            cursor,
            filters: filters.collect(),
            since_ms: self.monitor.now_ms(),
            _held: held,
        };
        lock(&self.cursors).insert(mailbox.client_id.clone(), saved);
    }

    /// Restores the saved cursor into a new copy of the session, which has these filters.
    pub(super) fn continue_cursor<'f>(
        &self,
        mailbox: &Mailbox,
        filters: impl Iterator<Item = &'f Bytes>,
    ) {
        let Some(mut saved) = lock(&self.cursors).remove(&mailbox.client_id) else {
            return;
        };
        let since = |filter: &Bytes| (filter.clone(), saved.filters.get(filter).copied());
        let unshared = filters.filter(|filter| !filter.starts_with(b"$share/"));
        saved.cursor.carry_over(unshared.map(since));
        mailbox.continue_cursor(*saved.cursor);
    }

    pub(super) fn forget_old_cursors(&self) {
        let now_ms = self.monitor.now_ms();
        lock(&self.cursors).retain(|_, saved| now_ms < saved.since_ms + EXPIRY_MS);
    }
}
