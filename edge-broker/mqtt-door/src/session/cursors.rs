//! Saves the spool cursors of sessions whose in-memory copies were dropped.
//!
//! The leader takes over the sessions of a gateway that is cut off for long, so that gateway
//! reloads them when their clients return. Without its old cursor, each session would receive the
//! whole spool again.

use std::collections::HashMap;
use std::sync::Mutex;

use base::lock;
use bytes::Bytes;
use edge_site::Held;
use edge_site::heap::slot_bytes;
use edge_site::state::ClientSession;

use super::SessionStore;
use crate::position::spool_cursor::{DroppedCopy, Since};
use crate::protocol::text_bytes;
use crate::subscription::mailbox::{Mailbox, Spooled};

/// How long a cursor is saved. A client that is offline for longer may get spooled messages again.
const EXPIRY_MS: u64 = 600_000;

/// The saved cursors, by client id.
pub(super) type Cursors = Mutex<HashMap<Bytes, SavedCursor>>;

pub(super) struct SavedCursor {
    spooled: Box<Spooled>,
    copy: DroppedCopy,
    since_ms: u64,
    _held: Held,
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
        let Some(spooled) = mailbox.take_cursor() else {
            return;
        };
        let bytes = |(one, _): &(&Bytes, Since)| text_bytes(one) + slot_bytes::<(Bytes, Since)>();
        let mut held = Held::of(self.site.memory().kept());
        held.set(spooled.held_bytes() + filters.iter().map(bytes).sum::<usize>());
        let filters = filters.iter().map(|&(one, since)| (one.clone(), since));
        let saved = SavedCursor {
            spooled,
            copy: DroppedCopy {
                position,
                filters: filters.collect(),
            },
            since_ms: self.monitor.now_ms(),
            _held: held,
        };
        lock(&self.cursors).insert(mailbox.client_id.clone(), saved);
    }

    /// Restores the saved cursor into a new copy of a session with these subscriptions. Returns the
    /// frame before which the client is known to have all their messages.
    pub(super) fn continue_cursor(&self, mailbox: &Mailbox, stored: &ClientSession) -> Option<u64> {
        let mut saved = lock(&self.cursors).remove(&mailbox.client_id)?;
        let mut subscriptions = Vec::new();
        for (filter, subscribed) in &stored.subscriptions {
            // The group of a shared subscription has a cursor of its own.
            if !filter.starts_with("$share/") {
                subscriptions.push((Bytes::from(filter.clone()), subscribed.since));
            }
        }
        let position = saved.copy.resume(&mut saved.spooled.cursor, &subscriptions);
        mailbox.continue_cursor(*saved.spooled);
        position
    }

    pub(super) fn forget_old_cursors(&self) {
        let now_ms = self.monitor.now_ms();
        lock(&self.cursors).retain(|_, saved| now_ms < saved.since_ms + EXPIRY_MS);
    }
}
