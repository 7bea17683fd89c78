//! Saves the spool cursors of sessions whose in-memory copies were dropped.
//!
//! The leader takes over the sessions of a gateway that is cut off for long, so that gateway
//! reloads them when their clients return. Without its old cursor, each session would receive the
//! whole spool again. The log may also have an older position than the dropped copy had. A session
//! that went back to it and skipped the spool would end on old messages, so the position is saved,
//! too.

use std::collections::HashMap;
use std::sync::Mutex;

use bytes::Bytes;
use door::lock;
use edge_site::Held;
use edge_site::heap::slot_bytes;
use edge_site::state::ClientSession;

use super::SessionStore;
use crate::protocol::text_bytes;
use crate::subscription::Since;
use crate::subscription::mailbox::{Mailbox, SpoolCursor};

/// How long a cursor is saved. A client that is offline for longer may get spooled messages again.
const EXPIRY_MS: u64 = 600_000;

/// The saved cursors, by client id.
pub(super) type Cursors = Mutex<HashMap<Bytes, SavedCursor>>;

pub(super) struct SavedCursor {
    cursor: Box<SpoolCursor>,
    /// The client has all messages of `filters` before this frame.
    position: u64,
    filters: HashMap<Bytes, Since>,
    since_ms: u64,
    _held: Held,
}

impl SavedCursor {
    /// Whether the client has the messages before `position` for a subscription that began after
    /// the frame `since`.
    fn covers(&self, filter: &[u8], since: u64) -> bool {
        let old = self.filters.get(filter);
        since + 1 >= self.position || old.is_some_and(|old| old.frame <= since)
    }
}

impl SessionStore {
    /// Keeps the spool cursor when the copy of a session with these filters is dropped. Its client
    /// has their messages before the frame `position`.
    pub(super) fn keep_cursor(
        &self,
        mailbox: &Mailbox,
        filters: &[(&Bytes, Since)],
        position: u64,
    ) {
        let Some(cursor) = mailbox.take_cursor() else {
            return;
        };
        let bytes = |(one, _): &(&Bytes, Since)| text_bytes(one) + slot_bytes::<(Bytes, Since)>();
        let mut held = Held::of(self.site.memory().kept());
        held.set(cursor.held_bytes() + filters.iter().map(bytes).sum::<usize>());
        let filters = filters.iter().map(|&(one, since)| (one.clone(), since));
        let saved = SavedCursor {
            cursor,
            position,
            filters: filters.collect(),
            since_ms: self.monitor.now_ms(),
            _held: held,
        };
        lock(&self.cursors).insert(mailbox.client_id.clone(), saved);
    }

    /// Restores the saved cursor into a new copy of a session with these subscriptions. Returns the
    /// frame before which the client is known to have all their messages.
    pub(super) fn continue_cursor(&self, mailbox: &Mailbox, stored: &ClientSession) -> u64 {
        let Some(mut saved) = lock(&self.cursors).remove(&mailbox.client_id) else {
            return 0;
        };
        let subscriptions = stored.subscriptions.iter();
        let unshared = subscriptions.filter(|(filter, _)| !filter.starts_with("$share/"));
        let is_covered =
            (unshared.clone()).all(|(filter, one)| saved.covers(filter.as_bytes(), one.since));
        saved.cursor.carry_over(unshared.map(|(filter, _)| {
            let old = saved.filters.get(filter.as_bytes());
            (Bytes::from(filter.clone()), old.map(|old| old.proposal))
        }));
        mailbox.continue_cursor(*saved.cursor);
        if is_covered { saved.position } else { 0 }
    }

    pub(super) fn forget_old_cursors(&self) {
        let now_ms = self.monitor.now_ms();
        lock(&self.cursors).retain(|_, saved| now_ms < saved.since_ms + EXPIRY_MS);
    }
}
