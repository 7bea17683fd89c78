//! The spool cursors of sessions whose replicas were dropped.
//!
//! The leader takes the sessions of a gateway that is cut off for long, so that gateway loads them
//! anew when their clients return. Without its old position, each would get the whole spool again.

use std::collections::HashMap;
use std::sync::Mutex;

use bytes::Bytes;
use door::lock;
use edge_site::Held;
use edge_site::heap::slot_bytes;

use super::SessionStore;
use crate::protocol::text_bytes;
use crate::subscription::mailbox::{Mailbox, SpoolCursor};

/// A client that stays away for longer may get messages from the spool again.
const EXPIRY_MS: u64 = 600_000;

/// By client id.
pub(super) type Cursors = Mutex<HashMap<Bytes, SavedCursor>>;

pub(super) struct SavedCursor {
    cursor: Box<SpoolCursor>,
    /// The filters of the copy, each with the proposal after which it had them.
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

    /// A new copy of a session with these filters goes on where the last one was.
    pub(super) fn continue_cursor<'f>(
        &self,
        mailbox: &Mailbox,
        filters: impl Iterator<Item = &'f Bytes>,
    ) {
        let Some(mut saved) = lock(&self.cursors).remove(&mailbox.client_id) else {
            return;
        };
        let since = |filter: &Bytes| (filter.clone(), saved.filters.get(filter).copied());
        let own = filters.filter(|filter| !filter.starts_with(b"$share/"));
        saved.cursor.carry_over(own.map(since));
        mailbox.continue_cursor(*saved.cursor);
    }

    pub(super) fn forget_old_cursors(&self) {
        let now_ms = self.monitor.now_ms();
        lock(&self.cursors).retain(|_, saved| now_ms < saved.since_ms + EXPIRY_MS);
    }
}
